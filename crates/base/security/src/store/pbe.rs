//! Password-based encryption as keytool and openssl use it: PBES2 (RFC 8018), the older schemes of PKCS#12 (RFC 7292,
//! appendix B), and the key protection of JKS. This module only decrypts, so the weak schemes protect nothing new.

use std::num::NonZeroU32;

use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt, KeyInit, KeyIvInit};
use ring::{digest, hmac, pbkdf2};
use yasna::models::ObjectIdentifier;
use yasna::{ASN1Result, BERReader, parse_ber};

use super::StoreError;

/// Java has the same limit. Without one, a damaged count could keep a thread busy for an hour.
const ITERATIONS_MAX: u32 = 5_000_000;

/// An `AlgorithmIdentifier`.
pub(super) struct Algorithm {
    id: ObjectIdentifier,
    parameters: Vec<u8>,
}

impl Algorithm {
    pub fn read(reader: BERReader<'_, '_>) -> ASN1Result<Algorithm> {
        reader.read_sequence(|fields| {
            let id = fields.next().read_oid()?;
            let parameters = fields.read_optional(|field| field.read_der())?.unwrap_or_default();
            Ok(Algorithm { id, parameters })
        })
    }

    /// Reads an algorithm with the bytes that it produced, as in `EncryptedPrivateKeyInfo` and `DigestInfo`.
    pub fn read_with_bytes(reader: BERReader<'_, '_>) -> ASN1Result<(Algorithm, Vec<u8>)> {
        reader.read_sequence(|fields| Ok((Algorithm::read(fields.next())?, fields.next().read_bytes()?)))
    }

    fn arcs(&self) -> &[u64] {
        self.id.components()
    }

    fn unsupported(&self) -> StoreError {
        StoreError::Unsupported(format!("the algorithm {}", self.id))
    }
}

/// A block cipher in CBC mode.
#[derive(Clone, Copy)]
pub(super) enum Cipher {
    Aes128,
    Aes192,
    Aes256,
    TripleDes,
    Rc2Bits40,
    Rc2Bits128,
}

impl Cipher {
    pub fn key_bytes(self) -> usize {
        match self {
            Cipher::Rc2Bits40 => 5,
            Cipher::Aes128 | Cipher::Rc2Bits128 => 16,
            Cipher::Aes192 | Cipher::TripleDes => 24,
            Cipher::Aes256 => 32,
        }
    }

    pub fn decrypt(self, key: &[u8], iv: &[u8], data: &[u8]) -> Result<Vec<u8>, StoreError> {
        match self {
            Cipher::Aes128 => decrypt_cbc::<aes::Aes128>(key, iv, data),
            Cipher::Aes192 => decrypt_cbc::<aes::Aes192>(key, iv, data),
            Cipher::Aes256 => decrypt_cbc::<aes::Aes256>(key, iv, data),
            Cipher::TripleDes => decrypt_cbc::<des::TdesEde3>(key, iv, data),
            Cipher::Rc2Bits40 | Cipher::Rc2Bits128 => decrypt_cbc::<rc2::Rc2>(key, iv, data),
        }
    }
}

fn decrypt_cbc<C: BlockCipherDecrypt + KeyInit>(key: &[u8], iv: &[u8], data: &[u8]) -> Result<Vec<u8>, StoreError> {
    let decryptor = cbc::Decryptor::<C>::new_from_slices(key, iv).map_err(|_| StoreError::Malformed)?;
    decryptor
        .decrypt_padded_vec::<Pkcs7>(data)
        .map_err(|_| StoreError::WrongPassword)
}

/// Decrypts an `EncryptedPrivateKeyInfo`.
pub(super) fn decrypt_key(info: &[u8], password: &str) -> Result<Vec<u8>, StoreError> {
    let (algorithm, data) = parse_ber(info, Algorithm::read_with_bytes)?;
    decrypt(&algorithm, &data, password)
}

pub(super) fn decrypt(algorithm: &Algorithm, data: &[u8], password: &str) -> Result<Vec<u8>, StoreError> {
    let cipher = match algorithm.arcs() {
        [1, 2, 840, 113_549, 1, 5, 13] => return decrypt_pbes2(&algorithm.parameters, data, password),
        [1, 3, 6, 1, 4, 1, 42, 2, 17, 1, 1] => return decrypt_jks(data, password),
        [1, 2, 840, 113_549, 1, 12, 1, 3] => Cipher::TripleDes,
        [1, 2, 840, 113_549, 1, 12, 1, 5] => Cipher::Rc2Bits128,
        [1, 2, 840, 113_549, 1, 12, 1, 6] => Cipher::Rc2Bits40,
        _ => return Err(algorithm.unsupported()),
    };
    let (salt, count) = parse_ber(&algorithm.parameters, |reader| {
        reader.read_sequence(|fields| Ok((fields.next().read_bytes()?, fields.next().read_u32()?)))
    })?;
    let derivation = Derivation {
        hash: &digest::SHA1_FOR_LEGACY_USE_ONLY,
        password,
        salt: &salt,
        iterations: iterations(count)?,
    };
    let key = derivation.derive(Purpose::Key, cipher.key_bytes());
    cipher.decrypt(&key, &derivation.derive(Purpose::Iv, 8), data)
}

fn decrypt_pbes2(parameters: &[u8], data: &[u8], password: &str) -> Result<Vec<u8>, StoreError> {
    const PBKDF2: &[u64] = &[1, 2, 840, 113_549, 1, 5, 12];
    let (derivation, scheme) = parse_ber(parameters, |reader| {
        reader.read_sequence(|fields| Ok((Algorithm::read(fields.next())?, Algorithm::read(fields.next())?)))
    })?;
    if derivation.arcs() != PBKDF2 {
        return Err(derivation.unsupported());
    }
    let (salt, count, function) = parse_ber(&derivation.parameters, |reader| {
        reader.read_sequence(|fields| {
            let (salt, count) = (fields.next().read_bytes()?, fields.next().read_u32()?);
            let _key_bytes = fields.read_optional(|field| field.read_u32())?;
            Ok((salt, count, fields.read_optional(Algorithm::read)?))
        })
    })?;
    let function = match function {
        None => pbkdf2::PBKDF2_HMAC_SHA1,
        Some(function) => match function.arcs() {
            [1, 2, 840, 113_549, 2, 7] => pbkdf2::PBKDF2_HMAC_SHA1,
            [1, 2, 840, 113_549, 2, 9] => pbkdf2::PBKDF2_HMAC_SHA256,
            [1, 2, 840, 113_549, 2, 10] => pbkdf2::PBKDF2_HMAC_SHA384,
            [1, 2, 840, 113_549, 2, 11] => pbkdf2::PBKDF2_HMAC_SHA512,
            _ => return Err(function.unsupported()),
        },
    };
    let cipher = match scheme.arcs() {
        [2, 16, 840, 1, 101, 3, 4, 1, 2] => Cipher::Aes128,
        [2, 16, 840, 1, 101, 3, 4, 1, 22] => Cipher::Aes192,
        [2, 16, 840, 1, 101, 3, 4, 1, 42] => Cipher::Aes256,
        [1, 2, 840, 113_549, 3, 7] => Cipher::TripleDes,
        _ => return Err(scheme.unsupported()),
    };
    let iv = parse_ber(&scheme.parameters, |reader| reader.read_bytes())?;
    let mut key = vec![0; cipher.key_bytes()];
    pbkdf2::derive(function, iterations(count)?, &salt, password.as_bytes(), &mut key);
    cipher.decrypt(&key, &iv, data)
}

/// The data is a salt, the key XORed with a chain of hashes, and a checksum.
fn decrypt_jks(data: &[u8], password: &str) -> Result<Vec<u8>, StoreError> {
    const HASH_BYTES: usize = digest::SHA1_OUTPUT_LEN;
    let (salt, rest) = data.split_first_chunk::<HASH_BYTES>().ok_or(StoreError::Malformed)?;
    let (encrypted, checksum) = rest.split_last_chunk::<HASH_BYTES>().ok_or(StoreError::Malformed)?;
    let (password, mut mask) = (utf16(password), salt.to_vec());
    let mut key: Vec<u8> = Vec::new();
    for chunk in encrypted.chunks(HASH_BYTES) {
        mask = sha1(&[&password, &mask]);
        key.extend(chunk.iter().zip(&mask).map(|(byte, mask)| byte ^ mask));
    }
    if sha1(&[&password, &key]) == checksum {
        Ok(key)
    } else {
        Err(StoreError::WrongPassword)
    }
}

/// Checks the `MacData` of a PKCS#12 file against its content.
pub(super) fn verify_mac(mac_data: &[u8], content: &[u8], password: &str) -> Result<(), StoreError> {
    let ((algorithm, tag), salt, count) = parse_ber(mac_data, |reader| {
        reader.read_sequence(|fields| {
            let (mac, salt) = (Algorithm::read_with_bytes(fields.next())?, fields.next().read_bytes()?);
            Ok((mac, salt, fields.read_optional(|field| field.read_u32())?.unwrap_or(1)))
        })
    })?;
    let function = match algorithm.arcs() {
        [1, 3, 14, 3, 2, 26] => hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY,
        [2, 16, 840, 1, 101, 3, 4, 2, 1] => hmac::HMAC_SHA256,
        [2, 16, 840, 1, 101, 3, 4, 2, 2] => hmac::HMAC_SHA384,
        [2, 16, 840, 1, 101, 3, 4, 2, 3] => hmac::HMAC_SHA512,
        _ => return Err(algorithm.unsupported()),
    };
    let hash = function.digest_algorithm();
    let derivation = Derivation {
        hash,
        password,
        salt: &salt,
        iterations: iterations(count)?,
    };
    let key = hmac::Key::new(function, &derivation.derive(Purpose::Mac, hash.output_len()));
    hmac::verify(&key, content, &tag).map_err(|_| StoreError::WrongPassword)
}

/// The inputs of PKCS#12's key derivation.
struct Derivation<'a> {
    hash: &'static digest::Algorithm,
    password: &'a str,
    salt: &'a [u8],
    iterations: NonZeroU32,
}

#[derive(Clone, Copy)]
enum Purpose {
    Key = 1,
    Iv = 2,
    Mac = 3,
}

impl Derivation<'_> {
    /// RFC 7292, appendix B.2.
    fn derive(&self, purpose: Purpose, length: usize) -> Vec<u8> {
        let block = self.hash.block_len();
        let fill = |bytes: &[u8]| -> Vec<u8> {
            bytes
                .iter()
                .copied()
                .cycle()
                .take(bytes.len().next_multiple_of(block))
                .collect()
        };
        let password = [utf16(self.password), vec![0, 0]].concat();
        let mut input = [fill(&[purpose as u8]), fill(self.salt), fill(&password)].concat();
        let mut output = Vec::new();
        while output.len() < length {
            let mut hash = digest::digest(self.hash, &input);
            for _ in 1..self.iterations.get() {
                hash = digest::digest(self.hash, hash.as_ref());
            }
            output.extend_from_slice(hash.as_ref());
            // Each block of salt and password, read as a big-endian number, grows by the repeated hash plus one.
            let addend = fill(hash.as_ref());
            for chunk in input.chunks_mut(block).skip(1) {
                let mut carry = 1_u8;
                for (byte, added) in chunk.iter_mut().zip(&addend).rev() {
                    [carry, *byte] = (u16::from(*byte) + u16::from(*added) + u16::from(carry)).to_be_bytes();
                }
            }
        }
        output.truncate(length);
        output
    }
}

fn iterations(count: u32) -> Result<NonZeroU32, StoreError> {
    let allowed = NonZeroU32::new(count).filter(|count| count.get() <= ITERATIONS_MAX);
    allowed.ok_or_else(|| StoreError::Unsupported(format!("an iteration count of {count}")))
}

pub(super) fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

pub(super) fn sha1(parts: &[&[u8]]) -> Vec<u8> {
    digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, &parts.concat())
        .as_ref()
        .to_vec()
}
