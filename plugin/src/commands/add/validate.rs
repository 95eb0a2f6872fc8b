//! Checks a new TalosMachine before it goes to Git, where an invalid one would fail every sync.

use std::net::{IpAddr, SocketAddr};

use ichor_api::TalosMachine;
use ichor_api::machine::ADDRESS_PATTERN;
use ichor_rules::drain::check_label;
use regex::Regex;

use crate::client::resources::name_of;
use crate::client::session::Session;
use crate::ui::error::Error;

/// Needs no permission, like the pull request.
pub(super) fn locally(machine: &TalosMachine) -> Result<(), Error> {
    let name = name_of(&machine.metadata);
    let refuse = |cause: String| Error::refused(format!("cannot add {name}: {cause}"));
    let address = &machine.spec.address;
    let is_numeric = address.contains('.')
        && address
            .chars()
            .all(|c| c.is_ascii_digit() || ".:".contains(c));
    let is_mistyped =
        is_numeric && address.parse::<IpAddr>().is_err() && address.parse::<SocketAddr>().is_err();
    if is_mistyped || Regex::new(ADDRESS_PATTERN).is_ok_and(|pattern| !pattern.is_match(address)) {
        return Err(refuse(format!(
            "--address {address:?} is not an IP address or a host name with an optional port, such as 192.0.2.7"
        )));
    }
    for (key, value) in machine.metadata.labels.iter().flatten() {
        check_label(key, value).map_err(|cause| refuse(format!("--label: {cause}")))?;
    }
    Ok(())
}

/// Fails if the API server would refuse the machine from anybody. A sync has other permissions than the user.
pub(super) async fn remotely(session: &Session, machine: &TalosMachine) -> Result<(), Error> {
    match session.probing().create(machine, None).await {
        Err(error)
            if error.code() == Some(422)
                || matches!(error.rule(), Some("unique" | "single-control-plane")) =>
        {
            Err(error)
        }
        _ => Ok(()),
    }
}
