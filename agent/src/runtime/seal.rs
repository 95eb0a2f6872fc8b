//! Encrypts the secret values that are recorded in a machine's status, which every viewer can read.
//! The key is generated once and stored in a Secret in the agent's namespace. It also protects
//! `status.overwrittenConfiguration`, and does not depend on a talosconfig, so renewing one does not affect it.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use ichor_api::machine::{ConfigurationEntry, EntryState};
use ichor_k8s::reader::api_cause;
use ichor_machine_config::{Seal, is_sealed, is_secret, title};
use ichor_talos::CallError;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::Client;
use kube::api::{Api, PostParams};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use ring::rand::{SecureRandom as _, SystemRandom};

use super::context::Context;
use super::errors::without_configuration;

/// The name of the Secret and its data key.
const SECRET: &str = "ichor-records";
const KEY: &str = "key";

#[derive(Debug)]
pub struct Key {
    cipher: LessSafeKey,
    nonces: hmac::Key,
}

impl Key {
    fn new(random: &[u8]) -> Option<Self> {
        let random = hmac::Key::new(hmac::HMAC_SHA256, random);
        let part = |name: &[u8]| hmac::sign(&random, name);
        let cipher = UnboundKey::new(&AES_256_GCM, part(b"cipher").as_ref()).ok()?;
        Some(Self {
            cipher: LessSafeKey::new(cipher),
            nonces: hmac::Key::new(hmac::HMAC_SHA256, part(b"nonces").as_ref()),
        })
    }
}

impl Seal for Key {
    fn seal(&self, text: &str) -> String {
        // Derive the nonce from the text: equal texts encrypt equally, and others never share one.
        let made = hmac::sign(&self.nonces, text.as_bytes());
        let mut nonce = [0; NONCE_LEN];
        nonce.copy_from_slice(&made.as_ref()[..NONCE_LEN]);
        let mut sealed = text.as_bytes().to_vec();
        let key = Nonce::assume_unique_for_key(nonce);
        let done = self
            .cipher
            .seal_in_place_append_tag(key, Aad::empty(), &mut sealed);
        // Encryption fails only for inputs of many gigabytes.
        let sealed = done.map_or_else(|_| Vec::new(), |()| sealed);
        BASE64_STANDARD.encode([&nonce[..], &sealed].concat())
    }

    fn open(&self, sealed: &str) -> Option<String> {
        let mut sealed = BASE64_STANDARD.decode(sealed).ok()?;
        let (nonce, text) = sealed.split_at_mut_checked(NONCE_LEN)?;
        let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
        let text = self.cipher.open_in_place(nonce, Aad::empty(), text).ok()?;
        String::from_utf8(text.to_vec()).ok()
    }
}

#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    #[error(
        "the encryption key Secret {0}/{SECRET} {1}. Restore the Secret from a backup, or apply Ichor's manifests again"
    )]
    Secret(String, String),
    #[error(
        "failed to generate an encryption key: the system's random number generator is unavailable"
    )]
    Random,
}

/// Reads the key from its Secret, generating it if the Secret has none.
pub async fn load(client: &Client, namespace: &str) -> Result<Key, KeyError> {
    let problem = |why: &str| KeyError::Secret(namespace.to_owned(), why.to_owned());
    let api: Api<Secret> = Api::namespaced(client.clone(), namespace);
    let secret = api.get(SECRET).await;
    let mut secret =
        secret.map_err(|error| problem(&format!("cannot be read: {}", api_cause(&error))))?;
    let data = secret.data.get_or_insert_default();
    if let Some(known) = data.get(KEY).filter(|known| known.0.len() >= 32) {
        return Key::new(&known.0).ok_or_else(|| problem("contains no usable key"));
    }
    let mut random = vec![0; 32];
    let filled = SystemRandom::new().fill(&mut random);
    filled.map_err(|_| KeyError::Random)?;
    let key = Key::new(&random);
    data.insert(KEY.to_owned(), ByteString(random));
    // If another replica wrote first, the next attempt reads its key.
    let written = api.replace(SECRET, &PostParams::default(), &secret).await;
    written.map_err(|error| problem(&format!("cannot be written: {}", api_cause(&error))))?;
    key.ok_or_else(|| problem("contains no usable key"))
}

/// The key for planning. Without it, plans hold the changes that need it and report why.
pub async fn if_available(ctx: &Context) -> Option<&Key> {
    let key = ctx.encryption_key().await;
    key.inspect_err(|error| tracing::debug!(%error, "planning without the encryption key"))
        .ok()
}

/// Removes secrets from Talos' response to a configuration with the record `entries`.
pub fn redact(error: CallError, entries: &[ConfigurationEntry]) -> CallError {
    let secret = entries
        .iter()
        .find(|own| own.is_open() && (is_secret(own) || is_sealed(&own.value)));
    match (error, secret) {
        // Validation errors quote the rejected value.
        (CallError::Refused { code, .. }, Some(own)) => CallError::Refused {
            code,
            message: format!(
                "Talos rejected the configuration, and its message is hidden because {} may contain secrets. To see it, run talosctl patch machineconfig --dry-run with the patch",
                title(&own.map, &own.key)
            ),
        },
        (error, _) => without_configuration(error),
    }
}

/// Like [`redact`], for a first configuration. Every value is new to the machine, so Talos may also quote one that is recorded as applied.
pub fn redact_all(error: CallError, mut entries: Vec<ConfigurationEntry>) -> CallError {
    for entry in &mut entries {
        entry.state = EntryState::Sending;
    }
    redact(error, &entries)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rejection_is_hidden_only_if_it_may_quote_a_secret() {
        for (value, is_shown) in [("1", true), (r#"{"sealed":"AAAA"}"#, false)] {
            let entry = serde_json::json!({"map": "machine.sysctls", "key": "a", "value": value, "patch": "p", "state": "Sending"});
            let error = CallError::Refused {
                code: 3.into(),
                message: "invalid value hunter2".to_owned(),
            };
            let error = redact(error, &[serde_json::from_value(entry).unwrap()]);
            assert_eq!(error.to_string().contains("hunter2"), is_shown, "{error}");
        }
    }

    #[test]
    fn encryption_is_deterministic_and_needs_the_same_key() {
        let (key, other) = (Key::new(&[1; 32]).unwrap(), Key::new(&[2; 32]).unwrap());
        let sealed = key.seal("password: hunter2");
        assert_eq!(key.open(&sealed).as_deref(), Some("password: hunter2"));
        assert_eq!(sealed, key.seal("password: hunter2"));
        assert_ne!(sealed[..16], key.seal("password: hunter3")[..16]);
        for wrong in [&other.seal("password: hunter2"), "", "AAAA", &sealed[4..]] {
            assert_eq!(key.open(wrong), None, "{wrong}");
        }
    }
}
