//! The buffer for decompressed records. Each thread reuses its buffer, which avoids zeroing memory for every batch.

use std::cell::Cell;
use std::ops::Deref;

/// A larger buffer is not kept.
const KEPT_BYTES_MAX: usize = 3 << 20;

thread_local! {
    static KEPT: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// Dereferences to the bytes that were added.
pub(super) struct Window {
    /// The bytes from `end` on are left over from earlier data.
    buffer: Vec<u8>,
    end: usize,
}

impl Window {
    pub fn new() -> Window {
        Window {
            buffer: KEPT.take(),
            end: 0,
        }
    }

    /// How many bytes can be added without an allocation.
    pub fn room(&self) -> usize {
        self.buffer.len() - self.end
    }

    /// Gives `write` room for `size` bytes, and adds as many as it reports to have written.
    pub fn add<E>(&mut self, size: usize, write: impl FnOnce(&mut [u8]) -> Result<usize, E>) -> Result<usize, E> {
        if self.room() < size {
            self.buffer.reserve_exact(size - self.room());
            self.buffer.resize(self.end + size, 0);
        }
        let count = write(&mut self.buffer[self.end..][..size])?;
        self.end += count;
        Ok(count)
    }

    pub fn truncate(&mut self, length: usize) {
        self.end = self.end.min(length);
    }

    pub fn remove_first(&mut self, count: usize) {
        self.buffer.copy_within(count..self.end, 0);
        self.end -= count;
    }
}

impl Deref for Window {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.buffer[..self.end]
    }
}

impl Drop for Window {
    fn drop(&mut self) {
        if self.buffer.capacity() <= KEPT_BYTES_MAX {
            let _ = KEPT.try_with(|kept| kept.set(std::mem::take(&mut self.buffer)));
        }
    }
}
