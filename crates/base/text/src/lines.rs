//! Splits a stream of any length into numbered lines. The caller does the I/O.

use crate::document::without_mark;
use crate::transcoder::Transcoder;
use crate::{Error, Problem};

/// A line splitter. If the caller takes all lines after each [`Lines::push`], it buffers at most one line and one chunk.
pub struct Lines {
    /// `None` in raw mode.
    transcoder: Option<Transcoder>,
    bytes_max: usize,
    buffer: Vec<u8>,
    /// Where the next line starts in the buffer.
    start: usize,
    /// How many bytes after `start` are known to contain no line ending.
    searched: usize,
    /// The previous line ended with `\r`, so a `\n` that follows belongs to that line.
    is_after_return: bool,
    is_finished: bool,
    lines_returned: u64,
    /// A decoding error, which is reported after the complete lines in the buffer.
    problem: Option<Problem>,
}

/// A line without its line ending.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Line<'a> {
    /// The first line is line 1.
    pub number: u64,
    pub bytes: &'a [u8],
}

impl Lines {
    /// Splits at `\n`, `\r\n` and `\r`, converts UTF-16 to UTF-8, and removes byte order marks from the start of lines.
    /// Other bytes stay as they are, even if they are not UTF-8. `bytes_max` limits the length of a line.
    pub fn text(bytes_max: usize) -> Lines {
        Lines {
            transcoder: Some(Transcoder::default()),
            ..Lines::raw(bytes_max)
        }
    }

    /// Splits at `\n` and keeps every other byte.
    pub fn raw(bytes_max: usize) -> Lines {
        Lines {
            transcoder: None,
            bytes_max,
            buffer: Vec::new(),
            start: 0,
            searched: 0,
            is_after_return: false,
            is_finished: false,
            lines_returned: 0,
            problem: None,
        }
    }

    /// Adds the next chunk of input, which may end anywhere, even inside a character.
    pub fn push(&mut self, chunk: &[u8]) {
        self.buffer.drain(..self.start);
        self.start = 0;
        match &mut self.transcoder {
            Some(_) if self.problem.is_some() => {}
            Some(transcoder) => self.problem = transcoder.push(chunk, &mut self.buffer).err(),
            None => self.buffer.extend_from_slice(chunk),
        }
    }

    /// Marks the end of the input, which completes a last line that has no line ending.
    pub fn finish(&mut self) {
        self.is_finished = true;
        if let (Some(transcoder), None) = (&mut self.transcoder, self.problem) {
            self.problem = transcoder.finish(&mut self.buffer).err();
        }
    }

    pub fn is_finished(&self) -> bool {
        self.is_finished
    }

    /// Returns the next line, or `None` if the input so far has no further complete line.
    ///
    /// # Errors
    /// The line is too long or can't be decoded. The caller must stop reading.
    pub fn next_line(&mut self) -> Result<Option<Line<'_>>, Error> {
        if self.is_after_return && self.start < self.buffer.len() {
            self.is_after_return = false;
            self.start += usize::from(self.buffer[self.start] == b'\n');
        }
        let rest = &self.buffer[self.start..];
        let found = match self.transcoder {
            Some(_) => memchr::memchr2(b'\n', b'\r', &rest[self.searched..]),
            None => memchr::memchr(b'\n', &rest[self.searched..]),
        };
        let length = found.map_or(rest.len(), |at| self.searched + at);
        let number = self.lines_returned + 1;
        let failed = |problem| Err(Error { line: number, problem });
        if length > self.bytes_max {
            return failed(Problem::TooLong {
                bytes_max: self.bytes_max,
            });
        }
        let bytes = match self.transcoder {
            Some(_) => without_mark(&rest[..length]),
            None => &rest[..length],
        };
        let ending = rest.get(length);
        if ending.is_none() {
            self.searched = length;
            if let Some(problem) = self.problem {
                return failed(problem);
            }
            if !self.is_finished || bytes.is_empty() {
                return Ok(None);
            }
        }
        self.is_after_return = ending == Some(&b'\r');
        self.start += length + usize::from(ending.is_some());
        self.searched = 0;
        self.lines_returned = number;
        Ok(Some(Line { number, bytes }))
    }
}

impl<'a> Line<'a> {
    /// Whether the line is empty or contains only white space.
    pub fn is_blank(&self) -> bool {
        self.bytes.iter().all(u8::is_ascii_whitespace)
    }

    /// The parts before and after the first separator. An empty separator never matches.
    pub fn split_once(&self, separator: &str) -> Option<(&'a [u8], &'a [u8])> {
        let at = memchr::memmem::find(self.bytes, separator.as_bytes()).filter(|_| !separator.is_empty())?;
        Some((&self.bytes[..at], &self.bytes[at + separator.len()..]))
    }
}
