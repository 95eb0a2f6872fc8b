//! Moves a Kubernetes component between its v1alpha1 section and its document.

use serde_json::Value;

use super::image_in;
use crate::Wanted;
use crate::config::Config;
use crate::entry::{Entry, is_within};
use crate::record::codec::{self, ABSENT, Layer};
use crate::schema::{LEGACY, is_hidden};

/// The two places in which a machine can keep the settings and the image of a component.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Component {
    pub(crate) section: &'static str,
    pub(crate) kind: &'static str,
}

/// The form in which a patch names a setting.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    Field,
    Document,
}

/// A patch's value for an entry. A value that is known only from the record has no form.
pub(crate) type Placed = (Entry, Layer, Option<Form>);

const fn component(section: &'static str, kind: &'static str) -> Component {
    Component { section, kind }
}

impl Component {
    /// All components.
    pub const ALL: [Self; 5] = [
        component("machine.kubelet", "KubeletConfig"),
        component("cluster.apiServer", "KubeAPIServerConfig"),
        component("cluster.controllerManager", "KubeControllerManagerConfig"),
        component("cluster.scheduler", "KubeSchedulerConfig"),
        component("cluster.proxy", "KubeProxyConfig"),
    ];

    /// The component that `entry` configures.
    pub fn of(entry: &Entry) -> Option<Self> {
        let mut all = Self::ALL.into_iter().filter(|_| !is_hidden(&entry.map));
        all.find(|own| entry.map == own.kind || is_within(&entry.map, own.section))
    }

    /// The component and its form, if `entry` is a whole section or document.
    pub(crate) fn of_whole(entry: &Entry) -> Option<(Self, Form)> {
        let own = Self::of(entry)?;
        let mut forms = [Form::Field, Form::Document].into_iter();
        Some((own, forms.find(|form| own.entry(*form) == *entry)?))
    }

    pub(crate) fn entry(self, form: Form) -> Entry {
        match form {
            Form::Field => Entry::new(self.section, ""),
            Form::Document => Entry::new(self.kind, ""),
        }
    }

    /// Whether the fields of the section are entries of their own. Those of `cluster.proxy` are not.
    pub(crate) fn is_divided(self) -> bool {
        self.entry(Form::Field).is_container()
    }

    /// The image in the section, if the section [is divided](Self::is_divided).
    pub(crate) fn image_entry(self) -> Option<Entry> {
        self.is_divided()
            .then(|| self.entry(Form::Field).child("image"))
    }

    /// The image that the component has, in either form.
    pub(crate) fn image(self, config: &Config) -> Option<&Value> {
        let in_section = || image_in(config.field(LEGACY, self.section)?);
        config
            .content(self.kind, "")
            .and_then(image_in)
            .or_else(in_section)
    }

    /// Whether patches delete one of the forms.
    pub fn is_moved_by(self, wanted: &Wanted) -> bool {
        self.is_deleted_by(Form::Field, wanted) || self.is_deleted_by(Form::Document, wanted)
    }

    pub(crate) fn is_deleted_by(self, form: Form, wanted: &Wanted) -> bool {
        let layers = codec::wanted_layers(wanted.get(&self.entry(form)));
        layers
            .iter()
            .any(|layer| layer.at.is_none() && layer.value == ABSENT)
    }
}

/// Keeps the image of each component whose document was created or deleted between `old` and `new`.
pub(crate) fn carry_images(old: &Config, new: &mut Config) {
    for own in Component::ALL {
        let Some(entry) = own.image_entry() else {
            continue;
        };
        match (old.content(own.kind, ""), new.content(own.kind, "")) {
            (Some(_), None) if own.image(new).is_none() => new.set(&entry, own.image(old).cloned()),
            (None, Some(document)) if image_in(document).is_some() => new.set(&entry, None),
            _ => {}
        }
    }
}

/// Makes the deletion of one form spare the values that earlier patches set in the other, as it
/// does in Talos. Both forms of such a setting are one entry here.
pub(crate) fn order_deletions(layers: &mut Vec<Placed>) {
    let deletions = layers.iter().filter(|(_, layer, _)| layer.value == ABSENT);
    let deletions: Vec<_> = deletions
        .filter_map(|(entry, layer, _)| Some((layer.patch.clone(), Component::of_whole(entry)?)))
        .filter(|(_, (own, _))| own.is_divided())
        .collect();
    for (patch, (own, form)) in deletions {
        let is_covered = |entry: &Entry| {
            is_within(&entry.map, own.section) && (form == Form::Field || entry.is_moved())
        };
        let is_own = |(entry, layer, _): &Placed| {
            layer.patch == patch && layer.value == ABSENT && is_covered(entry)
        };
        let Some(first) = layers.iter().position(is_own) else {
            continue;
        };
        let mut earlier: Vec<_> = layers.drain(..first).collect();
        earlier.retain(|(entry, _, written)| {
            !is_covered(entry) || (entry.is_moved() && *written != Some(form))
        });
        let own: Vec<_> = layers.extract_if(.., |placed| is_own(placed)).collect();
        layers.splice(..0, own.into_iter().chain(earlier));
    }
}
