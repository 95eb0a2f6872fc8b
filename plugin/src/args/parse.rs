//! Parses and validates argument values: object names, durations and dry-run modes.

use std::time::Duration;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use ichor_api::MachineRole;
use itertools::Itertools as _;
use k8s_openapi::jiff::{Span, SpanRelativeTo};

use crate::client::kinds::{self, Kind, Named, Object, check_name};

/// Accepts `NAME`, or `TYPE/NAME` for one of `kinds`, as printed by `-o name`.
pub fn parse_named(text: &str, kinds: &[Kind]) -> Result<Named, String> {
    let Some((kind, name)) = text.split_once('/') else {
        let is_address = text.parse::<std::net::IpAddr>().is_ok()
            || text.parse::<std::net::SocketAddr>().is_ok();
        let name = if is_address && kinds.contains(&Kind::Machine) {
            text.to_owned()
        } else {
            check_name(text)?
        };
        return Ok(Named { name, kind: None });
    };
    let found = Kind::find(kind, kinds).ok_or_else(|| {
        let valid = kinds.iter().join(", ");
        format!("unsupported resource type {kind:?}; expected one of: {valid}")
    })?;
    Ok(Named {
        name: check_name(name)?,
        kind: Some(found),
    })
}

/// Parses a name of one of `kinds`, and keeps its type.
pub fn named(kinds: &'static [Kind]) -> impl TypedValueParser<Value = Named> {
    move |text: &str| parse_named(text, kinds)
}

/// Like [`named`], but drops the type.
pub fn name(kinds: &'static [Kind]) -> impl TypedValueParser<Value = String> {
    named(kinds).map(|parsed| parsed.name)
}

pub fn parse_object(text: &str) -> Result<Object, String> {
    let Named { name, kind } = parse_named(text, kinds::DECLARED)?;
    let (plural, kind) = match kind {
        Some(Kind::Cluster) => ("talosclusters", "TalosCluster"),
        Some(Kind::Patch) => ("talosconfigpatches", "TalosConfigPatch"),
        _ => ("talosmachines", "TalosMachine"),
    };
    Ok(Object { plural, kind, name })
}

pub fn role() -> impl TypedValueParser<Value = MachineRole> {
    PossibleValuesParser::new(["controlplane", "worker"]).map(|role| {
        if role == "worker" {
            MachineRole::Worker
        } else {
            MachineRole::ControlPlane
        }
    })
}

/// The API server validates the key and the value.
pub fn parse_label(text: &str) -> Result<(String, String), String> {
    let label = text.split_once('=').filter(|(key, _)| !key.is_empty());
    let (key, value) = label.ok_or("expected KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}

pub fn parse_lifetime(text: &str) -> Result<Duration, String> {
    let allowed = Duration::from_mins(1)..=Duration::from_hours(168);
    let lifetime = Some(parse_duration(text)?).filter(|time| allowed.contains(time));
    lifetime.ok_or_else(|| "must be between 1m and 168h".to_owned())
}

/// A number of seconds, or a duration such as `90s`, `12h` or `7d`.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let days = SpanRelativeTo::days_are_24_hours();
    let span = text.parse::<Span>().and_then(|span| span.to_duration(days));
    let span = span.ok().and_then(|span| span.try_into().ok());
    span.or(text.parse().ok().map(Duration::from_secs))
        .ok_or_else(|| "must be a duration such as 30m, 12h or 7d".to_owned())
}

/// A positive duration in seconds.
pub fn parse_period(text: &str) -> Result<i64, String> {
    let period = Some(parse_duration(text)?).filter(|period| !period.is_zero());
    let seconds = period.and_then(|period| period.as_secs().try_into().ok());
    seconds.ok_or_else(|| "must be longer than 0s".to_owned())
}
