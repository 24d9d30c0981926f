//! Reads zstd frames with a context that the thread keeps, because a new one costs more than decompressing a batch:
//! musl's allocator maps and unmaps its memory every time.

use std::cell::Cell;
use std::io::{self, Read};

use zstd::stream::raw::{InBuffer, Operation, OutBuffer, WriteBuf};
use zstd::zstd_safe::{self, DCtx, ResetDirective};

/// A larger context is not kept. The window of the default level, 2 MiB, fits.
const KEPT_BYTES_MAX: usize = 3 << 20;
const SINGLE_PASS_BYTES_MAX: usize = 1 << 20;

thread_local! {
    static KEPT: Cell<Option<DCtx<'static>>> = const { Cell::new(None) };
}

/// The context reserves memory for a frame's window, at most 128 MiB, but touches only as much as it decompresses.
pub(super) fn open(data: &[u8]) -> impl Read + '_ {
    zstd::stream::zio::Reader::new(data, Context(KEPT.take()))
}

/// The first frame's decompressed size, if the frame declares a moderate one. Given that much room, zstd writes its output
/// directly, instead of copying it from its own window.
pub(super) fn single_pass_size(data: &[u8]) -> Option<usize> {
    let size = zstd_safe::get_frame_content_size(data).ok()??;
    usize::try_from(size).ok().filter(|&size| size <= SINGLE_PASS_BYTES_MAX)
}

struct Context(Option<DCtx<'static>>);

impl Operation for Context {
    fn run<C: WriteBuf + ?Sized>(&mut self, input: &mut InBuffer, output: &mut OutBuffer<C>) -> io::Result<usize> {
        let hint = self.0.get_or_insert_with(DCtx::create).decompress_stream(output, input);
        hint.map_err(|code| io::Error::other(zstd_safe::get_error_name(code)))
    }

    fn finish<C: WriteBuf + ?Sized>(&mut self, _: &mut OutBuffer<C>, is_frame_complete: bool) -> io::Result<usize> {
        if is_frame_complete {
            Ok(0)
        } else {
            Err(io::Error::new(io::ErrorKind::UnexpectedEof, "incomplete frame"))
        }
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        if let Some(mut context) = self.0.take()
            && context.sizeof() <= KEPT_BYTES_MAX
            && context.reset(ResetDirective::SessionOnly).is_ok()
        {
            let _ = KEPT.try_with(|kept| kept.set(Some(context)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(data: &[u8]) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        open(data).read_to_end(&mut bytes).ok().map(|_| bytes)
    }

    #[test]
    fn a_kept_context_carries_nothing_over_to_the_next_batch() {
        let content: Vec<u8> = (0..50_000_u32)
            .flat_map(|number| (number % 999).to_be_bytes())
            .collect();
        let with_size = zstd::bulk::compress(&content, 3).unwrap();
        let without_size = zstd::stream::encode_all(&content[..], 3).unwrap();
        for frame in [with_size, without_size] {
            open(&frame).read_exact(&mut [0; 10]).unwrap();
            assert_eq!(read(&frame).as_ref(), Some(&content), "after an abandoned frame");
            for malformed in [&frame[..frame.len() - 1], &frame[1..], &[]] {
                assert_eq!(read(malformed), None);
                assert_eq!(read(&frame.repeat(2)), Some(content.repeat(2)));
            }
        }
        assert!(KEPT.take().is_some());
    }

    #[test]
    fn a_context_with_a_large_window_is_freed() {
        let frame = zstd::bulk::compress(&vec![0; 2 * KEPT_BYTES_MAX], 17).unwrap();
        open(&frame).read_exact(&mut [0; 10]).unwrap();
        assert!(KEPT.take().is_none());
    }
}
