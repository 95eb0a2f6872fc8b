use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::*;
use crate::encryption_at_rest::Error::{Different, External, Missing};
use crate::testing::{database, revision};

fn stored() -> Value {
    serde_json::from_str(include_str!("stored.json")).unwrap()
}

/// Writes the values in order, from revision 2. An empty value deletes its key.
fn written(values: &[(&str, impl AsRef<[u8]>)]) -> Contents {
    let entries = (2..).zip(values).map(|(n, (key, value))| {
        let (key, value) = (key.as_bytes().to_vec(), value.as_ref().to_vec());
        let mod_revision = if value.is_empty() { 0 } else { n };
        (
            revision(n),
            KeyValue {
                key,
                mod_revision,
                value,
            }
            .encode_to_vec(),
        )
    });
    Contents::read(&database(&[("key", entries.collect())])).unwrap()
}

fn from_api_server() -> Contents {
    let stored = stored();
    let values = stored["values"].as_object().unwrap().iter();
    let values = values.map(|(key, value)| {
        (
            key.as_str(),
            STANDARD.decode(value.as_str().unwrap()).unwrap(),
        )
    });
    written(&values.collect::<Vec<_>>())
}

/// The API server's keys, with another secret for the provider `changed`.
fn keys(changed: &str, gcm_name: &str) -> Keys {
    let secret = |provider: &str| {
        if provider == changed {
            json!(STANDARD.encode([7; 32]))
        } else {
            stored()["key"].take()
        }
    };
    let providers = json!([{"aesgcm": {"keys": [{"name": gcm_name, "secret": secret("aesgcm")}]}}, {"kms": {"name": "vault"}}]);
    Keys::of_machine(&[
        json!({"cluster": {"secretboxEncryptionSecret": secret("secretbox"), "aescbcEncryptionSecret": secret("aescbc")}}),
        json!({"kind": "KubeEtcdEncryptionConfig", "config": {"resources": [{"providers": providers}]}}),
    ])
}

#[test]
fn a_different_or_renamed_encryption_key_is_named() {
    let contents = from_api_server();
    let key = |provider: &str, name: &str| KeyName {
        provider: provider.into(),
        name: name.into(),
    };
    assert_eq!(contents.check_encryption(&keys("", "custom")), Ok(()));
    for (provider, name) in [
        ("secretbox", "key2"),
        ("aescbc", "key1"),
        ("aesgcm", "custom"),
    ] {
        assert_eq!(
            contents.check_encryption(&keys(provider, "custom")),
            Err(Different(key(provider, name)))
        );
    }
    assert_eq!(
        contents.check_encryption(&keys("", "renamed")),
        Err(Missing(key("aesgcm", "custom")))
    );
    let kms = written(&[("a", "k8s:enc:kms:v2:vault:x")]);
    assert_eq!(
        kms.check_encryption(&keys("", "")),
        Err(External(key("kms", "vault")))
    );
}

#[test]
fn a_retired_encryption_key_is_not_required() {
    let old = "k8s:enc:aescbc:v1:old:x";
    let contents = written(&[("a", old), ("b", old), ("a", "plain"), ("b", "")]);
    assert_eq!(contents.check_encryption(&Keys::default()), Ok(()));
    assert_eq!((contents.keys(), contents.bytes()), (1, 6));
}

#[test]
fn objects_from_a_real_api_server_are_decoded() {
    let objects = from_api_server().objects(&keys("", "custom"));
    assert_eq!(objects.cluster_uid.unwrap().len(), 36);
    assert_eq!(stored()["ca"], objects.authorities);
    assert_eq!(
        objects.last_write.unwrap().to_string(),
        "2026-01-02T03:04:05Z"
    );
    let volume = |name: &str, path: &str, nodes| LocalVolume {
        name: name.into(),
        path: path.into(),
        nodes,
    };
    assert_eq!(
        objects.local_volumes,
        [
            volume("shop/db", "/var/mnt/db", Some(vec!["cp-1".into()])),
            volume("b", "/opt/b", None)
        ]
    );
    let unreadable = written(&[("/registry/persistentvolumes/c", "k8s:enc:kms:v2:vault:x")]);
    assert_eq!(
        unreadable.objects(&Keys::default()).unreadable_volumes,
        ["c"]
    );
}

#[test]
fn only_a_continuation_of_the_source_is_confirmed() {
    let source = written(&[("a", "1"), ("b", "2")]);
    let unchanged = |values: &[(&str, &str)]| written(values).unchanged_since(&source, 3);
    assert_eq!(
        unchanged(&[("a", "1"), ("b", "2"), ("b", "3"), ("c", "4")]),
        Some(1)
    );
    assert_eq!(unchanged(&[("a", "1"), ("b", "9")]), None);
    assert_eq!(unchanged(&[]), None);
}
