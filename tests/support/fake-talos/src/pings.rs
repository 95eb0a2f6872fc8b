//! Enforces grpc-go's default HTTP/2 ping policy, as Talos does: the fourth ping without a response in
//! between closes the connection (`handlePing` in `internal/transport/http2_server.go`).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::time::Instant;

/// A ping within this time of the previous one counts as a strike.
const APART: Duration = Duration::from_secs(300);

/// More strikes than this close the connection.
const STRIKES: u32 = 2;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const PING: u8 = 6;
const ACK: u8 = 1;

/// Splits one direction of an HTTP/2 connection into frames.
struct Frames {
    /// The current frame's header: length, type, flags, stream.
    head: Vec<u8>,
    /// Bytes until the next frame begins.
    skip: usize,
}

impl Frames {
    fn after(skip: usize) -> Self {
        let head = Vec::with_capacity(9);
        Self { head, skip }
    }

    /// Type and flags of every frame that begins in `bytes`.
    fn read(&mut self, mut bytes: &[u8]) -> Vec<(u8, u8)> {
        let mut found = Vec::new();
        while !bytes.is_empty() {
            let skipped = self.skip.min(bytes.len());
            self.skip -= skipped;
            bytes = &bytes[skipped..];
            let (head, rest) = bytes.split_at(bytes.len().min(9 - self.head.len()));
            self.head.extend_from_slice(head);
            bytes = rest;
            if let [a, b, c, kind, flags, ..] = self.head[..]
                && self.head.len() == 9
            {
                self.skip = usize::from(a) << 16 | usize::from(b) << 8 | usize::from(c);
                self.head.clear();
                found.push((kind, flags));
            }
        }
        found
    }
}

/// The pings of one connection.
pub(super) struct Pings {
    received: Frames,
    sent: Frames,
    last: Option<Instant>,
    answered: bool,
    strikes: u32,
    /// The ping count across all connections to the machine.
    all: Arc<AtomicUsize>,
}

impl Pings {
    pub(super) fn new(all: Arc<AtomicUsize>) -> Self {
        Self {
            // Skip the client preface, which starts with `PRI * HTTP/2.0`.
            received: Frames::after(24),
            sent: Frames::after(0),
            last: None,
            answered: false,
            strikes: 0,
            all,
        }
    }

    /// Records bytes from the client. Returns whether the client has sent too many pings.
    pub(super) fn received(&mut self, bytes: &[u8]) -> bool {
        for (kind, flags) in self.received.read(bytes) {
            if kind != PING || flags & ACK != 0 {
                continue;
            }
            self.all.fetch_add(1, Ordering::Relaxed);
            let last = self.last.replace(Instant::now());
            if std::mem::take(&mut self.answered) {
                self.strikes = 0;
            } else if last.is_some_and(|last| last.elapsed() < APART) {
                self.strikes += 1;
            }
        }
        self.strikes > STRIKES
    }

    /// Records bytes that the machine sent.
    pub(super) fn sent(&mut self, bytes: &[u8]) {
        let answers = |(kind, _): &(u8, u8)| matches!(*kind, DATA | HEADERS);
        self.answered |= self.sent.read(bytes).iter().any(answers);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, flags: u8, payload: usize) -> Vec<u8> {
        let mut frame = vec![
            0,
            0,
            u8::try_from(payload).unwrap(),
            kind,
            flags,
            0,
            0,
            0,
            0,
        ];
        frame.resize(9 + payload, 7);
        frame
    }

    #[test]
    fn fourth_ping_since_a_response_exceeds_the_limit() {
        let mut pings = Pings::new(Arc::default());
        assert!(!pings.received(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"));
        for _ in 0..2 {
            pings.sent(&frame(DATA, 0, 5));
            // Split each frame, as a network may.
            for _ in 0..3 {
                let ping = frame(PING, 0, 8);
                assert!(!pings.received(&ping[..4]) && !pings.received(&ping[4..]));
            }
        }
        pings.sent(&frame(PING, ACK, 8));
        assert!(pings.received(&frame(PING, 0, 8)));
        assert_eq!(pings.all.load(Ordering::Relaxed), 7);
    }
}
