//! Java stores an EC private key without its public key, which ring requires. The certificate supplies the public key,
//! and ring then checks that the two belong together.

use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_cert::Certificate;
use x509_cert::der::Decode;
use yasna::Tag;

/// Returns `key` with the certificate's public key, or `None` if `key` is not a bare EC key in PKCS#8.
pub(super) fn with_public_key(key: &PrivateKeyDer<'_>, own: &CertificateDer<'_>) -> Option<PrivateKeyDer<'static>> {
    let (version, algorithm, inner) = yasna::parse_der(key.secret_der(), |reader| {
        reader.read_sequence(|info| {
            Ok((
                info.next().read_u8()?,
                info.next().read_der()?,
                info.next().read_bytes()?,
            ))
        })
    })
    .ok()?;
    // An ECPrivateKey (RFC 5915) without its optional fields. Keys of other types do not parse.
    let (inner_version, scalar) = yasna::parse_der(&inner, |reader| {
        reader.read_sequence(|key| Ok((key.next().read_u8()?, key.next().read_bytes()?)))
    })
    .ok()?;
    let own = Certificate::from_der(own).ok()?;
    let public = own.tbs_certificate().subject_public_key_info();
    let point = public.subject_public_key.raw_bytes();
    let inner = yasna::construct_der(|writer| {
        writer.write_sequence(|key| {
            key.next().write_u8(inner_version);
            key.next().write_bytes(&scalar);
            key.next()
                .write_tagged(Tag::context(1), |bits| bits.write_bitvec_bytes(point, point.len() * 8));
        });
    });
    let info = yasna::construct_der(|writer| {
        writer.write_sequence(|info| {
            info.next().write_u8(version);
            info.next().write_der(&algorithm);
            info.next().write_bytes(&inner);
        });
    });
    Some(PrivateKeyDer::Pkcs8(info.into()))
}
