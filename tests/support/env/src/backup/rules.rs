//! Helpers for the tests that imitate real object stores.

use http::Method;
use ichor_bed::s3::Fault;

pub fn deny(method: Method, text: &str) -> Fault {
    Fault::Refuse(method, text.to_owned(), 403, "AccessDenied")
}
