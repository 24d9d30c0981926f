//! Lets the caller of a run wait between its pieces.

use super::CHUNK_BYTES;

/// Tells the caller of a run how much it has read, so that it can wait.
pub(super) struct Pace<'a> {
    go_on: &'a dyn Fn(u64) -> bool,
    bytes: usize,
}

impl<'a> Pace<'a> {
    pub fn new(go_on: &'a dyn Fn(u64) -> bool) -> Pace<'a> {
        Pace { go_on, bytes: 0 }
    }

    pub fn read(&mut self, bytes: usize) {
        self.bytes += bytes;
        if self.bytes >= CHUNK_BYTES {
            // Whether to stop is asked before the next segment.
            let _ = (self.go_on)(self.bytes as u64);
            self.bytes = 0;
        }
    }
}

impl Drop for Pace<'_> {
    fn drop(&mut self) {
        let _ = (self.go_on)(self.bytes as u64);
    }
}
