//! Java's own keystore format: a list of entries, followed by a SHA-1 checksum that covers the password.

use ring::digest::SHA1_OUTPUT_LEN;
use rustls::pki_types::CertificateDer;

use super::pbe::{sha1, utf16};
use super::{Key, Store, StoreError};

const VERSION: u32 = 2;
const KEY_ENTRY: u32 = 1;
const CERTIFICATE_ENTRY: u32 = 2;
/// The format hashes this text between the password and the entries.
const CHECKSUM_TEXT: &[u8] = b"Mighty Aphrodite";

/// Without a password the checksum is not verified, as in Java.
pub(super) fn read(bytes: &[u8], password: Option<&str>) -> Result<Store, StoreError> {
    let (body, checksum) = bytes
        .split_last_chunk::<SHA1_OUTPUT_LEN>()
        .ok_or(StoreError::Malformed)?;
    let mut reader = Reader(body);
    let (_magic, version) = (reader.number()?, reader.number()?);
    if version != VERSION {
        return Err(StoreError::Unsupported(format!("JKS version {version}")));
    }
    let mut store = Store::default();
    for _ in 0..reader.number()? {
        let (kind, _alias, _date) = (reader.number()?, reader.text()?, reader.array::<8>()?);
        match kind {
            KEY_ENTRY => {
                store.keys.push(Key::Encrypted(reader.blob()?.to_vec()));
                store.chain = (0..reader.number()?)
                    .map(|_| reader.certificate())
                    .collect::<Result<_, _>>()?;
                // Java trusts a key's own certificate, but not its issuers.
                store.trusted.extend(store.chain.first().cloned());
            }
            CERTIFICATE_ENTRY => store.trusted.push(reader.certificate()?),
            _ => return Err(StoreError::Malformed),
        }
    }
    match password {
        Some(password) if sha1(&[&utf16(password), CHECKSUM_TEXT, body]) != checksum => Err(StoreError::WrongPassword),
        _ => Ok(store),
    }
}

/// The bytes that have not been read yet.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, length: usize) -> Result<&'a [u8], StoreError> {
        self.0.split_off(..length).ok_or(StoreError::Malformed)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], StoreError> {
        self.take(N)?.try_into().map_err(|_| StoreError::Malformed)
    }

    fn number(&mut self) -> Result<u32, StoreError> {
        self.array().map(u32::from_be_bytes)
    }

    fn text(&mut self) -> Result<&'a [u8], StoreError> {
        let length = u16::from_be_bytes(self.array()?);
        self.take(length.into())
    }

    fn blob(&mut self) -> Result<&'a [u8], StoreError> {
        let length = self.number()?;
        self.take(length as usize)
    }

    fn certificate(&mut self) -> Result<CertificateDer<'static>, StoreError> {
        let _kind = self.text()?;
        Ok(self.blob()?.to_vec().into())
    }
}
