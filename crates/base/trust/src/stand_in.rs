//! Lets the TLS library verify a certificate whose form it refuses: X.509 version 1, or a peer marked as a CA.
//!
//! The library gets a stand-in: the same certificate as version 3, without the mark. It builds the chain and checks
//! validity, purposes and constraints as always. Only where it checks the issuer's signature on the stand-in does it get
//! the bytes that the issuer really signed. A stand-in is never a CA, so it can't vouch for another certificate.

use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm as Algorithm,
};
use x509_cert::der::asn1::{AnyRef, Ia5String, OctetString};
use x509_cert::der::oid::AssociatedOid;
use x509_cert::der::{self, Decode, Encode, Reader, SliceReader};
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{BasicConstraints, SubjectAltName};
use x509_cert::{Certificate, Version};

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
        let mut certificate = Certificate::from_der(real)?;
        let body = &mut certificate.tbs_certificate;
        let names = body.get::<SubjectAltName>()?;
        let mut extensions = body.extensions.take().unwrap_or_default();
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
        body.version = Version::V3;
        body.extensions = (!extensions.is_empty()).then_some(extensions);
        Ok(StandIn {
            replacement: body.to_der()?,
            signed: SliceReader::new(AnyRef::from_der(real)?.value())?.tlv_bytes()?.to_vec(),
            der: certificate.to_der()?.into(),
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
