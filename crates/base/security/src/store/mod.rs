//! Reads keystores and truststores: PEM, PKCS#12 and JKS. The content decides the format, never the file's name.
//!
//! These modules only take files apart. Hashes, ciphers and ASN.1 come from libraries.

mod ec;
mod jks;
mod pbe;
mod pem;
mod pkcs12;

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::Secret;
use crate::tls::{Ciphers, TlsError};

/// Certificates take a few KiB each.
pub(crate) const FILE_BYTES_MAX: u64 = 16 << 20;

/// The name of [`StoreOptions::key_pem`] in messages.
const INLINE_KEY: &str = "ssl.keystore.key";

/// The settings of TLS besides the paths of the keystore and the truststore.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreOptions {
    /// A file with the private key, if the keystore holds only certificates.
    pub key_file: Option<PathBuf>,
    /// The password of the private key. Defaults to that of the keystore.
    pub key_password: Option<Secret>,
    pub keystore_password: Option<Secret>,
    pub truststore_password: Option<Secret>,
    /// PEM text in place of the keystore's file. The keystore's path then only names the text in messages.
    pub keystore_pem: Option<Secret>,
    /// PEM text with the private key, in place of `key_file`.
    pub key_pem: Option<Secret>,
    /// PEM text in place of the truststore's file. The truststore's path then only names the text in messages.
    pub truststore_pem: Option<Secret>,
    /// Does not apply to connections between nodes.
    pub ciphers: Ciphers,
}

/// Why a store or its key cannot be opened. The text never contains a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    #[error("the store needs a password; set the keystore or truststore password")]
    NoPassword,
    #[error("the store's password is wrong, or the file is damaged")]
    WrongPassword,
    #[error("the private key's password is wrong; set the key password if it differs from the keystore's")]
    WrongKeyPassword,
    #[error("the file is damaged or truncated")]
    Malformed,
    #[error("{0} is not supported; export the file as PKCS#12 with the defaults of keytool or openssl")]
    Unsupported(String),
    #[error("the keystore has several private keys; copy the right one with `keytool -importkeystore -srcalias NAME`")]
    SeveralKeys,
}

impl From<yasna::ASN1Error> for StoreError {
    fn from(_: yasna::ASN1Error) -> StoreError {
        StoreError::Malformed
    }
}

/// The contents of a file.
#[derive(Default)]
struct Store {
    /// The key's certificate, followed by its issuers.
    chain: Vec<CertificateDer<'static>>,
    /// The certificates that count when the file is used as a truststore.
    trusted: Vec<CertificateDer<'static>>,
    keys: Vec<Key>,
}

/// A private key as it is stored.
enum Key {
    Plain(PrivateKeyDer<'static>),
    /// An `EncryptedPrivateKeyInfo` of PKCS#8.
    Encrypted(Vec<u8>),
    /// The text of a PEM section with OpenSSL's `DEK-Info` header.
    Traditional(String),
}

/// The certificate chain of a keystore, starting with its own certificate.
pub(crate) fn chain(path: &Path, options: &StoreOptions) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    not_empty(path, keystore(path, options)?.chain)
}

/// The certificates that a truststore trusts.
pub(crate) fn trusted(path: &Path, options: &StoreOptions) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let store = match &options.truststore_pem {
        Some(text) => pem::read_inline(path, text.reveal())?,
        None => open(path, options.truststore_password.as_ref())?,
    };
    not_empty(path, store.trusted)
}

/// The certificate chain of a keystore, and its private key.
pub(crate) fn identity(
    path: &Path,
    options: &StoreOptions,
) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), TlsError> {
    let store = keystore(path, options)?;
    let password = options.key_password.as_ref().or(options.keystore_password.as_ref());
    let (key_path, keys) = match (&options.key_pem, &options.key_file) {
        (Some(text), _) => {
            let name = Path::new(INLINE_KEY);
            (name, pem::read_inline(name, text.reveal())?.keys)
        }
        (None, Some(file)) => (file.as_path(), open(file, password)?.keys),
        (None, None) => (path, store.keys),
    };
    let text = password.map_or("", Secret::reveal);
    let key = match keys.as_slice() {
        [] => return Err(TlsError::NoKey(key_path.to_owned())),
        [Key::Plain(key)] => Ok(key.clone_key()),
        [Key::Encrypted(info)] => pbe::decrypt_key(info, text).and_then(decrypted_key),
        [Key::Traditional(section)] => pem::decrypt_traditional(section, text).and_then(decrypted_key),
        _ => Err(StoreError::SeveralKeys),
    };
    let key = key.map_err(|error| match error {
        StoreError::WrongPassword | StoreError::Malformed if password.is_none() => {
            TlsError::EncryptedKey(key_path.to_owned())
        }
        StoreError::WrongPassword => TlsError::Store(key_path.to_owned(), StoreError::WrongKeyPassword),
        error => TlsError::Store(key_path.to_owned(), error),
    })?;
    let chain = not_empty(path, store.chain)?;
    let key = ec::with_public_key(&key, &chain[0]).unwrap_or(key);
    Ok((chain, key))
}

fn keystore(path: &Path, options: &StoreOptions) -> Result<Store, TlsError> {
    match &options.keystore_pem {
        Some(text) => pem::read_inline(path, text.reveal()),
        None => open(path, options.keystore_password.as_ref()),
    }
}

/// About one wrong password in 256 yields valid padding, but the result is not a key.
fn decrypted_key(bytes: Vec<u8>) -> Result<PrivateKeyDer<'static>, StoreError> {
    PrivateKeyDer::try_from(bytes).map_err(|_| StoreError::WrongPassword)
}

fn not_empty<T>(path: &Path, certificates: Vec<T>) -> Result<Vec<T>, TlsError> {
    if certificates.is_empty() {
        Err(TlsError::NoCertificate(path.to_owned()))
    } else {
        Ok(certificates)
    }
}

fn open(path: &Path, password: Option<&Secret>) -> Result<Store, TlsError> {
    let failed = |error| TlsError::Read(path.to_owned(), error);
    let mut bytes = Vec::new();
    let file = File::open(path).map_err(failed)?;
    let read = file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes);
    if read.map_err(failed)? as u64 > FILE_BYTES_MAX {
        return Err(TlsError::TooLong(path.to_owned()));
    }
    let password = password.map(Secret::reveal);
    let store = match bytes.as_slice() {
        [0xfe, 0xed, 0xfe, 0xed, ..] => jks::read(&bytes, password),
        [0xce, 0xce, 0xce, 0xce, ..] => Err(StoreError::Unsupported("the JCEKS format".to_owned())),
        _ if pkcs12::is_pkcs12(&bytes) => pkcs12::read(&bytes, password.unwrap_or_default()),
        _ => return pem::read(path, &bytes),
    };
    store.map_err(|error| match error {
        StoreError::WrongPassword if password.is_none() => TlsError::Store(path.to_owned(), StoreError::NoPassword),
        error => TlsError::Store(path.to_owned(), error),
    })
}
