//! PEM files with certificates and a private key, which may be encrypted as PKCS#8 or in OpenSSL's traditional format.

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use md5::{Digest, Md5};
use rustls::pki_types::pem::{Error, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::pbe::Cipher;
use super::{Key, Store, StoreError};
use crate::tls::TlsError;

const CIPHER_HEADER: &str = "DEK-Info:";

pub(super) fn read(path: &Path, bytes: &[u8]) -> Result<Store, TlsError> {
    let bytes = klamm_text::transcode(bytes).map_err(|error| TlsError::Read(path.to_owned(), error.into()))?;
    let mut text = normalize(&bytes);
    if !text.contains("-----BEGIN ") {
        return Err(TlsError::NotPem(path.to_owned()));
    }
    let invalid = |error| TlsError::Pem(path.to_owned(), error);
    let encrypted = take_encrypted_key(&mut text).map_err(|error| TlsError::Store(path.to_owned(), error))?;
    let key = match PrivateKeyDer::from_pem_slice(text.as_bytes()) {
        Ok(key) => Some(Key::Plain(key)),
        Err(Error::NoItemsFound) => encrypted,
        Err(error) => return Err(invalid(error)),
    };
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let chain = chain.map_err(invalid)?;
    Ok(Store {
        trusted: chain.clone(),
        chain,
        keys: key.into_iter().collect(),
    })
}

/// Reads PEM text from a setting. On the way there, its line breaks may have become spaces or `\n`, or have vanished.
pub(super) fn read_inline(name: &Path, text: &str) -> Result<Store, TlsError> {
    let mut text = text.to_owned();
    // Base64 has no backslashes. Those that remain have continued a line.
    for line_break in ["\\n", "\\r", "\\"] {
        text = text.replace(line_break, "\n");
    }
    for marker in ["-----BEGIN ", "-----END "] {
        text = text.replace(marker, &format!("\n{marker}"));
    }
    read(name, text.as_bytes())
}

/// Cuts the first encrypted key out of the text, because the PEM parser knows neither format.
fn take_encrypted_key(text: &mut String) -> Result<Option<Key>, StoreError> {
    let mut sections = text.split("\n-----BEGIN ").skip(1).filter_map(|section| {
        let (section, _) = section.split_once("\n-----END ")?;
        section.split_once("-----\n")
    });
    let found = sections.find(|(label, body)| *label == "ENCRYPTED PRIVATE KEY" || body.contains(CIPHER_HEADER));
    let Some((label, body)) = found else { return Ok(None) };
    let key = match body.split_once(CIPHER_HEADER) {
        Some((_, rest)) => Key::Traditional(rest.trim().to_owned()),
        None => Key::Encrypted(decode(body)?),
    };
    *text = text.replace(&format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----"), "");
    Ok(Some(key))
}

/// `section` is `CIPHER,IV`, followed by the encrypted key.
pub(super) fn decrypt_traditional(section: &str, password: &str) -> Result<Vec<u8>, StoreError> {
    let (name, rest) = section.split_once(',').ok_or(StoreError::Malformed)?;
    let (cipher, iv_digits) = match name {
        "AES-128-CBC" => (Cipher::Aes128, 32),
        "AES-192-CBC" => (Cipher::Aes192, 32),
        "AES-256-CBC" => (Cipher::Aes256, 32),
        "DES-EDE3-CBC" => (Cipher::TripleDes, 16),
        _ => return Err(StoreError::Unsupported(format!("the cipher {name:.40}"))),
    };
    let (hex, body) = rest.split_at_checked(iv_digits).ok_or(StoreError::Malformed)?;
    let byte = |at: usize| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok();
    let iv: Option<Vec<u8>> = (0..hex.len()).step_by(2).map(byte).collect();
    let iv = iv.ok_or(StoreError::Malformed)?;
    let salted = [password.as_bytes(), iv.get(..8).ok_or(StoreError::Malformed)?].concat();
    let mut key = Md5::digest(&salted).to_vec();
    key.extend(Md5::digest([key.as_slice(), &salted].concat()));
    cipher.decrypt(&key[..cipher.key_bytes()], &iv, &decode(body)?)
}

fn decode(body: &str) -> Result<Vec<u8>, StoreError> {
    let letters: String = body.split_whitespace().collect();
    STANDARD.decode(letters).map_err(|_| StoreError::Malformed)
}

/// Puts each PEM marker on a line of its own, because the parser silently skips a section that starts elsewhere.
/// Byte order marks, indentation and `cat` on files without a final newline all displace markers. A section that is
/// commented out stays ignored.
fn normalize(bytes: &[u8]) -> String {
    const DASHES: &str = "-----";
    let text = String::from_utf8_lossy(bytes).replace('\u{feff}', "");
    let mut normalized = String::from("\n");
    for line in text.split(['\r', '\n']).filter(|line| !line.is_empty()).map(str::trim) {
        if !line.starts_with("-----BEGIN ") && !line.starts_with("-----END ") {
            normalized.extend([line, "\n"]);
            continue;
        }
        for part in line.split(DASHES).filter(|part| !part.is_empty()) {
            if part.starts_with("BEGIN ") || part.starts_with("END ") {
                normalized.extend([DASHES, part, DASHES, "\n"]);
            } else {
                normalized.extend([part, "\n"]);
            }
        }
    }
    normalized
}
