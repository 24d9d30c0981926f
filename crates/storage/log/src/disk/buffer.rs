//! Memory at an address that a device can read from directly.

use memmap2::MmapMut;

use super::BLOCK;

/// Larger buffers ask for huge pages: a virtual disk writes contiguous memory about twice as fast as scattered pages.
pub(crate) const SMALL_BYTES_MAX: usize = 256 << 10;
pub(super) const HUGE_PAGE_BYTES: usize = 2 << 20;

#[derive(Debug, Default)]
pub(crate) enum Buffer {
    #[default]
    Empty,
    Heap {
        bytes: Vec<u8>,
        begin: usize,
    },
    Mapped(MmapMut),
}

impl Buffer {
    fn new(size: usize) -> Buffer {
        if size > SMALL_BYTES_MAX
            && let Ok(mapped) = MmapMut::map_anon(size.next_multiple_of(HUGE_PAGE_BYTES))
        {
            klamm_os::machine::prefer_huge_pages(&mapped);
            return Buffer::Mapped(mapped);
        }
        let bytes = vec![0; size.next_power_of_two() + BLOCK];
        let begin = bytes.as_ptr().align_offset(BLOCK);
        Buffer::Heap { bytes, begin }
    }

    /// The first `size` bytes, with any content.
    pub fn take(&mut self, size: usize) -> &mut [u8] {
        if self.bytes().len() < size {
            *self = Buffer::new(size);
        }
        match self {
            Buffer::Empty => &mut [],
            Buffer::Heap { bytes, begin } => &mut bytes[*begin..][..size],
            Buffer::Mapped(mapped) => &mut mapped[..size],
        }
    }

    pub fn bytes(&self) -> &[u8] {
        match self {
            Buffer::Empty => &[],
            Buffer::Heap { bytes, begin } => &bytes[*begin..],
            Buffer::Mapped(mapped) => mapped,
        }
    }

    pub fn is_small(&self) -> bool {
        self.bytes().len() <= SMALL_BYTES_MAX + BLOCK
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffers_of_every_size_are_aligned() {
        let mut buffer = Buffer::default();
        for size in [BLOCK, SMALL_BYTES_MAX, 2 * SMALL_BYTES_MAX, 5 << 20] {
            buffer.take(size).fill(7);
            assert_eq!(
                (buffer.bytes().as_ptr().addr() % BLOCK, buffer.bytes()[size - 1]),
                (0, 7)
            );
            assert_eq!(buffer.is_small(), size <= SMALL_BYTES_MAX);
        }
    }
}
