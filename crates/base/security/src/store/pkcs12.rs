//! PKCS#12 (RFC 7292): *safes*, which may be encrypted, hold *bags* with one key or certificate each.

use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_cert::Certificate;
use x509_cert::der::Decode;
use yasna::models::ObjectIdentifier;
use yasna::{ASN1Result, BERReader, Tag, parse_ber};

use super::pbe::{self, Algorithm};
use super::{Key, Store, StoreError};

const DATA: &[u64] = &[1, 2, 840, 113_549, 1, 7, 1];
const ENCRYPTED_DATA: &[u64] = &[1, 2, 840, 113_549, 1, 7, 6];
const KEY_BAG: &[u64] = &[1, 2, 840, 113_549, 1, 12, 10, 1, 1];
const ENCRYPTED_KEY_BAG: &[u64] = &[1, 2, 840, 113_549, 1, 12, 10, 1, 2];
const CERTIFICATE_BAG: &[u64] = &[1, 2, 840, 113_549, 1, 12, 10, 1, 3];
/// The attribute of a certificate that belongs to a key.
const LOCAL_KEY_ID: &[u64] = &[1, 2, 840, 113_549, 1, 9, 21];
/// The attribute of a certificate that keytool has imported as trusted.
const JAVA_TRUSTED: &[u64] = &[2, 16, 840, 1, 113_894, 746_875, 1, 1];

/// Files have two or three safes, and each costs a key derivation.
const SAFES_MAX: usize = 16;
const CHAIN_MAX: usize = 16;

/// A value with its type and the types of its attributes. `ContentInfo`, `SafeBag` and `CertBag` all have this shape.
struct Typed {
    kind: ObjectIdentifier,
    value: Vec<u8>,
    attributes: Vec<ObjectIdentifier>,
}

impl Typed {
    fn read(reader: BERReader<'_, '_>) -> ASN1Result<Typed> {
        reader.read_sequence(|fields| {
            let kind = fields.next().read_oid()?;
            let value = fields.next().read_tagged(Tag::context(0), |value| value.read_der())?;
            let attributes = fields
                .read_optional(|set| set.collect_set_of(attribute_kind))?
                .unwrap_or_default();
            Ok(Typed {
                kind,
                value,
                attributes,
            })
        })
    }

    fn list(bytes: &[u8]) -> ASN1Result<Vec<Typed>> {
        parse_ber(bytes, |reader| reader.collect_sequence_of(Typed::read))
    }

    fn octets(&self) -> ASN1Result<Vec<u8>> {
        parse_ber(&self.value, |reader| reader.read_bytes())
    }

    fn has(&self, attribute: &[u64]) -> bool {
        self.attributes
            .iter()
            .any(|kind| kind.components().as_slice() == attribute)
    }
}

fn attribute_kind(reader: BERReader<'_, '_>) -> ASN1Result<ObjectIdentifier> {
    reader.read_sequence(|fields| {
        let (kind, _values) = (fields.next().read_oid()?, fields.next().read_der()?);
        Ok(kind)
    })
}

/// Whether the bytes start with a sequence whose first field is version 3.
pub(super) fn is_pkcs12(bytes: &[u8]) -> bool {
    let [0x30, length, rest @ ..] = bytes else { return false };
    let fields = rest.get(usize::from(length.saturating_sub(0x80))..);
    fields.is_some_and(|fields| fields.starts_with(&[2, 1, 3]))
}

pub(super) fn read(bytes: &[u8], password: &str) -> Result<Store, StoreError> {
    let (content, mac) = parse_ber(bytes, |reader| {
        reader.read_sequence(|fields| {
            let (_version, content) = (fields.next().read_u8()?, Typed::read(fields.next())?);
            Ok((content.octets()?, fields.read_optional(|mac| mac.read_der())?))
        })
    })?;
    if let Some(mac) = mac {
        pbe::verify_mac(&mac, &content, password)?;
    }
    let safes = Typed::list(&content)?;
    if safes.len() > SAFES_MAX {
        return Err(StoreError::Unsupported(format!(
            "a file with more than {SAFES_MAX} safes"
        )));
    }
    let mut bags = Vec::new();
    for safe in &safes {
        bags.extend(open_safe(safe, password)?);
    }
    unpack(bags)
}

fn open_safe(safe: &Typed, password: &str) -> Result<Vec<Typed>, StoreError> {
    match safe.kind.components().as_slice() {
        DATA => Ok(Typed::list(&safe.octets()?)?),
        ENCRYPTED_DATA => {
            let (algorithm, data) = parse_ber(&safe.value, encrypted_data)?;
            Typed::list(&pbe::decrypt(&algorithm, &data, password)?).map_err(|_| StoreError::WrongPassword)
        }
        _ => Err(StoreError::Unsupported(format!("the content type {}", safe.kind))),
    }
}

fn encrypted_data(reader: BERReader<'_, '_>) -> ASN1Result<(Algorithm, Vec<u8>)> {
    reader.read_sequence(|fields| {
        let _version = fields.next().read_u8()?;
        fields.next().read_sequence(|fields| {
            let (_kind, algorithm) = (fields.next().read_oid()?, Algorithm::read(fields.next())?);
            let data = fields
                .next()
                .read_tagged_implicit(Tag::context(0), |data| data.read_bytes())?;
            Ok((algorithm, data))
        })
    })
}

fn unpack(bags: Vec<Typed>) -> Result<Store, StoreError> {
    let (mut store, mut certificates, mut own) = (Store::default(), Vec::new(), None);
    for bag in bags {
        match bag.kind.components().as_slice() {
            KEY_BAG => store.keys.push(Key::Plain(PrivateKeyDer::Pkcs8(bag.value.into()))),
            ENCRYPTED_KEY_BAG => store.keys.push(Key::Encrypted(bag.value)),
            CERTIFICATE_BAG => {
                let certificate = CertificateDer::from(parse_ber(&bag.value, Typed::read)?.octets()?);
                if bag.has(LOCAL_KEY_ID) {
                    own.get_or_insert(certificates.len());
                }
                // Java trusts a key's own certificate, but not its issuers.
                if bag.has(LOCAL_KEY_ID) || bag.has(JAVA_TRUSTED) {
                    store.trusted.push(certificate.clone());
                }
                certificates.push(certificate);
            }
            // Secret keys and revocation lists play no part in a handshake.
            _ => {}
        }
    }
    store.chain = chain(&certificates, own.unwrap_or(0));
    if store.keys.is_empty() {
        // openssl writes truststores without Java's attribute.
        store.trusted = certificates;
    }
    Ok(store)
}

/// The certificate at `own`, followed by its issuers. Bags have no defined order.
fn chain(certificates: &[CertificateDer<'static>], own: usize) -> Vec<CertificateDer<'static>> {
    let parsed: Vec<_> = certificates.iter().map(|der| Certificate::from_der(der).ok()).collect();
    let fields = |at: usize| Some(parsed.get(at)?.as_ref()?.tbs_certificate());
    let issuer = |at: &usize| {
        let issued = fields(*at).filter(|issued| issued.issuer() != issued.subject())?;
        (0..parsed.len()).find(|other| fields(*other).is_some_and(|other| other.subject() == issued.issuer()))
    };
    let positions = std::iter::successors(Some(own), issuer).take(CHAIN_MAX);
    positions.filter_map(|at| certificates.get(at).cloned()).collect()
}
