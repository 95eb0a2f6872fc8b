//! Judges whether a machine can still pull images after a change of its registry settings.
//!
//! A probe fails after two errors that are at least 15 seconds apart, and `losses` then lists it as `ImagePull`. The
//! canary's entries stay unconfirmed until every probe has a result.

use std::time::Duration;

use ichor_api::recovery::{Loss, LossKind, Recovery, RegistryProbe};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::standing::{age, attribute};

/// The result of pulling a tag that does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Response {
    NotFound,
    Failed(Failure),
    /// For example, a rate limit.
    Inconclusive,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    Connection,
    Tls,
    Authentication,
    /// Talos 1.13 retries every other error for 20 minutes, and so reports no cause.
    Timeout,
}

impl Failure {
    /// The error itself would quote the address of a mirror, which may come from a Secret.
    fn describe(self) -> &'static str {
        match self {
            Self::Connection => "the connection to the registry or its mirror fails",
            Self::Tls => "the TLS connection to the registry or its mirror fails",
            Self::Authentication => "the registry or its mirror denies access",
            Self::Timeout => "a test pull times out",
        }
    }
}

pub fn registry_of(repository: &str) -> &str {
    repository.split('/').next().unwrap_or_default()
}

/// Records that `repository` has responded just before a change of `settings`.
pub fn expect(record: &mut Recovery, repository: String, settings: &str) {
    let mut probe = RegistryProbe::default();
    (probe.repository, probe.settings) = (repository, settings.to_owned());
    let is_same = |old: &RegistryProbe| old.repository == probe.repository;
    match record.registries.iter_mut().find(|old| is_same(old)) {
        Some(old) if old.lost => {}
        Some(old) => *old = probe,
        None => record.registries.push(probe),
    }
}

/// Whether the change must not reach another machine yet, because a result is missing.
pub fn is_undecided(record: &Recovery) -> bool {
    record.registries.iter().any(|probe| !probe.lost)
}

/// The repositories to pull now. A result counts once a second pull repeats it after `interval`,
/// because a connection can fail briefly, and Talos needs a moment to load new settings.
pub fn due(record: &Recovery, interval: Duration, now: &Time) -> Vec<String> {
    let is_due = |probe: &&RegistryProbe| probe.since.iter().all(|at| age(at, now.0) >= interval);
    let probes = record.registries.iter().filter(is_due);
    probes.map(|probe| probe.repository.clone()).collect()
}

/// Records the `response` for a repository that was [`due`].
pub fn observe(record: &mut Recovery, repository: &str, response: Response, now: &Time) {
    record.registries.retain_mut(|probe| {
        let error = match response {
            _ if probe.repository != repository => return true,
            Response::Inconclusive => return probe.lost,
            Response::NotFound => None,
            Response::Failed(failure) => Some(failure.describe().to_owned()),
        };
        let is_repeated = probe.since.is_some() && probe.error.is_some() == error.is_some();
        if !is_repeated {
            probe.since = Some(now.clone());
        }
        (probe.lost, probe.error) = (is_repeated && error.is_some(), error);
        probe.lost || !is_repeated
    });
    let loss = losses(record, now).find(|loss| loss.name == repository);
    let known = record.losses.iter().position(|old| old.name == repository);
    let place = known.map_or(0..0, |at| at..at + 1);
    record.losses.splice(place, loss);
    attribute(record);
}

pub(crate) fn losses(record: &Recovery, now: &Time) -> impl Iterator<Item = Loss> {
    let lost = record.registries.iter().filter(|probe| probe.lost);
    lost.map(|probe| {
        let message = format!(
            "the machine cannot pull images from {} since the change to {}, because {}",
            registry_of(&probe.repository),
            probe.settings,
            probe.error.as_deref().unwrap_or_default()
        );
        record.lose(LossKind::ImagePull, &probe.repository, &message, now)
    })
}
