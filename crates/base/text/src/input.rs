//! Feeds the decoders from files and pipes, with blocking reads and size limits.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use crate::{Encodings, Lines, decode};

const FILE_BYTES_MAX: u64 = 64 << 20;
const FIRST_LINE_BYTES_MAX: usize = 1 << 20;

/// Reads a whole file and [`decode`]s it.
///
/// # Errors
/// The file can't be read, is larger than 64 MiB, or is not text in one of the allowed encodings.
pub fn read(path: &Path, encodings: Encodings) -> io::Result<String> {
    let mut bytes = Vec::new();
    if File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > FILE_BYTES_MAX {
        let message = format!("the file is larger than {FILE_BYTES_MAX} bytes");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
    }
    Ok(decode(&bytes, encodings)?)
}

/// Reads the first line without waiting for the end of the input. Empty input gives an empty line.
///
/// # Errors
/// The input can't be read, or the line is longer than 1 MiB or is not Unicode text.
pub fn first_line(input: &mut dyn Read) -> io::Result<String> {
    let mut lines = Lines::text(FIRST_LINE_BYTES_MAX);
    // Reading single bytes leaves the following lines in the input.
    let mut byte = [0];
    while !lines.is_finished() {
        match input.read_exact(&mut byte) {
            Ok(()) => lines.push(&byte),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => lines.finish(),
            Err(error) => return Err(error),
        }
        if let Some(line) = lines.next_line()? {
            return Ok(decode(line.bytes, Encodings::Utf8)?);
        }
    }
    Ok(String::new())
}
