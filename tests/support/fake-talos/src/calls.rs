//! The log of Talos API requests that the simulated machines received.

use std::sync::{Arc, Mutex, OnceLock};

use jiff::Timestamp;
use serde::Serialize;
use serde_json::Value;
use tonic::Code;

/// One call that reached a node.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Call {
    /// When it arrived.
    pub time: Timestamp,
    /// The node that it reached.
    pub node: String,
    /// The method without its service, such as `Reset`.
    pub method: String,
    /// The request, with its protobuf field names and including default values.
    pub request: Value,
    /// The gRPC code of the node's response, even if the caller never received it. Empty until the
    /// node responds.
    pub code: String,
}

/// All calls, in order of arrival.
#[derive(Clone, Default)]
pub(super) struct CallLog {
    calls: Arc<Mutex<Vec<Call>>>,
    /// Receives each call on arrival. The log then stays empty.
    pub(super) observer: Arc<OnceLock<Observer>>,
}

/// A function that is called before a machine acts on a request.
pub type Observer = Box<dyn Fn(&Call) + Send + Sync>;

/// A call in progress.
pub(super) struct Open {
    log: CallLog,
    index: usize,
}

impl CallLog {
    pub(super) fn begin(&self, node: &str, method: &str, request: Value) -> Option<Open> {
        let call = Call {
            time: ichor_clock::now(),
            node: node.to_owned(),
            method: method.to_owned(),
            request,
            code: String::new(),
        };
        if let Some(observer) = self.observer.get() {
            observer(&call);
            return None;
        }
        let mut calls = self.lock();
        calls.push(call);
        Some(Open {
            log: self.clone(),
            index: calls.len() - 1,
        })
    }

    pub(super) fn all(&self) -> Vec<Call> {
        self.lock().clone()
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Vec<Call>> {
        super::lock(&self.calls)
    }
}

impl Open {
    pub(super) fn answered(&self, code: Code) {
        if let Some(call) = self.log.lock().get_mut(self.index) {
            name(code).clone_into(&mut call.code);
        }
    }
}

/// The canonical gRPC name of a code.
fn name(code: Code) -> &'static str {
    match code {
        Code::Ok => "OK",
        Code::Cancelled => "CANCELLED",
        Code::Unknown => "UNKNOWN",
        Code::InvalidArgument => "INVALID_ARGUMENT",
        Code::DeadlineExceeded => "DEADLINE_EXCEEDED",
        Code::NotFound => "NOT_FOUND",
        Code::AlreadyExists => "ALREADY_EXISTS",
        Code::PermissionDenied => "PERMISSION_DENIED",
        Code::ResourceExhausted => "RESOURCE_EXHAUSTED",
        Code::FailedPrecondition => "FAILED_PRECONDITION",
        Code::Aborted => "ABORTED",
        Code::OutOfRange => "OUT_OF_RANGE",
        Code::Unimplemented => "UNIMPLEMENTED",
        Code::Internal => "INTERNAL",
        Code::Unavailable => "UNAVAILABLE",
        Code::DataLoss => "DATA_LOSS",
        Code::Unauthenticated => "UNAUTHENTICATED",
    }
}
