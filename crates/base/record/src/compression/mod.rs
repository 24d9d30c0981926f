//! Kafka's four compression codecs.
//!
//! Decompression never returns more bytes than the caller allows, whatever size the data claims to have.

mod lz4;
mod snappy;
mod unpack;
mod window;
mod zstd;

pub(crate) use unpack::Unpacked;

use std::io::Write;

use crate::error::{CodecFailure, DecompressError};

/// The compression of a batch's records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Compression {
    #[default]
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

impl Compression {
    pub const ALL: [Compression; 5] = [
        Compression::None,
        Compression::Gzip,
        Compression::Snappy,
        Compression::Lz4,
        Compression::Zstd,
    ];

    /// The codec's number in the attributes of a batch.
    pub fn id(self) -> u8 {
        match self {
            Compression::None => 0,
            Compression::Gzip => 1,
            Compression::Snappy => 2,
            Compression::Lz4 => 3,
            Compression::Zstd => 4,
        }
    }

    pub fn from_id(id: u8) -> Option<Compression> {
        Compression::ALL.into_iter().find(|codec| codec.id() == id)
    }

    /// The codec's name in `compression.type`.
    pub fn name(self) -> &'static str {
        match self {
            Compression::None => "none",
            Compression::Gzip => "gzip",
            Compression::Snappy => "snappy",
            Compression::Lz4 => "lz4",
            Compression::Zstd => "zstd",
        }
    }

    /// Parses a name from `compression.type`. For topics `uncompressed` means no compression.
    pub fn from_name(name: &str) -> Option<Compression> {
        match name {
            "uncompressed" => Some(Compression::None),
            _ => Compression::ALL.into_iter().find(|codec| codec.name() == name),
        }
    }
}

impl std::fmt::Display for Compression {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

/// The compression level: 1 to 9 for gzip, -131072 to 22 for zstd. Ignored for snappy and lz4.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CompressionLevel {
    /// The codec's default: 6 for gzip, 3 for zstd.
    #[default]
    Default,
    /// Values outside the codec's range are clamped.
    Level(i32),
}

impl CompressionLevel {
    fn within(self, default: i32, range: std::ops::RangeInclusive<i32>) -> i32 {
        match self {
            CompressionLevel::Default => default,
            CompressionLevel::Level(level) => level.clamp(*range.start(), *range.end()),
        }
    }
}

/// Compresses a block of records.
///
/// # Errors
/// The compression library failed. No such case is known when it works in memory.
pub fn compress(codec: Compression, level: CompressionLevel, block: &[u8]) -> Result<Vec<u8>, CodecFailure> {
    match codec {
        Compression::None => Ok(block.to_vec()),
        Compression::Gzip => gzip(block, level.within(6, 1..=9)),
        Compression::Snappy => snappy::compress(block),
        Compression::Lz4 => lz4(block),
        Compression::Zstd => zstd(block, level.within(3, -131_072..=22)),
    }
}

/// Decompresses a block of records into at most `size_max` bytes.
///
/// # Errors
/// The data is corrupt, or its decompressed size exceeds the limit. Even then memory use stays close to `size_max`.
pub fn decompress(codec: Compression, data: &[u8], size_max: usize) -> Result<Vec<u8>, DecompressError> {
    match codec {
        Compression::None if data.len() > size_max => Err(DecompressError::TooLarge { codec, size_max }),
        Compression::None => Ok(data.to_vec()),
        _ => Unpacked::open(codec, data, size_max)?.into_vec(),
    }
}

fn failure(error: impl std::fmt::Display) -> CodecFailure {
    CodecFailure(error.to_string())
}

fn gzip(block: &[u8], level: i32) -> Result<Vec<u8>, CodecFailure> {
    let level = flate2::Compression::new(level.unsigned_abs());
    let mut encoder = flate2::write::GzEncoder::new(Vec::with_capacity(block.len() / 2), level);
    encoder.write_all(block).map_err(failure)?;
    encoder.finish().map_err(failure)
}

/// Uses the frame format with independent 64 KiB blocks, the only kind that Java clients can read.
fn lz4(block: &[u8]) -> Result<Vec<u8>, CodecFailure> {
    use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
    let info = FrameInfo::new()
        .block_mode(BlockMode::Independent)
        .block_size(BlockSize::Max64KB);
    let mut encoder = FrameEncoder::with_frame_info(info, Vec::with_capacity(block.len() / 2));
    encoder.write_all(block).map_err(failure)?;
    // Otherwise the header of a single block would get a content size, which Kafka's clients do not write.
    encoder.flush().map_err(failure)?;
    encoder.finish().map_err(failure)
}

fn zstd(block: &[u8], level: i32) -> Result<Vec<u8>, CodecFailure> {
    ::zstd::bulk::compress(block, level).map_err(failure)
}

fn corrupt(codec: Compression, error: impl std::fmt::Display) -> DecompressError {
    DecompressError::Corrupt {
        codec,
        cause: failure(error),
    }
}
