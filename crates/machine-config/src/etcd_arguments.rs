//! The values that etcd accepts for its common arguments. With any other value it does not start.

use std::net::SocketAddr;

use crate::compare::nanoseconds;

enum Format {
    /// A decimal integer in this range, and its unit.
    Integer(u64, u64, &'static str),
    OneOf(&'static [&'static str]),
    Retention,
    ListenUrls,
}

const MAX: u64 = i64::MAX.unsigned_abs();

const ARGUMENTS: [(&str, Format); 13] = [
    (
        "auto-compaction-mode",
        Format::OneOf(&["periodic", "revision"]),
    ),
    ("auto-compaction-retention", Format::Retention),
    // etcd requires at least five heartbeats per election timeout, and at most 50 seconds.
    (
        "election-timeout",
        Format::Integer(5, 50_000, "milliseconds"),
    ),
    (
        "heartbeat-interval",
        Format::Integer(1, 10_000, "milliseconds"),
    ),
    ("listen-metrics-urls", Format::ListenUrls),
    (
        "log-level",
        Format::OneOf(&["debug", "info", "warn", "error", "panic", "fatal"]),
    ),
    ("max-request-bytes", Format::Integer(1, MAX, "bytes")),
    ("max-snapshots", Format::Integer(0, MAX, "files")),
    ("max-txn-ops", Format::Integer(1, MAX, "operations")),
    ("max-wals", Format::Integer(0, MAX, "files")),
    ("metrics", Format::OneOf(&["basic", "extensive"])),
    ("quota-backend-bytes", Format::Integer(0, MAX, "bytes")),
    ("snapshot-count", Format::Integer(0, MAX, "transactions")),
];

/// Why a patch may not set the argument `name` to `value`.
pub(super) fn refusal(name: &str, value: &str) -> Option<String> {
    let (_, format) = ARGUMENTS.iter().find(|(known, _)| *known == name)?;
    // Go reads a leading zero as octal.
    let integer = value
        .parse()
        .ok()
        .filter(|n: &u64| *n <= MAX && n.to_string() == value);
    let (is_valid, expected) = match *format {
        Format::Integer(min, max, unit) => {
            let range = if max == MAX { format!("at least {min}") } else { format!("{min} to {max}") };
            (integer.is_some_and(|n| (min..=max).contains(&n)), format!("a whole number of {unit} ({range}), without a unit suffix"))
        }
        Format::OneOf(words) => (words.contains(&value), format!("one of {}", words.join(", "))),
        Format::Retention => (integer.is_some() || nanoseconds(value).is_some(), "a whole number or a duration, such as 30m".to_owned()),
        Format::ListenUrls => (
            value.split(',').all(is_listen_url),
            "comma-separated URLs with an IP address and a port other than 2379 and 2380, such as http://0.0.0.0:2381".to_owned(),
        ),
    };
    (!is_valid).then(|| format!("must be {expected}"))
}

fn is_listen_url(url: &str) -> bool {
    match url.trim().split_once("://") {
        Some(("http" | "https", address)) => {
            let address = address
                .replace("localhost:", "127.0.0.1:")
                .parse::<SocketAddr>();
            address.is_ok_and(|address| ![2379, 2380].contains(&address.port()))
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_validated() {
        for (name, valid, invalid) in [
            (
                "quota-backend-bytes",
                "8589934592 0",
                "8Gi 8e9 09 9223372036854775808",
            ),
            ("election-timeout", "2000 50000", "2s 0 50001 -1"),
            ("auto-compaction-retention", "1 1h30m", "1d -1"),
            ("log-level", "warn", "verbose"),
            (
                "listen-metrics-urls",
                "http://0.0.0.0:2381 https://[::]:2381,http://localhost:2382",
                "0.0.0.0:2381 http://0.0.0.0 http://etcd:2381 http://0.0.0.0:2381/metrics http://0.0.0.0:2379",
            ),
        ] {
            for value in valid.split(' ') {
                assert_eq!(refusal(name, value), None, "{name}={value}");
            }
            for value in invalid.split(' ') {
                assert!(refusal(name, value).is_some(), "{name}={value}");
            }
        }
        for (name, _) in ARGUMENTS {
            assert!(
                refusal(name, "").is_some() && refusal(name, "x").is_some(),
                "{name}"
            );
        }
    }
}
