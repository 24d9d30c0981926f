//! The protocol's `float64`.

use crate::error::DecodeError;
use crate::reader::Reader;
use crate::writer::Writer;

/// An IEEE 754 double. Values are compared bit by bit, so that messages can implement `Eq`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Float64(pub f64);

impl Float64 {
    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Float64, DecodeError> {
        Ok(Float64(f64::from_bits(reader.i64()? as u64)))
    }

    pub(crate) fn write(self, writer: &mut Writer) {
        writer.i64(self.0.to_bits() as i64);
    }
}

impl PartialEq for Float64 {
    fn eq(&self, other: &Float64) -> bool {
        self.0.to_bits() == other.0.to_bits()
    }
}

impl Eq for Float64 {}
