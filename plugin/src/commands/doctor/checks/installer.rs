//! Advises a reinstallation through the tool that installed Ichor. Any other tool would replace the
//! image and the settings.

use ichor_gitops::tracking::FluxKind;
use ichor_text::shell::Command;
use k8s_openapi::api::apps::v1::Deployment;
use kube::ResourceExt as _;

use super::{Check, Found, INSTALL, OWN, State, check, wrong};
use crate::client::location;
use crate::client::resources::agent_container;

const RELEASED_IMAGE: &str = "ghcr.io/maesh-dev/ichor-agent";

/// Describes the object of Argo CD or Flux that last applied the agent's Deployment.
fn git_owner(agent: &Deployment, has_helm_release: bool) -> Option<String> {
    let label = |key: &str| agent.labels().get(key).map(String::as_str);
    let flux = FluxKind::ALL.into_iter().find_map(|kind| {
        let namespace = label(&format!("{}/namespace", kind.label_prefix()))?;
        let name = label(&format!("{}/name", kind.label_prefix()))?;
        Some(format!("the {} {namespace}/{name}", kind.as_str()))
    });
    let tracked = agent.annotations().get("argocd.argoproj.io/tracking-id");
    let application = tracked
        .and_then(|id| id.split(':').next())
        .or(label("argocd.argoproj.io/instance"))
        // Argo CD 2 sets this label by default, but so does Helm.
        .or(label("app.kubernetes.io/instance").filter(|_| !has_helm_release));
    flux.or(application.map(|name| format!("the Argo CD Application {name}")))
}

pub(super) fn image(agent: &Deployment) -> &str {
    let image = agent_container(agent).and_then(|c| c.image.as_deref());
    image.unwrap_or_default()
}

/// The agent's image without its tag and digest.
fn repository(agent: &Deployment) -> &str {
    let named = image(agent).split('@').next().unwrap_or_default();
    let tagged = named.rsplit_once(':').filter(|(_, tag)| !tag.contains('/'));
    tagged.map_or(named, |(repository, _)| repository)
}

/// Parses `v1.2.3`, alone or as an image tag, into numbers.
pub(super) fn version(text: &str) -> Option<Vec<u64>> {
    let tag = text.split('@').next()?.rsplit(':').next()?;
    let numbers = tag.strip_prefix('v')?.split('-').next()?;
    numbers.split('.').map(|n| n.parse().ok()).collect()
}

/// Whether the installation is newer than the plugin. An image may have only a digest.
fn is_newer(found: &Found, agent: &Deployment) -> bool {
    let clusters = found.clusters();
    let reported = clusters.filter_map(|cluster| cluster.status.as_ref()?.agent_version.as_ref());
    let reported =
        reported.filter_map(|text| version(&format!("v{}", text.trim_start_matches('v'))));
    version(image(agent)).or(reported.max()) > version(OWN)
}

/// A failed check, with the steps that upgrade the plugin or the installation, whichever is older.
pub(super) fn reinstall(found: &Found, name: &str, message: &str) -> Check {
    let failed = |commands: Vec<String>| check(name, State::Wrong, message).with_commands(commands);
    let Ok(Some(agent)) = &found.agent else {
        return failed(vec![found.kubectl(INSTALL)]);
    };
    if is_newer(found, agent) {
        return failed(vec![location::upgrade().to_owned()]);
    }
    // Helm and make reject the other connection flags, so they cannot reach the wrong cluster.
    let flags = found.given.flags();
    let make = |target: &'static str| {
        let command = Command::new(target).arg(format_args!("IMAGE={}", repository(agent)));
        let variables = flags
            .replace(" --kubeconfig ", " KUBECONFIG=")
            .replace(" --context ", " CONTEXT=");
        format!("{command}{variables}")
    };
    let in_checkout = format!("Run this in a checkout of {OWN}:");
    let annotation = |key: &str| agent.annotations().get(key);
    let helm =
        annotation("meta.helm.sh/release-name").zip(annotation("meta.helm.sh/release-namespace"));
    let is_released = repository(agent) == RELEASED_IMAGE;
    if let Some(owner) = git_owner(agent, helm.is_some()) {
        failed(Vec::new()).with_hint(&format!(
            "Ichor was installed by {owner}. Set its manifests and the image to {OWN} in Git, and check that it syncs"
        ))
    } else if let Some((release, namespace)) = helm {
        let helm = |chart: Command, image: &str| {
            let upgrade = chart.namespace(namespace).words("--reuse-values --set");
            let flags = flags.replace(" --context ", " --kube-context ");
            format!("{}{flags}", upgrade.arg(format_args!("image={image}")))
        };
        let upgrade = Command::new("helm upgrade").arg(release);
        if is_released {
            let chart = upgrade.words("oci://ghcr.io/maesh-dev/charts/ichor");
            let chart = chart.flag("--version", env!("CARGO_PKG_VERSION"));
            // An empty value selects the chart's image, also in later upgrades.
            return failed(vec![helm(chart, "")]);
        }
        let image = format!("{}:{OWN}", repository(agent));
        let upgrade = helm(upgrade.words("deploy/chart"), &image);
        failed(vec![make("make push") + " &&", upgrade]).with_hint(&in_checkout)
    } else if is_released {
        let mut install = found.kubectl(INSTALL);
        let args = agent_container(agent).and_then(|c| c.args.as_ref());
        if args.is_some_and(|args| args.iter().any(|arg| arg.starts_with("--tls-dir"))) {
            install = install.replacen("/install.yaml", "/install-cert-manager.yaml", 1);
        }
        let message = format!("{message}. If you use an overlay, update that. Otherwise:");
        wrong(name, message, install)
    } else if annotation("ichor.maesh.dev/make-deploy").is_some() {
        failed(vec![make("make deploy")]).with_hint(&in_checkout)
    } else {
        // The user's manifests have an image from another registry.
        failed(vec![make("make push")]).with_hint(&format!(
            "Update your manifests to {OWN}, and apply them. To build their image, run this in a checkout of {OWN}:"
        ))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::tests::well;
    use super::*;

    fn advice(metadata: Value, image: &str, args: &[&str]) -> String {
        let mut found = well();
        found.given.place = " --kubeconfig k --context prod".into();
        let pod = json!({"containers": [{"name": "agent", "image": image, "args": args}]});
        let agent =
            json!({"metadata": metadata, "spec": {"selector": {}, "template": {"spec": pod}}});
        found.agent = Ok(Some(serde_json::from_value(agent).unwrap()));
        let check = reinstall(&found, "agent", "outdated");
        let text = super::super::lines(&[check]).join("\n");
        text.replace(env!("CARGO_PKG_VERSION"), "X")
    }

    #[test]
    fn the_advice_uses_the_tool_that_installed_ichor() {
        let (released, private) = (
            "ghcr.io/maesh-dev/ichor-agent:v0.1.0",
            "here:5000/agent:v0.1.0@sha256:0",
        );
        let helm =
            json!({"meta.helm.sh/release-name": "mine", "meta.helm.sh/release-namespace": "tools"});
        let flux = json!({"helm.toolkit.fluxcd.io/name": "ichor", "helm.toolkit.fluxcd.io/namespace": "flux-system"});
        let argocd = json!({"argocd.argoproj.io/tracking-id": "infra:apps/Deployment:ichor-system/ichor-agent"});
        let deployed = json!({"annotations": {"ichor.maesh.dev/make-deploy": "0"}});
        for (metadata, image, args, expected) in [
            (
                deployed,
                released,
                &[][..],
                "install.yaml --kubeconfig k --context prod",
            ),
            (
                json!({"labels": {"app.kubernetes.io/instance": "infra"}}),
                released,
                &[],
                "check that it syncs",
            ),
            (
                json!({"annotations": helm}),
                "here/agent:v99.0.0",
                &[],
                "make install",
            ),
            (
                json!({}),
                released,
                &[][..],
                "download/vX/install.yaml --kubeconfig k --context prod",
            ),
            (
                json!({}),
                released,
                &["--tls-dir=/tls"],
                "download/vX/install-cert-manager.yaml --kubeconfig k --context prod",
            ),
            (
                json!({}),
                "here:5000/agent",
                &[],
                "make push IMAGE=here:5000/agent KUBECONFIG=k CONTEXT=prod",
            ),
            (
                json!({"annotations": {"ichor.maesh.dev/make-deploy": "0"}}),
                private,
                &[],
                "make deploy IMAGE=here:5000/agent KUBECONFIG=k CONTEXT=prod",
            ),
            (
                json!({"annotations": helm}),
                released,
                &[],
                "helm upgrade mine oci://ghcr.io/maesh-dev/charts/ichor --version X -n tools --reuse-values --set image= --kubeconfig k --kube-context prod",
            ),
            (
                json!({"annotations": helm}),
                private,
                &[],
                "helm upgrade mine deploy/chart -n tools --reuse-values --set image=here:5000/agent:vX --kubeconfig k --kube-context prod",
            ),
            (
                json!({"annotations": helm, "labels": flux}),
                released,
                &[],
                "the HelmRelease flux-system/ichor. Set its manifests and the image to vX in Git, and check that it syncs",
            ),
            (
                json!({"annotations": argocd}),
                private,
                &[],
                "the Argo CD Application infra. Set its manifests and the image to vX in Git, and check that it syncs",
            ),
        ] {
            let text = advice(metadata, image, args);
            assert!(text.ends_with(expected), "{text}");
        }
    }
}
