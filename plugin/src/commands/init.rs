//! `kubectl ichor init [CLUSTER]`: prints or creates the objects for a running cluster.

use std::time::Duration;

use clap::Args;
use futures::future::join_all;
use ichor_api::cluster::Mode;
use ichor_api::{TalosCluster, names};
use ichor_k8s::json::text;
use k8s_openapi::api::core::v1::{Node, Secret};
use kube::api::{Api, ApiResource, DynamicObject, PostParams};
use kube::core::GroupVersionKind;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use crate::actions::declare::{self, Declared, Found};
use crate::args::cluster::ClusterArg;
use crate::args::examples;
use crate::client::access::{self, AccessReview};
use crate::client::resources;
use crate::client::session::Session;
use crate::plan::quick_restarts;
use crate::ui::error::{Error, Request, exit};
use crate::ui::io::Io;
use crate::view::talos_account::{self, Rejection};
use crate::watch::wait;

/// Generate the objects for a running Talos cluster
///
/// Generates a TalosCluster, and a TalosMachine for each Node, in the namespace ichor-clusters unless -n is set.
///
/// Skips existing objects, and reads no Secret's data. Requires `list` on Nodes and Ichor resources in all namespaces,
/// and `get` on the generated objects. `--apply` adds `create`, and `--observe` adds `get` on an existing cluster's
/// talosconfig Secret. To offer the patch `api-server-shutdown`, the command must list the pods in `kube-system`.
#[derive(Args, Clone, Debug)]
#[command(mut_arg("talos-cluster", |name| name.help("Name of the TalosCluster. Defaults to the existing one, or \"main\"")))]
#[command(after_help = examples!("init demo --apply", "init demo --observe"))]
pub struct InitArgs {
    /// Create the objects instead of printing them
    #[arg(long)]
    pub apply: bool,
    /// Set spec.mode to Observe: Ichor changes no machine, and needs only the Talos roles os:reader and os:etcd:backup
    ///
    /// Also generates the credentials of an existing TalosCluster in Observe mode, if they are missing
    #[arg(long, conflicts_with = "only_namespace")]
    pub observe: bool,
    /// Generate only the Namespace and the agent's Role and RoleBinding
    #[arg(long, conflicts_with_all = ["talos-cluster", "of"])]
    pub only_namespace: bool,
    #[command(flatten)]
    pub cluster: ClusterArg,
}

const TALOS_ACCOUNTS: &str = "serviceaccounts.talos.dev";

pub async fn run(session: &Session, args: &InitArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    let namespace = session
        .given
        .has_namespace
        .then_some(session.namespace.as_str());
    let mut declared = if args.only_namespace {
        declare::namespace(namespace.unwrap_or(names::CLUSTERS_NAMESPACE))
    } else {
        declare(session, args, namespace).await?
    };
    // Finish all reads before printing, or a failure could pipe partial output to `kubectl apply`.
    let reads = declared.objects.into_iter().map(async |object| {
        let place = Place::of(session, &object);
        let read = place.api.get_opt(&place.name);
        let exists = session.bounded(place.request("get"), read).await?.is_some();
        Ok::<_, Error>((place, object, exists))
    });
    let mut missing = Vec::new();
    for read in join_all(reads).await {
        match read? {
            (place, _, true) => declared.there.push(place.title),
            (place, object, false) => missing.push((place, object)),
        }
    }
    if !declared.there.is_empty() {
        let there = declared.there.join(", ");
        io.note(&format!("Existing objects, left unchanged: {there}."));
    }
    for (place, _) in missing.iter().filter(|_| args.apply) {
        let review = AccessReview::from(&place.request("create"));
        access::refuse_if_denied(session, &review, &[review.verb]).await?;
    }
    let (mut account, mut managed) = (None, None);
    let mut items = Vec::new();
    // Also start the first YAML document with a separator, so that it can be appended to a file.
    io.printed_document = true;
    for (place, object) in missing {
        if args.apply {
            place.create(session, object.clone()).await?;
        }
        if object["kind"] == "TalosCluster" && !args.observe {
            let namespace = object["metadata"]["namespace"].as_str().unwrap_or_default();
            managed = Some((place.name.clone(), namespace.to_owned()));
        }
        if !io.reference(&place.reference) {
            io.out_lines(args.apply.then(|| format!("{} created", place.title)));
            items.push(object);
        }
        if args.apply && place.request("get").resource == TALOS_ACCOUNTS {
            account = Some(place);
        }
    }
    if !io.json_list(&items)? {
        for object in &items {
            if !io.document(object)? && !args.apply {
                io.manifest(object)?;
            }
        }
    }
    for note in declared.notes {
        io.note(&note);
    }
    if let Some(account) = account
        && let Some(Rejection { message, commands }) =
            rejection(session, &account, &declared.control_planes).await
    {
        io.note(&format!("{message}\n  {}", commands.join("\n  ")));
    }
    if args.apply {
        let flags = session.given.flags();
        io.note(&format!(
            "To check the installation:\n  kubectl ichor doctor{flags}"
        ));
    }
    if let Some((name, namespace)) = managed
        && quick_restarts::is_lacking(session).await
    {
        io.note(&quick_restarts::offer(
            &name,
            &session.given.named(&namespace),
        ));
    }
    Ok(exit::DONE)
}

/// Waits briefly for Talos to reject a new ServiceAccount. Talos records no status on success.
async fn rejection(
    session: &Session,
    account: &Place,
    control_planes: &[String],
) -> Option<Rejection> {
    let control_planes: Vec<&str> = control_planes.iter().map(String::as_str).collect();
    let check = async || {
        let read = session.bounded(account.request("get"), account.api.get(&account.name));
        let (account, flags) = (json!(read.await?), session.given.flags());
        Ok(talos_account::rejection(&account, &control_planes, &flags))
    };
    let found = wait::until(Duration::from_millis(250), Duration::from_secs(4), check);
    found.await.ok()?
}

async fn declare(
    session: &Session,
    args: &InitArgs,
    namespace: Option<&str>,
) -> Result<Declared, Error> {
    // This API is served if the machine configuration enables kubernetesTalosAPIAccess.
    const TALOS: &str = "/apis/talos.dev/v1alpha1";
    let (nodes, clusters, machines, talos) = tokio::join!(
        session.list::<Node>("/api/v1/nodes", ""),
        resources::clusters(session, None, None),
        resources::machines(session, None, None),
        session.get::<IgnoredAny>(TALOS),
    );
    let mut found = Found {
        nodes: nodes?,
        clusters: clusters?,
        machines: machines?,
        talos_access: match talos {
            Err(error) if error.is_not_found() => false,
            answer => answer.map(|_| true)?,
        },
        mode: if args.observe {
            Mode::Observe
        } else {
            Mode::Manage
        },
        given: session.given.clone(),
        lacks_credentials: false,
    };
    if let Some(cluster) = found.cluster().filter(|_| args.observe) {
        found.lacks_credentials = lacks_credentials(session, cluster).await?;
    }
    declare::declare(&found, namespace, args.cluster.name())
}

/// Reads only the metadata of the Secret.
async fn lacks_credentials(session: &Session, cluster: &TalosCluster) -> Result<bool, Error> {
    let namespace = resources::namespace_of(&cluster.metadata);
    let name = &cluster.spec.talos.credentials_secret_ref.name;
    let secrets = Api::<Secret>::namespaced(session.client(), namespace);
    let request = Request::one("get", "secrets", namespace, name);
    match session
        .bounded(request, secrets.get_metadata_opt(name))
        .await
    {
        Err(error) if error.is_forbidden() => {
            session.warn(format!(
                "cannot check whether Secret {name} exists: {error}"
            ));
            Ok(false)
        }
        found => Ok(found?.is_none()),
    }
}

/// The API location of an object.
struct Place {
    api: Api<DynamicObject>,
    name: String,
    title: String,
    /// The name as `-o name` prints it.
    reference: String,
}

impl Place {
    fn of(session: &Session, object: &Value) -> Self {
        let (kind, name) = (text(object, "/kind"), text(object, "/metadata/name"));
        let namespace = object["metadata"]["namespace"].as_str();
        let version = text(object, "/apiVersion");
        let (group, version) = version.split_once('/').unwrap_or(("", version));
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind));
        let client = session.client();
        Self {
            api: match namespace {
                Some(namespace) => Api::namespaced_with(client, namespace, &resource),
                None => Api::all_with(client, &resource),
            },
            name: name.to_owned(),
            title: format!("{kind} {name}"),
            reference: match group {
                "" => format!("{}/{name}", kind.to_lowercase()),
                group => format!("{}.{group}/{name}", kind.to_lowercase()),
            },
        }
    }

    fn request(&self, verb: &'static str) -> Request {
        Request::of_path(verb, &format!("{}/{}", self.api.resource_url(), self.name))
    }

    async fn create(&self, session: &Session, object: Value) -> Result<(), Error> {
        let object = serde_json::from_value(object).map_err(kube::Error::SerdeError);
        let params = PostParams {
            field_manager: Some(names::FIELD_MANAGER.to_owned()),
            ..PostParams::default()
        };
        let create = async { self.api.create(&params, &object?).await };
        session.bounded(self.request("create"), create).await?;
        Ok(())
    }
}
