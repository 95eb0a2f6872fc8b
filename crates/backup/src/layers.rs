//! Adds and removes the layers around a snapshot: zstd, then age.

#![allow(
    deprecated,
    reason = "age-keygen and talos-backup use X25519 keys by default"
)]

use std::io::{self, BufReader, BufWriter, Cursor, Read, Write};

use age::armor::ArmoredReader;
use age::{DecryptError, Decryptor, Encryptor, IdentityFile, pq, x25519};
pub use ichor_backup_settings::recipients::{PublicKeys as Recipients, RecipientError};

const BUFFER: usize = 128 << 10;
/// Takes about half the CPU time of the default level, for about 10% larger backups.
const LEVEL: i32 = 1;

/// Why a backup cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The backup is encrypted, and there is no identity.
    #[error("the backup is encrypted, but no age identity was given")]
    NoIdentity,
    /// No identity matches a recipient.
    #[error("the backup is not encrypted to this age identity")]
    WrongKey,
    /// The identity file cannot be parsed.
    #[error(
        "the age identity is invalid: expected an unencrypted file from age-keygen, with a line that starts with AGE-SECRET-KEY-"
    )]
    InvalidIdentity,
    /// The age header is damaged.
    #[error("failed to decrypt the backup: {0}")]
    Header(String),
    /// The contents are damaged, or reading or writing failed.
    #[error("failed to unpack the backup: {0}")]
    Io(#[from] io::Error),
}

/// age private keys.
#[derive(Default)]
pub struct Identities(Vec<Box<dyn age::Identity + Send + Sync>>);

impl Identities {
    /// Parses the contents of a key file.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let file = IdentityFile::from_buffer(text.as_bytes()).ok();
        let keys = file.and_then(|file| file.into_identities().ok());
        keys.filter(|keys| !keys.is_empty())
            .map(Self)
            .ok_or(Error::InvalidIdentity)
    }
}

/// Adds a new key, so that the backup can be read back without the user's private key.
pub(crate) fn add_ephemeral(recipients: &mut Recipients) -> Identities {
    if recipients.post_quantum {
        let identity = pq::Identity::generate();
        recipients.keys.push(Box::new(identity.to_public()));
        Identities(vec![Box::new(identity)])
    } else {
        let identity = x25519::Identity::generate();
        recipients.keys.push(Box::new(identity.to_public()));
        Identities(vec![Box::new(identity)])
    }
}

/// Compresses and encrypts `chunks`.
pub(crate) fn pack<W: Write>(
    chunks: impl IntoIterator<Item = impl AsRef<[u8]>>,
    recipients: &Recipients,
    output: W,
) -> io::Result<W> {
    let keys = recipients
        .keys
        .iter()
        .map(|key| key.as_ref() as &dyn age::Recipient);
    let encryptor = Encryptor::with_recipients(keys).map_err(io::Error::other)?;
    // age obscures the cause of an error while it writes the header, so that goes to a buffer.
    let output = BufWriter::with_capacity(BUFFER, output);
    let mut encoder = zstd::Encoder::new(encryptor.wrap_output(output)?, LEVEL)?;
    for chunk in chunks {
        encoder.write_all(chunk.as_ref())?;
    }
    Ok(encoder.finish()?.finish()?.into_inner()?)
}

/// Writes the snapshot in `input` to `output`, and returns its length. Both layers are optional,
/// and are recognized by their first bytes.
pub fn unpack(
    input: impl Read,
    identities: &Identities,
    mut output: impl Write,
) -> Result<u64, Error> {
    let (mut start, mut input) = peek(input)?;
    if start.starts_with(b"-----BEGIN AGE") {
        (start, input) = peek(ArmoredReader::new(input))?;
    }
    if start.starts_with(b"age-encryption") {
        if identities.0.is_empty() {
            return Err(Error::NoIdentity);
        }
        let keys = identities
            .0
            .iter()
            .map(|key| key.as_ref() as &dyn age::Identity);
        let decrypted =
            Decryptor::new_buffered(BufReader::new(input)).and_then(|header| header.decrypt(keys));
        (start, input) = peek(decrypted.map_err(|error| match error {
            DecryptError::NoMatchingKeys => Error::WrongKey,
            DecryptError::Io(error) => Error::Io(error),
            error => Error::Header(error.to_string()),
        })?)?;
    }
    if start.starts_with(&[0x28, 0xB5, 0x2F, 0xFD]) {
        input = Box::new(zstd::Decoder::new(input)?);
    }
    let length = io::copy(&mut BufReader::with_capacity(BUFFER, input), &mut output)?;
    output.flush()?;
    Ok(length)
}

/// Returns the first bytes of `input`, and a reader that still includes them.
fn peek<'a>(mut input: impl Read + 'a) -> io::Result<(Vec<u8>, Box<dyn Read + 'a>)> {
    let mut start = Vec::new();
    input.by_ref().take(16).read_to_end(&mut start)?;
    Ok((start.clone(), Box::new(Cursor::new(start).chain(input))))
}

#[cfg(test)]
mod tests {
    use age::secrecy::ExposeSecret as _;

    use super::*;
    use crate::testing::sample;

    fn unpacked(input: &[u8], identities: &Identities) -> Result<Vec<u8>, Error> {
        let mut output = Vec::new();
        unpack(input, identities, &mut output).map(|_| output)
    }

    #[test]
    fn every_combination_of_layers_is_recognized() {
        let (key, plain) = (x25519::Identity::generate(), sample(9000));
        let identities =
            Identities::parse(&format!("# comment\n{}\n", key.to_string().expose_secret()))
                .unwrap();
        for inner in [plain.clone(), zstd::encode_all(&plain[..], 0).unwrap()] {
            let binary = age::encrypt(&key.to_public(), &inner).unwrap();
            let armored = age::encrypt_and_armor(&key.to_public(), &inner).unwrap();
            for input in [inner, binary, armored.into_bytes()] {
                assert_eq!(unpacked(&input, &identities).unwrap(), plain);
            }
        }
    }

    #[test]
    fn only_a_complete_backup_and_a_matching_key_unpack() {
        for key in [
            x25519::Identity::generate().to_public().to_string(),
            pq::Identity::generate().to_public().to_string(),
        ] {
            let mut recipients = Recipients::parse(&[key]).unwrap();
            let right = add_ephemeral(&mut recipients);
            let packed = pack([b"data"], &recipients, Vec::new()).unwrap();
            assert_eq!(unpacked(&packed, &right).unwrap(), b"data");
            assert!(matches!(
                unpacked(&packed, &add_ephemeral(&mut recipients)),
                Err(Error::WrongKey)
            ));
            assert!(matches!(
                unpacked(&packed, &Identities::default()),
                Err(Error::NoIdentity)
            ));
            assert!(matches!(
                unpacked(&packed[..packed.len() - 1], &right),
                Err(Error::Io(_))
            ));
        }
    }

    #[test]
    fn invalid_keys_are_refused() {
        let key = x25519::Identity::generate();
        let public = key.to_public().to_string();
        for (second, expected) in [
            (
                key.to_string().expose_secret().to_owned(),
                RecipientError::Private(1),
            ),
            (public[..40].to_owned(), RecipientError::Invalid(1)),
            (
                pq::Identity::generate().to_public().to_string(),
                RecipientError::Mixed,
            ),
        ] {
            assert_eq!(
                Recipients::parse(&[public.clone(), second]).err(),
                Some(expected)
            );
        }
        assert_eq!(Recipients::parse(&[]).err(), Some(RecipientError::Empty));
        assert!(Identities::parse(&public).is_err() && Identities::parse("").is_err());
    }
}
