//! The faults that the proxy can inject between a client and the API server.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use http::Method;
use regex::Regex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::error::{BedError, Result};

/// A fault to inject into matching requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Delays the request. It reaches the API server even if the client has given up.
    Delay(Duration),
    /// Applies the request, then closes the connection without a response.
    DropAnswer,
    /// Responds with this code, either instead of applying the request or `after` applying it.
    Status {
        /// The HTTP status code.
        code: u16,
        /// Whether the API server applies the request first.
        after: bool,
    },
}

/// Selects the requests that a fault applies to.
#[derive(Clone, Debug, Default)]
pub struct Matcher {
    method: Option<Method>,
    path: Option<Regex>,
}

impl Matcher {
    /// Parses `METHOD PATH-REGEX`, `METHOD` or `PATH-REGEX`. The method is an HTTP method, or `*`
    /// for any. The expression can match anywhere in the path and query.
    pub fn parse(text: &str) -> Result<Self> {
        let text = text.trim();
        let (method, path) = match text.split_once(char::is_whitespace) {
            Some((method, path)) => (Some(method), Some(path.trim())),
            None if text.starts_with(|c: char| c.is_ascii_uppercase() || c == '*') => {
                (Some(text), None)
            }
            None => (None, Some(text)),
        };
        let method = match method {
            None | Some("*") => None,
            Some(name) => {
                let known = [
                    Method::GET,
                    Method::POST,
                    Method::PUT,
                    Method::PATCH,
                    Method::DELETE,
                    Method::HEAD,
                    Method::OPTIONS,
                ];
                let found = known
                    .iter()
                    .find(|m| m.as_str().eq_ignore_ascii_case(name))
                    .cloned();
                Some(found.ok_or_else(|| {
                    BedError::Refused(format!(
                        "{name} is not an HTTP method. --match takes 'METHOD PATH-REGEX', such as 'PATCH /talosmachines/'"
                    ))
                })?)
            }
        };
        let path = path
            .filter(|p| !p.is_empty())
            .map(Regex::new)
            .transpose()
            .map_err(|e| {
                BedError::Refused(format!("--match has an invalid regular expression: {e}"))
            })?;
        Ok(Self { method, path })
    }

    fn matches(&self, method: &Method, path: &str) -> bool {
        self.method.as_ref().is_none_or(|m| m == method)
            && self.path.as_ref().is_none_or(|p| p.is_match(path))
    }
}

#[derive(Debug)]
struct Rule {
    fault: Fault,
    matcher: Matcher,
    times: Option<u64>,
}

/// The faults to apply to one request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Plan {
    pub delay: Option<Duration>,
    pub end: Option<Fault>,
}

/// The active faults, in the order in which they were set.
#[derive(Debug)]
pub struct Faults {
    rules: Mutex<Vec<Rule>>,
    outage: watch::Sender<Option<Instant>>,
    power_loss: watch::Sender<()>,
}

impl Default for Faults {
    fn default() -> Self {
        Self {
            rules: Mutex::default(),
            outage: watch::Sender::new(None),
            power_loss: watch::Sender::new(()),
        }
    }
}

impl Faults {
    /// Injects `fault` into the requests that match `matcher`, either `times` times or until
    /// [`clear`](Self::clear).
    pub fn set(&self, fault: Fault, matcher: Matcher, times: Option<u64>) {
        self.rules().push(Rule {
            fault,
            matcher,
            times,
        });
    }

    /// Closes all connections, including watches, and rejects new ones for `time`.
    pub fn outage(&self, time: Duration) {
        self.outage.send_replace(Some(Instant::now() + time));
    }

    /// Drops all packets of the open connections, as when the API server behind them loses power.
    /// New connections reach another API server.
    pub fn power_loss(&self) {
        self.power_loss.send_replace(());
    }

    /// Waits for the next [`power_loss`](Self::power_loss).
    pub(super) async fn power_is_lost(&self) {
        let _ = self.power_loss.subscribe().changed().await;
    }

    /// Responds with 429 to the next list of each of Ichor's resources, as a restarted API server does.
    pub fn restarted(&self) {
        for resource in ["clusters", "machines", "operations", "configpatches"] {
            let lists = Matcher {
                method: Some(Method::GET),
                path: Regex::new(&format!(r"/talos{resource}(\?|$)")).ok(),
            };
            self.set(
                Fault::Status {
                    code: 429,
                    after: false,
                },
                lists,
                Some(1),
            );
        }
    }

    /// Removes all faults and ends any outage.
    pub fn clear(&self) {
        self.rules().clear();
        self.outage.send_replace(None);
    }

    /// Whether every fault with a limited count has been used up.
    pub fn spent(&self) -> bool {
        self.rules().iter().all(|rule| rule.times.is_none())
    }

    /// Consumes the faults that match a request: every delay, and the first terminal fault.
    pub(super) fn take(&self, method: &Method, path: &str) -> Plan {
        let mut plan = Plan::default();
        let mut rules = self.rules();
        for rule in rules.iter_mut() {
            if !rule.matcher.matches(method, path) {
                continue;
            }
            match rule.fault {
                Fault::Delay(time) => {
                    plan.delay = Some(plan.delay.unwrap_or_default() + time);
                }
                end if plan.end.is_none() => plan.end = Some(end),
                _ => continue,
            }
            if let Some(times) = &mut rule.times {
                *times = times.saturating_sub(1);
            }
        }
        rules.retain(|rule| rule.times != Some(0));
        plan
    }

    /// Whether there is an outage now.
    pub(super) fn is_out(&self) -> bool {
        self.outage.borrow().is_some_and(|end| end > Instant::now())
    }

    /// Waits until an outage begins.
    pub(super) async fn outage_begins(&self) {
        let mut outage = self.outage.subscribe();
        let _ = outage
            .wait_for(|end| end.is_some_and(|end| end > Instant::now()))
            .await;
    }

    fn rules(&self) -> std::sync::MutexGuard<'_, Vec<Rule>> {
        self.rules.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fault_applies_to_matching_requests_up_to_its_count() {
        let faults = Faults::default();
        let matcher = Matcher::parse("patch /talosmachines/[^/]+/status$").unwrap();
        faults.set(Fault::DropAnswer, matcher, Some(2));
        let path = "/apis/ichor.maesh.dev/v1alpha1/namespaces/default/talosmachines/cp-1/status";
        assert_eq!(faults.take(&Method::GET, path), Plan::default());
        assert_eq!(
            faults.take(&Method::PATCH, "/api/v1/nodes/cp-1/status"),
            Plan::default()
        );
        assert!(!faults.spent());
        for _ in 0..2 {
            assert_eq!(
                faults.take(&Method::PATCH, path).end,
                Some(Fault::DropAnswer)
            );
        }
        assert_eq!(faults.take(&Method::PATCH, path), Plan::default());
        assert!(faults.spent());
    }

    #[test]
    fn delays_add_up_and_the_first_terminal_fault_wins() {
        let faults = Faults::default();
        let any = Matcher::default;
        faults.set(Fault::Delay(Duration::from_millis(5)), any(), None);
        let status = Fault::Status {
            code: 409,
            after: false,
        };
        faults.set(status, any(), Some(1));
        faults.set(Fault::DropAnswer, any(), Some(1));
        faults.set(Fault::Delay(Duration::from_millis(7)), any(), None);
        let first = faults.take(&Method::GET, "/");
        assert_eq!(first.delay, Some(Duration::from_millis(12)));
        assert_eq!(first.end, Some(status));
        assert_eq!(faults.take(&Method::GET, "/").end, Some(Fault::DropAnswer));
        faults.clear();
        assert_eq!(faults.take(&Method::GET, "/"), Plan::default());
    }

    #[test]
    fn matcher_errors_name_the_invalid_part() {
        assert!(
            Matcher::parse("FETCH /api")
                .unwrap_err()
                .to_string()
                .contains("FETCH")
        );
        assert!(
            Matcher::parse("GET (")
                .unwrap_err()
                .to_string()
                .contains("expression")
        );
        let any = Matcher::parse("/leases/").unwrap();
        assert!(any.matches(&Method::PUT, "/apis/x/leases/y"));
        assert!(
            !Matcher::parse("DELETE")
                .unwrap()
                .matches(&Method::PUT, "/x")
        );
    }
}
