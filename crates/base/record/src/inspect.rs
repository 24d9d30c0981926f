//! Borrowed views of a batch's records, for checks that read keys, values and headers without keeping them.

use bytes::Bytes;

use crate::batch::Batch;
use crate::check::{CheckRules, Checked};
use crate::error::BatchError;
use crate::record::{RawRecord, header};
use crate::varint::Cursor;

/// The decompressed records of a well-formed batch.
#[derive(Clone, Debug)]
pub struct RecordBlock(Bytes);

/// One record of a [`RecordBlock`].
#[derive(Clone, Copy, Debug)]
pub struct RecordView<'a> {
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    headers: &'a [u8],
    headers_count: usize,
}

impl Batch {
    /// Like [`Batch::check`], but keeps the records, so that further checks need not decompress them again.
    ///
    /// # Errors
    /// The batch breaks the rules, or decompresses to more than `size_max` bytes.
    pub fn check_and_keep(&self, rules: &CheckRules, size_max: usize) -> Result<(Checked, RecordBlock), BatchError> {
        self.check_header(rules)?;
        let block = self.block(size_max)?;
        let checked = self.check_records(&mut Cursor::new(&block, 0), rules)?;
        Ok((checked, RecordBlock(block)))
    }
}

impl RecordBlock {
    pub fn records(&self) -> impl Iterator<Item = RecordView<'_>> {
        let (block, mut at) = (&self.0[..], 0);
        std::iter::from_fn(move || {
            // The block was checked, so parsing fails only at its end.
            let raw = RawRecord::parse(block, at).ok()?;
            at = raw.end;
            Some(RecordView {
                key: raw.key.map(|range| &block[range]),
                value: raw.value.map(|range| &block[range]),
                headers: &block[raw.headers],
                headers_count: raw.headers_count,
            })
        })
    }
}

impl<'a> RecordView<'a> {
    /// The names and values of the headers, in order.
    #[inline]
    pub fn headers(&self) -> impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + use<'a> {
        let bytes = self.headers;
        let mut cursor = Cursor::new(bytes, 0);
        (0..self.headers_count).map_while(move |_| {
            let (name, value) = header(&mut cursor).ok()?;
            Some((&bytes[name], value.map(|range| &bytes[range])))
        })
    }
}
