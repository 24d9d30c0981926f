//! Splits a certificate into the fields that the chain checks need.
//!
//! A full parser refuses flaws that Java and the TLS library tolerate, such as long serial numbers or huge OIDs. Every
//! certificate of every chain passes through here, so a field is decoded only when a check asks for it.

use x509_cert::der::asn1::{AnyRef, BitStringRef};
use x509_cert::der::oid::ObjectIdentifier;
use x509_cert::der::oid::db::rfc5280::{ID_CE_BASIC_CONSTRAINTS, ID_CE_KEY_USAGE};
use x509_cert::der::{self, Decode, Reader, SliceReader, Tag, Tagged};

/// The bit `keyCertSign` of the key usage.
const SIGNS_CERTIFICATES: usize = 5;
/// The tag of a DNS name among the alternative names.
pub(crate) const DNS_NAME_TAG: u32 = 2;

pub(crate) struct Fields<'a> {
    pub der: &'a [u8],
    /// X.509 version 1.
    pub is_old: bool,
    pub serial: &'a [u8],
    pub issuer: &'a [u8],
    pub validity: AnyRef<'a>,
    pub subject: &'a [u8],
    pub extensions: Vec<Extension<'a>>,
}

pub(crate) struct Extension<'a> {
    pub encoded: AnyRef<'a>,
    pub id: &'a [u8],
    pub is_critical: bool,
    value: &'a [u8],
}

impl<'a> Fields<'a> {
    pub fn new(der: &'a [u8]) -> der::Result<Fields<'a>> {
        let body = elements(first(AnyRef::from_der(der)?)?)?;
        let is_old = tagged(&body, 0).is_none();
        let [serial, _, issuer, validity, subject, ..] = body[usize::from(!is_old)..] else {
            return Err(Tag::Sequence.length_error().into());
        };
        let extensions = match tagged(&body, 3) {
            Some(wrapper) => elements(first(wrapper)?)?,
            None => Vec::new(),
        };
        Ok(Fields {
            der,
            is_old,
            serial: serial.value(),
            issuer: issuer.value(),
            validity,
            subject: subject.value(),
            extensions: extensions.into_iter().map(Extension::new).collect::<Result<_, _>>()?,
        })
    }

    pub fn is_self_issued(&self) -> bool {
        self.subject == self.issuer
    }

    /// Version 1 has no way to mark a CA, so only a root counts as one.
    pub fn is_old_root(&self) -> bool {
        self.is_old && self.is_self_issued()
    }

    pub fn is_marked_as_ca(&self) -> bool {
        let constraints = self.list(ID_CE_BASIC_CONSTRAINTS).unwrap_or_default();
        constraints.first().is_some_and(|mark| mark.decode_as() == Ok(true))
    }

    pub fn may_sign_certificates(&self) -> bool {
        self.allows(ID_CE_KEY_USAGE, SIGNS_CERTIFICATES)
    }

    /// Whether an extension of flags is absent or has this bit set. A malformed extension allows nothing.
    pub fn allows(&self, id: ObjectIdentifier, bit: usize) -> bool {
        self.extension(id).is_none_or(|flags| {
            BitStringRef::from_der(flags.value).is_ok_and(|flags| flags.bits().nth(bit) == Some(true))
        })
    }

    pub fn extension(&self, id: ObjectIdentifier) -> Option<&Extension<'a>> {
        self.extensions.iter().find(|extension| extension.id == id.as_bytes())
    }

    pub fn get<T: Decode<'a, Error = der::Error>>(&self, id: ObjectIdentifier) -> der::Result<Option<T>> {
        self.extension(id).map(|found| T::from_der(found.value)).transpose()
    }

    /// The elements of an extension that is a sequence; none if the extension is absent.
    pub fn list(&self, id: ObjectIdentifier) -> der::Result<Vec<AnyRef<'a>>> {
        self.get(id)?.map_or(Ok(Vec::new()), elements)
    }
}

impl<'a> Extension<'a> {
    fn new(encoded: AnyRef<'a>) -> der::Result<Extension<'a>> {
        let (id, is_critical, value) = match elements(encoded)?[..] {
            [id, value] => (id, false, value),
            [id, critical, value] => (id, critical.value() != [0], value),
            _ => return Err(Tag::Sequence.length_error().into()),
        };
        Ok(Extension {
            encoded,
            id: id.value(),
            is_critical,
            value: value.value(),
        })
    }
}

pub(crate) fn elements(sequence: AnyRef<'_>) -> der::Result<Vec<AnyRef<'_>>> {
    let mut reader = SliceReader::new(sequence.value())?;
    let mut elements = Vec::new();
    while !reader.is_finished() {
        elements.push(reader.decode()?);
    }
    Ok(elements)
}

pub(crate) fn first(sequence: AnyRef<'_>) -> der::Result<AnyRef<'_>> {
    SliceReader::new(sequence.value())?.decode()
}

/// The element with the context-specific tag `[number]`.
pub(crate) fn tagged<'a>(elements: &[AnyRef<'a>], number: u32) -> Option<AnyRef<'a>> {
    let has_number = |tag: Tag| tag.is_context_specific() && tag.number().value() == number;
    elements.iter().copied().find(|element| has_number(element.tag()))
}
