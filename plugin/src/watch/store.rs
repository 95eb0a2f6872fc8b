//! Keeps the objects of a watch current.

use std::collections::BTreeMap;

use futures::StreamExt as _;
use futures::stream::Stream;
use ichor_api::{TalosCluster, TalosMachine, TalosOperation};
use kube::Resource;

use crate::client::resources::{name_of, namespace_of};
use crate::client::session::Session;
use crate::ui::error::Error;
use crate::watch::{self, Change};

type Key = (String, String);

fn key(object: &impl Resource) -> Key {
    (
        namespace_of(object.meta()).to_owned(),
        name_of(object.meta()).to_owned(),
    )
}

/// The objects that a watch has reported so far, or `None` before its initial list.
#[derive(Debug)]
pub struct Known<K>(pub Option<BTreeMap<Key, K>>);

impl<K: Resource> Known<K> {
    pub fn take(&mut self, change: Change<K>) {
        match change {
            Change::All(all) => {
                self.0 = Some(
                    all.into_iter()
                        .map(|object| (key(&object), object))
                        .collect(),
                );
            }
            Change::Applied(object) => {
                self.0.get_or_insert_default().insert(key(&object), object);
            }
            Change::Gone(object) => {
                self.0.get_or_insert_default().remove(&key(&object));
            }
            Change::Finding(_) => {}
        }
    }
}

/// A change to any watched kind, so that the watches can be merged into one stream.
pub enum Either {
    Clusters(Box<Change<TalosCluster>>),
    Machines(Box<Change<TalosMachine>>),
    Operations(Box<Change<TalosOperation>>),
}

impl Either {
    /// Wraps the change for the merged stream, passing watch errors on for the follower to report.
    pub fn change(self) -> Change<Self> {
        let trouble = match &self {
            Self::Clusters(change) => change.trouble(),
            Self::Machines(change) => change.trouble(),
            Self::Operations(_) => None,
        };
        match trouble {
            Some(why) => Change::Finding(why.to_owned()),
            None => Change::Applied(self),
        }
    }
}

/// Watches operations in one or all namespaces. Errors are dropped so that the rest is still shown.
pub fn operations(
    session: &Session,
    namespace: Option<&str>,
) -> impl Stream<Item = Result<Either, Error>> + use<> {
    watch::changes(session.client(), namespace, "", None)
        .filter(|change| std::future::ready(change.is_ok()))
        .map(|change| change.map(|c| Either::Operations(Box::new(c))))
}
