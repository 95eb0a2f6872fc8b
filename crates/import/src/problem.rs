//! The reasons for which an input cannot be imported. No message quotes a value.

use ichor_machine_config::patch_text::PatchError;

use crate::template::TemplateError;

#[derive(Debug, thiserror::Error)]
pub enum Problem {
    #[error("failed to read the file: {0}")]
    Io(#[from] std::io::Error),
    #[error("the file is not UTF-8 or UTF-16 text")]
    Encoding,
    #[error(
        "the file is encrypted, and sops could not be started: {0}. Install sops. For a file with variables, you can instead pass its values with --env-file"
    )]
    NoSops(std::io::Error),
    #[error("sops could not decrypt the file. To see why: {0}")]
    Sops(String),
    #[error(transparent)]
    Patch(#[from] PatchError),
    #[error(
        "{0}. Render each machine's configuration with your tool, and import them with --rendered DIR"
    )]
    Template(#[from] TemplateError),
    #[error(
        "line {0}: the file is not YAML. It appears to be a Jinja, Go or Terraform template, which must be rendered first. Render each machine's configuration, and import them with --rendered DIR"
    )]
    Unrendered(u64),
    #[error(
        "--env-file did not replace a placeholder. Render each machine's configuration, and import them with --rendered DIR"
    )]
    Placeholder,
    #[error(
        "the value is encrypted or refers to a secret manager, and the machine would receive it literally. Resolve it first, as with `op inject` or `vals eval`"
    )]
    Reference,
    #[error("line {0} must have the form NAME: VALUE or NAME=VALUE")]
    Assignment(usize),
    #[error("expected {0}")]
    Expected(&'static str),
    #[error("{0}: {1}")]
    InFile(String, Box<Problem>),
    #[error(
        "the base would have both {0} and {1}, which Talos rejects, because machines of one role use different forms. To derive the base, import only machines that use the same form"
    )]
    MixedForms(String, String),
    #[error("{0} exceeds the {limit} KiB that a patch can contain. Remove the setting from a copy of the input, and import the copy. The running machines keep the setting", limit = ichor_api::config_patch::PATCH_LIMIT >> 10)]
    LargeSetting(String),
    #[error(
        "the input exceeds {0} MiB. Save one file for each machine in a directory, and import that directory"
    )]
    LargeInput(u64),
    #[error(
        "this is the output of `talosctl get machineconfig`. To import it: kubectl ichor config import --rendered FILE"
    )]
    Resources,
    #[error(
        "this release of Ichor does not know {0} or one of its fields, so only the base can keep it, but the machines of this role do not all have the same value. Remove the setting from a copy of the input, import the copy, and add the setting to the base of each machine (MACHINE.yaml)"
    )]
    UnknownSetting(String),
    #[error(
        "the file sets {0}, which several machines would get. Name only one machine, with FILE=MACHINE or --machine. If machines must share the value, write that patch yourself, with sharedIdentity in spec.allow"
    )]
    Shared(&'static str),
    #[error(
        "the file exceeds the size limit of {} bytes. Split a patch into several files, and move the inline patches of other files to patch files",
        ichor_api::config_patch::PATCH_LIMIT
    )]
    LargeFile,
    #[error("unknown field")]
    UnknownField,
    #[error("{0}. Rewrite the operation as a strategic merge patch")]
    Operation(&'static str),
    #[error(
        "talhelper reformats or computes this value. To take it from the generated files, add --against clusterconfig"
    )]
    Generated,
    #[error("vals references are not resolved. Import the output of `vals eval`")]
    Vals,
    #[error("the program is not run. List its machines under `nodes`")]
    NodesProvider,
    #[error("the name of the TalosMachine is unknown. Add --rename {0}=MACHINE")]
    Unnamed(String),
    #[error(
        "NetworkDefaultActionConfig: the firewall could block traffic that an omitted rule allows"
    )]
    Firewall,
}
