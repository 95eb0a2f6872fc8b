//! Checks that the agent, the CRDs and the roles are installed and match the plugin's version.

use ichor_api::names;
use ichor_diagnosis::age::Clock;
use ichor_text::printable;
use serde_json::Value;

use super::installer::{image, reinstall, version};
use super::{
    Check, Found, INSTALL, OWN, State, check, election, is_recent, passed, pods, starting, wrong,
};

/// Returns this release's CRDs and roles, which may be outdated in a cluster.
pub fn shipped() -> Vec<Value> {
    let files = [
        include_str!("../../../../../deploy/crds/talosclusters.yaml"),
        include_str!("../../../../../deploy/crds/talosconfigpatches.yaml"),
        include_str!("../../../../../deploy/crds/taloshistories.yaml"),
        include_str!("../../../../../deploy/crds/talosmachines.yaml"),
        include_str!("../../../../../deploy/crds/talosoperations.yaml"),
        include_str!("../../../../../deploy/base/agent-rbac.yaml"),
        include_str!("../../../../../deploy/base/people-rbac.yaml"),
    ];
    files
        .iter()
        .flat_map(|text| serde_saphyr::from_multiple::<Value>(text).unwrap_or_default())
        .filter(|object| {
            let kind = object["kind"].as_str();
            matches!(kind, Some("ClusterRole" | "CustomResourceDefinition"))
        })
        .collect()
}

/// Whether `there` contains everything in `shipped`. The API server adds defaults and omits empty
/// values. A description has no effect, so it may differ.
pub(super) fn covers(there: &Value, shipped: &Value) -> bool {
    match (there, shipped) {
        (_, Value::Object(fields)) => fields.iter().all(|(key, value)| {
            (key == "description" && value.is_string()) || covers(&there[key], value)
        }),
        (_, Value::Array(items)) => {
            let there = there.as_array().map_or(&[][..], Vec::as_slice);
            items
                .iter()
                .all(|item| there.iter().any(|one| covers(one, item)))
        }
        (Value::Number(there), Value::Number(shipped)) => there.as_f64() == shipped.as_f64(),
        _ => there == shipped,
    }
}

pub(super) fn agent(found: &Found, clock: Clock) -> Check {
    const NAME: &str = "agent";
    let agent = match &found.agent {
        Ok(Some(agent)) => agent,
        Ok(None) => return wrong(NAME, "not installed", found.kubectl(INSTALL)),
        Err(why) => return check(NAME, State::Unknown, why),
    };
    let wanted = agent.spec.as_ref().and_then(|s| s.replicas).unwrap_or(1);
    let ready = agent.status.as_ref().and_then(|s| s.ready_replicas);
    let ready = ready.unwrap_or_default();
    let image = image(agent);
    let told = format!("{image}, {ready}/{wanted} pods ready");
    if wanted == 0 {
        let scale = "scale -n ichor-system deployment/ichor-agent --replicas=2";
        let message = "the Deployment is scaled to 0 replicas";
        return wrong(NAME, message, found.kubectl(scale));
    }
    if ready < wanted {
        if let Some(pod) = pods::diagnose(found, NAME, names::AGENT_APP, clock) {
            return Check {
                message: format!("{}: {}", printable(&told), pod.message),
                ..pod
            };
        }
        // The pods do not exist yet, or the Deployment's status lags behind them.
        let created = agent.metadata.creation_timestamp.as_ref();
        if is_recent(created, pods::STARTUP, clock)
            || pods::warms_up(found, names::AGENT_APP, clock)
        {
            return starting(NAME, told);
        }
        let describe = "describe -n ichor-system deployment/ichor-agent";
        return wrong(NAME, told, found.kubectl(describe));
    }
    if let Some(leaderless) = election::check(found, NAME, &told, clock) {
        return leaderless;
    }
    let theirs = version(image);
    if theirs.is_some() && theirs != version(OWN) {
        let told = format!("version mismatch: the agent runs {image}, but the plugin is {OWN}");
        return reinstall(found, NAME, &told);
    }
    passed(NAME, told)
}

pub(super) fn in_step(found: &Found) -> Check {
    const NAME: &str = "resources and roles";
    let mut others = Vec::new();
    for (shipped, there) in &found.shipped {
        match there {
            Ok(Some(there)) if covers(there, shipped) => {}
            Ok(_) => others.push(shipped["metadata"]["name"].as_str().unwrap_or_default()),
            Err(why) => return check(NAME, State::Unknown, why),
        }
    }
    if others.is_empty() {
        return passed(NAME, "the CRDs and ClusterRoles match the plugin's version");
    }
    let told = format!("missing or from a different release: {}", others.join(", "));
    reinstall(found, NAME, &told)
}
