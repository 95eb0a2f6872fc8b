//! Reads the Kubernetes CA from a machine configuration, in its v1alpha1 or its Talos 1.14 form.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

/// The kind of the document that holds etcd's CA since Talos 1.15.
pub const ETCD_CA: &str = "EtcdCAConfig";

/// The certificates, as PEM.
#[derive(Debug, Default)]
pub struct Authority {
    /// The CA in use. A worker's `KubeAPIServerCAConfig` has only accepted ones.
    pub issuing: Option<Vec<u8>>,
    accepted: Vec<Vec<u8>>,
}

impl Authority {
    pub fn of(documents: &[Value]) -> Self {
        Self::find(documents, "KubeAPIServerCAConfig", "/cluster/ca/crt")
    }

    /// The CA of etcd instead.
    pub fn of_etcd(documents: &[Value]) -> Self {
        Self::find(documents, ETCD_CA, "/cluster/etcd/ca/crt")
    }

    /// The CA in the document of `kind`, or else in the v1alpha1 `field`.
    fn find(documents: &[Value], kind: &str, field: &str) -> Self {
        let document = documents.iter().find(|d| d["kind"] == kind);
        let Some(document) = document else {
            return Self {
                issuing: documents.iter().find_map(|d| pem(d.pointer(field)?)),
                accepted: Vec::new(),
            };
        };
        let accepted = document["acceptedCAs"].as_array().into_iter().flatten();
        Self {
            issuing: pem(&document["issuingCA"]["cert"]),
            accepted: accepted.filter_map(pem).collect(),
        }
    }

    /// Whether the two configurations cannot belong to one cluster.
    pub fn conflicts_with(&self, other: &Self) -> bool {
        let (own, others) = (self.candidates(), other.candidates());
        !own.is_empty() && !others.is_empty() && own.iter().all(|ca| !others.contains(ca))
    }

    /// The certificates of which one is in use.
    fn candidates(&self) -> &[Vec<u8>] {
        match &self.issuing {
            Some(issuing) => std::slice::from_ref(issuing),
            None => &self.accepted,
        }
    }
}

/// v1alpha1 encodes PEM in base64.
fn pem(value: &Value) -> Option<Vec<u8>> {
    let text = value.as_str().filter(|text| !text.is_empty())?;
    let bytes = STANDARD.decode(text).unwrap_or_else(|_| text.into());
    Some(bytes.trim_ascii().to_vec())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_ca_is_compared_across_both_forms_and_roles() {
        let forms = |pem: &str| {
            let kind = "KubeAPIServerCAConfig";
            [
                json!({"cluster": {"ca": {"crt": STANDARD.encode(format!("{pem}\n"))}}}),
                json!({"kind": kind, "issuingCA": {"cert": pem}}),
                json!({"kind": kind, "acceptedCAs": [format!("{pem} before its rotation"), pem]}),
            ]
            .map(|document| Authority::of(&[document]))
        };
        for own in forms("--- a ---") {
            assert!(
                forms("--- a ---")
                    .iter()
                    .all(|same| !own.conflicts_with(same))
            );
            assert!(
                forms("--- b ---")
                    .iter()
                    .all(|other| own.conflicts_with(other))
            );
            assert!(!own.conflicts_with(&Authority::default()));
        }
    }
}
