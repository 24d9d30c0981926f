//! Lets the TLS library verify a certificate whose form it refuses: X.509 version 1, or a peer marked as a CA.
//!
//! The library gets a stand-in: the same certificate as version 3, without the mark. It builds the chain and checks
//! validity, purposes and constraints as always. Only where it checks the issuer's signature on the stand-in does it get
//! the bytes that the issuer really signed. A stand-in is never a CA, so it can't vouch for another certificate.

use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm as Algorithm,
};
use x509_cert::Version;
use x509_cert::der::asn1::{AnyRef, OctetString};
use x509_cert::der::oid::AssociatedOid;
use x509_cert::der::{self, Decode, Encode, TagNumber, Tagged};
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::{BasicConstraints, SubjectAltName};

use crate::fields::{DNS_NAME_TAG, Fields, elements, first};

#[derive(Debug)]
pub(crate) struct StandIn {
    pub der: CertificateDer<'static>,
    /// The signed part of the stand-in.
    replacement: Vec<u8>,
    /// The signed part of the real certificate.
    signed: Vec<u8>,
}

impl StandIn {
    /// `host` joins the alternative names, so that the name constraints of the CAs apply to it.
    pub fn new(real: &[u8], host: Option<&str>) -> der::Result<StandIn> {
        let fields = Fields::new(real)?;
        let names = host.map(|host| names_with(&fields, host)).transpose()?;
        let is_dropped =
            |id| id == BasicConstraints::OID.as_bytes() || names.is_some() && id == SubjectAltName::OID.as_bytes();
        let kept = fields.extensions.iter().filter(|extension| !is_dropped(extension.id));
        let mut extensions: Vec<_> = kept.map(|extension| extension.encoded).collect();
        extensions.extend(names.as_deref().map(AnyRef::from_der).transpose()?);

        let whole = AnyRef::from_der(real)?;
        let signed = first(whole)?;
        let replacement = as_version_3(signed, extensions)?;
        let mut certificate = elements(whole)?;
        certificate[0] = AnyRef::from_der(&replacement)?;
        Ok(StandIn {
            der: certificate.to_der()?.into(),
            signed: signed.to_der()?,
            replacement,
        })
    }

    /// Wraps an algorithm, so that it checks a signature on the stand-in against the real certificate.
    pub fn restoring<'a>(&'a self, algorithm: &'a dyn Algorithm) -> impl Algorithm + 'a {
        Restoring {
            stand_in: self,
            algorithm,
        }
    }
}

/// An extension with the certificate's alternative names and `host`.
fn names_with(certificate: &Fields<'_>, host: &str) -> der::Result<Vec<u8>> {
    let mut names = certificate.list(SubjectAltName::OID)?;
    names.push(AnyRef::new(
        TagNumber(DNS_NAME_TAG).context_specific(false),
        host.as_bytes(),
    )?);
    let extension = Extension {
        extn_id: SubjectAltName::OID,
        critical: false,
        extn_value: OctetString::new(names.to_der()?)?,
    };
    extension.to_der()
}

/// The signed part of a certificate, with version 3 and other extensions.
fn as_version_3(signed: AnyRef<'_>, extensions: Vec<AnyRef<'_>>) -> der::Result<Vec<u8>> {
    let [version_tag, extensions_tag] = [0, 3].map(|number| TagNumber(number).context_specific(true));
    let (version, encoded) = (Version::V3.to_der()?, extensions.to_der()?);
    let mut fields = elements(signed)?;
    // A misplaced or repeated field stays, so that the library refuses the stand-in.
    if fields.first().is_some_and(|field| field.tag() == version_tag) {
        fields.remove(0);
    }
    fields.pop_if(|field| field.tag() == extensions_tag);
    fields.insert(0, AnyRef::new(version_tag, &version)?);
    if !extensions.is_empty() {
        fields.push(AnyRef::new(extensions_tag, &encoded)?);
    }
    fields.to_der()
}

#[derive(Debug)]
struct Restoring<'a> {
    stand_in: &'a StandIn,
    algorithm: &'a dyn Algorithm,
}

impl Algorithm for Restoring<'_> {
    fn verify_signature(&self, public_key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let message = if message == self.stand_in.replacement {
            &self.stand_in.signed
        } else {
            message
        };
        self.algorithm.verify_signature(public_key, message, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}
