//! The image registry, the two boot slots and the installer of a simulated machine.
//!
//! Like GRUB's, the default slot changes with every installation, so a second installation in one
//! boot overwrites the running version.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};

use ichor_image_factory::{Factory, Schematic};
use ichor_upgrade::Installer;
use ichor_upgrade::extensions::short;
use tokio::task::JoinHandle;
use tokio::time::sleep;
use tonic::Status;

use super::{Node, SimCluster, TalosVersion, lock};

/// The ID of the Image Factory schematic without customizations.
pub const EMPTY_SCHEMATIC: &str =
    "376567988ad370138ad8b2698212367b8edcb69b5fd68c80be1f2ec7d603b4ba";

/// The length of machined's log.
const LOG_LINES: usize = 1000;

/// What is wrong with an image.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum, serde::Serialize, serde::Deserialize,
)]
pub enum ImageFault {
    /// The registry does not have it.
    Missing,
    /// The registry is still building it, and sends nothing.
    Building,
    /// Its installer runs until the fault is cleared.
    InstallerHangs,
    /// Its installer fails before it writes anything.
    InstallerFails,
    /// Its installer fails after it has made the image the default for the next boot.
    InstallerFailsLate,
    /// Its first boot fails, and Talos returns to the other slot.
    FallsBack,
}

/// Serves every image that is published and has no fault.
#[derive(Debug, Default)]
pub struct Registry {
    faults: Mutex<BTreeMap<String, ImageFault>>,
    /// Decides the extensions and kernel arguments of the schematics that it has, whatever the image's host.
    pub factory: Factory,
}

impl Registry {
    /// Sets or clears the fault of all images whose name contains `part`.
    pub fn set_fault(&self, part: &str, fault: Option<ImageFault>) {
        match fault {
            Some(fault) => lock(&self.faults).insert(part.to_owned(), fault),
            None => lock(&self.faults).remove(part),
        };
    }
}

impl SimCluster {
    /// Does what `talosctl etcd downgrade enable 3.6` does: the storage version drops without a restart.
    pub fn downgrade_etcd(&self) {
        self.shared.etcd_downgrading.store(true, Ordering::Relaxed);
    }

    /// The registry from which the machines pull.
    pub fn registry(&self) -> &Registry {
        &self.shared.registry
    }
}

/// The Talos system in a boot slot.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct System {
    /// Such as `v1.14.1`.
    pub version: String,
    /// The host of the Image Factory that built it.
    pub factory: String,
    /// Absent if no Image Factory built it.
    pub schematic: Option<String>,
    /// The names of its system extensions.
    pub extensions: Vec<String>,
    /// Such as `metal` or `aws`.
    pub platform: String,
    /// Whether the firmware enforces Secure Boot.
    pub secure_boot: bool,
    /// Whether it is a Secure Boot image, which also boots if the firmware does not enforce that.
    pub signed: bool,
    /// The `extraKernelArgs` of its schematic.
    pub kernel_args: Vec<String>,
    /// The name of the overlay in its schematic.
    #[serde(default)]
    pub overlay: Option<String>,
    /// Whether it boots with systemd-boot rather than GRUB.
    pub uki: bool,
}

impl System {
    /// The result of installing `image` over this system. The installer preserves only the boot loader.
    fn replaced_by(&self, image: &str, built: Option<&Schematic>) -> Self {
        let name = image.split('@').next().unwrap_or(image);
        let (repository, version) = name.rsplit_once(':').unwrap_or((name, &self.version));
        let parts: Vec<&str> = repository.split('/').collect();
        let schematic = parts
            .last()
            .filter(|id| id.len() == 64)
            .map(ToString::to_string);
        let platform = parts.iter().find_map(|part| part.split_once("-installer"));
        let (extensions, kernel_args) = match built {
            _ if schematic == self.schematic => (self.extensions.clone(), self.kernel_args.clone()),
            Some(built) => {
                let names = built.extensions().iter().map(|name| short(name).to_owned());
                (names.collect(), built.kernel_args().to_vec())
            }
            None => (Vec::new(), self.kernel_args.clone()),
        };
        Self {
            overlay: if schematic == self.schematic {
                self.overlay.clone()
            } else {
                built.and_then(Schematic::overlay).map(str::to_owned)
            },
            version: version.to_owned(),
            factory: parts[0].to_owned(),
            extensions,
            schematic,
            platform: platform
                .map_or("metal", |(platform, _)| platform)
                .to_owned(),
            secure_boot: self.secure_boot,
            signed: repository.contains("-secureboot"),
            kernel_args,
            uki: self.uki,
        }
    }

    pub(super) fn release(&self) -> TalosVersion {
        if self.version.starts_with("v1.13.") {
            TalosVersion::V1_13
        } else {
            TalosVersion::V1_14
        }
    }
}

#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub(super) struct Boot {
    running: System,
    /// The first slot is the default.
    slots: [System; 2],
    falls_back: bool,
    installing: bool,
    pulled: Vec<String>,
    installations: Vec<String>,
    #[serde(skip)]
    log: VecDeque<String>,
}

impl Boot {
    pub(super) fn new(version: TalosVersion) -> Self {
        let running = System {
            version: version.tag().to_owned(),
            factory: "factory.talos.dev".to_owned(),
            schematic: Some(EMPTY_SCHEMATIC.to_owned()),
            extensions: Vec::new(),
            platform: "metal".to_owned(),
            secure_boot: false,
            signed: false,
            kernel_args: Vec::new(),
            overlay: None,
            uki: true,
        };
        Self {
            slots: [running.clone(), running.clone()],
            running,
            falls_back: false,
            installing: false,
            pulled: Vec::new(),
            installations: Vec::new(),
            log: VecDeque::new(),
        }
    }

    /// Boots the default slot, or the other one if that fails.
    pub(super) fn start(&mut self) {
        if std::mem::take(&mut self.falls_back) {
            self.slots.reverse();
        }
        self.running = self.slots[0].clone();
        self.installing = false;
        self.log.clear();
    }
}

impl Node {
    /// The system that the machine runs.
    pub fn system(&self) -> System {
        lock(&self.boot).running.clone()
    }

    /// The system in the default slot, and the one in the other.
    pub fn boot_slots(&self) -> [System; 2] {
        lock(&self.boot).slots.clone()
    }

    /// Changes the system in the default slot, with effect from the next boot.
    pub fn edit_system(&self, edit: impl FnOnce(&mut System)) {
        edit(&mut lock(&self.boot).slots[0]);
    }

    /// The images that the machine has pulled.
    pub fn pulled(&self) -> Vec<String> {
        lock(&self.boot).pulled.clone()
    }

    /// The image of each installer run.
    pub fn installations(&self) -> Vec<String> {
        lock(&self.boot).installations.clone()
    }

    /// Whether the installer is running.
    pub fn is_installing(&self) -> bool {
        lock(&self.boot).installing
    }

    /// Drops machined's log, as its ring buffer does over time.
    pub fn rotate_log(&self) {
        lock(&self.boot).log.clear();
    }

    pub(crate) fn log(&self, line: &str) {
        let log = &mut lock(&self.boot).log;
        if log.len() == LOG_LINES {
            log.pop_front();
        }
        log.push_back(format!("{} {line}\n", ichor_clock::now()));
    }

    pub(super) fn read_log(&self) -> String {
        lock(&self.boot).log.iter().map(String::as_str).collect()
    }

    /// etcd raises its storage version once every member runs Talos 1.14's etcd, until it is downgraded.
    pub(super) fn etcd_storage_version(&self) -> String {
        let is_raised = self.cluster().is_some_and(|cluster| {
            let mut members = cluster.nodes.iter().filter(|node| node.is_control_plane());
            let is_new = members.all(|node| node.version() >= TalosVersion::V1_14);
            // The downgrade ends when all members run the older etcd.
            let mut members = cluster.nodes.iter().filter(|node| node.is_control_plane());
            let has_new = members.any(|node| node.version() >= TalosVersion::V1_14);
            if cluster
                .etcd_downgrading
                .fetch_and(has_new, Ordering::Relaxed)
            {
                cluster.etcd_upgraded.store(false, Ordering::Relaxed);
                return false;
            }
            cluster.etcd_upgraded.fetch_or(is_new, Ordering::Relaxed) || is_new
        });
        if is_raised { "3.7.0" } else { "3.6.0" }.to_owned()
    }

    fn image_fault(&self, image: &str) -> Option<ImageFault> {
        let cluster = self.cluster()?;
        let faults = lock(&cluster.registry.faults);
        faults
            .iter()
            .find_map(|(part, fault)| image.contains(part.as_str()).then_some(*fault))
    }

    fn schematic_of(&self, image: &str) -> Option<Schematic> {
        let id = Installer::parse(image).schematic?;
        self.cluster()?.registry.factory.schematic(&id)
    }

    /// An extension of the image's schematic that its Talos version does not have.
    fn unavailable_extension(&self, image: &str) -> Option<String> {
        let (cluster, schematic) = (self.cluster()?, self.schematic_of(image)?);
        let version = Installer::parse(image).version?.to_string();
        let mut names = schematic.extensions().iter();
        names
            .find(|name| !cluster.registry.factory.offers(name, &version))
            .cloned()
    }

    /// Pulls `image`, and returns its name with a digest.
    pub fn pull(&self, image: &str) -> Result<String, Status> {
        if !self.pulled().iter().any(|pulled| pulled == image) {
            if let Some(error) = super::network::mirror_error(&self.active_config(), image) {
                return Err(Status::unknown(format!(
                    "failed to pull image {image:?}: {error}"
                )));
            }
            let is_unpublished =
                image.contains("/siderolabs/installer:v1.14.") || image.ends_with("-nonexistent");
            if is_unpublished || self.image_fault(image) == Some(ImageFault::Missing) {
                return Err(Status::not_found(format!(
                    "error pulling image: {image}: not found"
                )));
            }
            if self.image_fault(image) == Some(ImageFault::Building) {
                return Err(Status::unknown(format!(
                    "error pulling image: {image}: net/http: timeout awaiting response headers"
                )));
            }
            if let Some(name) = self.unavailable_extension(image) {
                return Err(Status::unknown(format!(
                    "error pulling image: {image}: 400 Bad Request: the extension {name} is not available"
                )));
            }
            lock(&self.boot).pulled.push(image.to_owned());
        }
        Ok(with_digest(image))
    }

    /// Whether a machine that was booted from a medium can get the installer that `config` names.
    pub(super) fn can_install(&self, config: &str) -> bool {
        let image = super::config::find(config, ["/machine/install/image", "/installer/image"]);
        let image = image.as_ref().and_then(|image| image.as_str());
        image.is_none_or(|image| self.pull(image).is_ok())
    }

    /// Starts the installer of a pulled image. It ends early only if the machine goes down; otherwise
    /// the task returns its exit code and output.
    pub fn install(
        self: &Arc<Self>,
        name: &str,
    ) -> Result<JoinHandle<Option<(i32, String)>>, Status> {
        let image = self
            .pulled()
            .into_iter()
            .find(|image| image == name || with_digest(image) == name);
        let image = image.ok_or_else(|| {
            Status::internal(format!(
                "upgrade failed: installer image {name:?} not found in containerd store"
            ))
        })?;
        if std::mem::replace(&mut lock(&self.boot).installing, true) {
            return Err(Status::failed_precondition(
                "another installation/upgrade is already in progress",
            ));
        }
        lock(&self.boot).installations.push(image.clone());
        self.log_field("starting upgrade", "installer_image", name.into());
        let (node, life) = (Arc::clone(self), lock(&self.inner).life.clone());
        Ok(tokio::spawn(life.run_until_cancelled_owned(async move {
            let (code, output) = node.run_installer(&image).await;
            let result = if code == 0 {
                "upgrade completed"
            } else {
                "upgrade failed"
            };
            node.log_field(result, "exit_code", code.into());
            lock(&node.boot).installing = false;
            (code, output)
        })))
    }

    async fn run_installer(&self, image: &str) -> (i32, String) {
        let fault = loop {
            sleep(self.timings().phase).await;
            match self.image_fault(image) {
                Some(ImageFault::InstallerHangs) => {}
                fault => break fault,
            }
        };
        let system = self
            .system()
            .replaced_by(image, self.schematic_of(image).as_ref());
        if let Err(error) =
            ichor_machine_config::validate(&self.active_config(), system.release().tag())
        {
            return (2, format!("error loading machine configuration: {error}"));
        }
        if fault == Some(ImageFault::InstallerFails) {
            return (
                7,
                "failed to install bootloader: no space left on device".to_owned(),
            );
        }
        let output = format!("installation of {} complete", system.version);
        let mut boot = lock(&self.boot);
        boot.slots.reverse();
        boot.slots[0] = system;
        boot.falls_back = fault == Some(ImageFault::FallsBack);
        if fault == Some(ImageFault::InstallerFailsLate) {
            return (1, "failed to write META: input/output error".to_owned());
        }
        (0, output)
    }

    fn log_field(&self, message: &str, key: &str, value: serde_json::Value) {
        self.log(&match self.version() {
            TalosVersion::V1_13 => format!(
                "[talos] {message}: {key}={}",
                value.to_string().trim_matches('"')
            ),
            TalosVersion::V1_14 => {
                format!("INFO {message} {{\"service\": \"lifecycle\", \"{key}\": {value}}}")
            }
        });
    }
}

fn with_digest(image: &str) -> String {
    let mut hasher = DefaultHasher::new();
    image.hash(&mut hasher);
    match image.rsplit_once(':') {
        Some((repository, _)) if !image.contains('@') => {
            format!("{repository}@sha256:{:064x}", hasher.finish())
        }
        _ => image.to_owned(),
    }
}
