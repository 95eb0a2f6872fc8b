//! Decrypts values that the Kubernetes API server encrypted, to prove that a machine has their keys.

use aes::cipher::block_padding::Pkcs7;
use aes::cipher::{BlockDecryptMut, KeyIvInit};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use crypto_secretbox::aead::Aead as _;
use crypto_secretbox::{KeyInit as _, XSalsa20Poly1305};
use ring::aead;
use serde_json::Value;

/// Identifies a key. The API server selects keys by name, so a renamed key is a different one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyName {
    /// `secretbox`, `aescbc`, `aesgcm` or `kms`.
    pub provider: String,
    /// The name in the encryption configuration.
    pub name: String,
}

impl KeyName {
    /// Splits `k8s:enc:PROVIDER:VERSION:NAME:DATA`. Returns `None` for an unencrypted value.
    pub(crate) fn split(value: &[u8]) -> Option<(Self, &[u8])> {
        let mut parts = value
            .strip_prefix(b"k8s:enc:")?
            .splitn(4, |byte| *byte == b':');
        let provider = String::from_utf8_lossy(parts.next()?).into_owned();
        let name = String::from_utf8_lossy(parts.nth(1)?).into_owned();
        Some((Self { provider, name }, parts.next()?))
    }
}

/// Why a value cannot be decrypted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// No key has this name.
    #[error("it has no {} key named {}", .0.provider, .0.name)]
    Missing(KeyName),
    /// The key of this name is another one.
    #[error("its {} key {} has a different secret", .0.provider, .0.name)]
    Different(KeyName),
    /// An external service holds the key.
    #[error("its KMS provider {} cannot be tested from here", .0.name)]
    External(KeyName),
}

/// The encryption keys of one machine.
#[derive(Default)]
pub struct Keys(Vec<(KeyName, Vec<u8>)>);

impl Keys {
    /// Collects the keys from the documents of a Talos machine configuration.
    pub fn of_machine(documents: &[Value]) -> Self {
        fn items(list: &Value) -> impl Iterator<Item = &Value> {
            list.as_array().into_iter().flatten()
        }
        let mut keys = Vec::new();
        let mut add = |provider: &str, name: Option<&str>, secret: Option<&str>| {
            if let (Some(name), Some(secret)) = (name, secret) {
                let name = KeyName {
                    provider: provider.to_owned(),
                    name: name.to_owned(),
                };
                keys.push((name, STANDARD.decode(secret).unwrap_or_default()));
            }
        };
        for document in documents {
            let cluster = &document["cluster"];
            add(
                "aescbc",
                Some("key1"),
                cluster["aescbcEncryptionSecret"].as_str(),
            );
            add(
                "secretbox",
                Some("key2"),
                cluster["secretboxEncryptionSecret"].as_str(),
            );
            if document["kind"] != "KubeEtcdEncryptionConfig" {
                continue;
            }
            for entry in
                items(&document["config"]["resources"]).flat_map(|r| items(&r["providers"]))
            {
                add("kms", entry["kms"]["name"].as_str(), Some(""));
                for provider in ["secretbox", "aescbc", "aesgcm"] {
                    for key in items(&entry[provider]["keys"]) {
                        add(provider, key["name"].as_str(), key["secret"].as_str());
                    }
                }
            }
        }
        Self(keys)
    }

    /// Decrypts the value of the etcd key `path`. An unencrypted value is returned unchanged.
    pub fn decrypt(&self, path: &str, value: &[u8]) -> Result<Vec<u8>, Error> {
        let Some((name, data)) = KeyName::split(value) else {
            return Ok(value.to_vec());
        };
        let mut error = Error::Missing(name.clone());
        for (_, secret) in self.0.iter().filter(|(known, _)| *known == name) {
            let plain = match (name.provider.as_str(), secret.len()) {
                ("secretbox", _) => secretbox(secret, data),
                ("aescbc", 16) => aescbc::<cbc::Decryptor<aes::Aes128>>(secret, data),
                ("aescbc", 24) => aescbc::<cbc::Decryptor<aes::Aes192>>(secret, data),
                ("aescbc", _) => aescbc::<cbc::Decryptor<aes::Aes256>>(secret, data),
                ("aesgcm", 16) => aesgcm(&aead::AES_128_GCM, secret, path, data),
                ("aesgcm", _) => aesgcm(&aead::AES_256_GCM, secret, path, data),
                _ => return Err(Error::External(name.clone())),
            };
            match plain {
                Some(plain) => return Ok(plain),
                None => error = Error::Different(name.clone()),
            }
        }
        Err(error)
    }
}

fn secretbox(secret: &[u8], data: &[u8]) -> Option<Vec<u8>> {
    let (nonce, sealed) = data.split_at_checked(24)?;
    XSalsa20Poly1305::new_from_slice(secret)
        .ok()?
        .decrypt(nonce.into(), sealed)
        .ok()
}

fn aescbc<C: KeyIvInit + BlockDecryptMut>(secret: &[u8], data: &[u8]) -> Option<Vec<u8>> {
    let (iv, blocks) = data.split_at_checked(16)?;
    let plain = C::new_from_slices(secret, iv)
        .ok()?
        .decrypt_padded_vec_mut::<Pkcs7>(blocks)
        .ok()?;
    // CBC is not authenticated, and one wrong key in 256 produces valid padding.
    let is_object = plain.starts_with(b"k8s\0") || serde_json::from_slice::<Value>(&plain).is_ok();
    is_object.then_some(plain)
}

fn aesgcm(
    algorithm: &'static aead::Algorithm,
    secret: &[u8],
    path: &str,
    data: &[u8],
) -> Option<Vec<u8>> {
    let (nonce, sealed) = data.split_first_chunk()?;
    let key = aead::LessSafeKey::new(aead::UnboundKey::new(algorithm, secret).ok()?);
    let (nonce, mut buffer) = (aead::Nonce::assume_unique_for_key(*nonce), sealed.to_vec());
    Some(
        key.open_in_place(nonce, aead::Aad::from(path), &mut buffer)
            .ok()?
            .to_vec(),
    )
}
