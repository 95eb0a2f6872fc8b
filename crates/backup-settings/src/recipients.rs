//! Parses the public keys to which backups are encrypted.

#![allow(deprecated, reason = "age-keygen uses X25519 keys by default")]

use age::{pq, x25519};

/// Why recipients are invalid. The messages never quote an entry, which may be a private key.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecipientError {
    /// The entry at this index is a private key.
    #[error(
        "recipients[{0}] is a private key. Replace the key if it was committed, and use the public key from: age-keygen -y KEY_FILE"
    )]
    Private(usize),
    /// The entry at this index is malformed or of an unsupported type.
    #[error(
        "recipients[{0}] is not a native age public key. Use the output of: age-keygen -y KEY_FILE"
    )]
    Invalid(usize),
    /// age refuses to combine the two types.
    #[error("recipients must not mix post-quantum and X25519 keys")]
    Mixed,
    /// Nobody could decrypt the backup.
    #[error("recipients must not be empty")]
    Empty,
}

/// age public keys of one type.
pub struct PublicKeys {
    /// The keys.
    pub keys: Vec<Box<dyn age::Recipient + Send + Sync>>,
    /// Whether they are post-quantum keys.
    pub post_quantum: bool,
}

impl PublicKeys {
    /// Parses `spec.backup.recipients`.
    pub fn parse(texts: &[String]) -> Result<Self, RecipientError> {
        let mut keys: Vec<Box<dyn age::Recipient + Send + Sync>> = Vec::new();
        let (mut classic, mut post_quantum) = (false, false);
        for (index, text) in texts.iter().enumerate() {
            if let Ok(key) = text.trim().parse::<x25519::Recipient>() {
                classic = true;
                keys.push(Box::new(key));
            } else if let Ok(key) = text.trim().parse::<pq::Recipient>() {
                post_quantum = true;
                keys.push(Box::new(key));
            } else if text.contains("AGE-SECRET-KEY-") {
                return Err(RecipientError::Private(index));
            } else {
                return Err(RecipientError::Invalid(index));
            }
        }
        match (classic, post_quantum) {
            (false, false) => Err(RecipientError::Empty),
            (true, true) => Err(RecipientError::Mixed),
            _ => Ok(Self { keys, post_quantum }),
        }
    }
}
