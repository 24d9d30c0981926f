//! Lets the TLS library verify a certificate whose form it refuses: X.509 version 1, or a peer marked as a CA.
//!
//! The library gets a stand-in: the same certificate as version 3, without the mark. It builds the chain and checks
//! validity, purposes and constraints as always. Only where it checks the issuer's signature on the stand-in does it get
//! the bytes that the issuer really signed. A stand-in is never a CA, so it can't vouch for another certificate.

use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm as Algorithm,
};
use x509_cert::Version;
use x509_cert::der::asn1::{AnyRef, Ia5String, OctetString};
use x509_cert::der::oid::AssociatedOid;
use x509_cert::der::{self, Decode, Encode, TagNumber, Tagged};
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{BasicConstraints, SubjectAltName};
use x509_cert::ext::{Extension, Extensions};

use crate::fields::{elements, first};
use crate::leaf::Parsed;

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
        let Parsed(body) = Parsed::new(real)?;
        let names = body.get_extension::<SubjectAltName>()?;
        let mut extensions = body.extensions().cloned().unwrap_or_default();
        extensions.retain(|extension| extension.extn_id != BasicConstraints::OID);
        if let Some(host) = host {
            let mut names = names.map(|(_, names)| names).unwrap_or_default();
            names.0.push(GeneralName::DnsName(Ia5String::new(host)?));
            extensions.retain(|extension| extension.extn_id != SubjectAltName::OID);
            extensions.push(Extension {
                extn_id: SubjectAltName::OID,
                critical: false,
                extn_value: OctetString::new(names.to_der()?)?,
            });
        }
        let whole = AnyRef::from_der(real)?;
        let signed = first(whole)?;
        let replacement = as_version_3(signed, &extensions)?;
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

/// The signed part of a certificate, with version 3 and other extensions.
fn as_version_3(signed: AnyRef<'_>, extensions: &Extensions) -> der::Result<Vec<u8>> {
    let [version_tag, extensions_tag] = [0, 3].map(|number| TagNumber(number).context_specific(true));
    let (version, encoded) = (Version::V3.to_der()?, extensions.to_der()?);
    let mut fields = elements(signed)?;
    fields.retain(|field| ![version_tag, extensions_tag].contains(&field.tag()));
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
