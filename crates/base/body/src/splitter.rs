//! Finds the end of a JSON object that arrives in chunks, reading each byte once.

use klamm_serdes::json_text::Scanner;

use crate::Error;

#[derive(Default)]
pub struct Splitter {
    scanner: Scanner,
    depth: usize,
}

impl Splitter {
    /// Returns how many bytes of the chunk complete the object, or `None` if the object continues. The first chunk must start
    /// with the object.
    pub fn feed(&mut self, chunk: &[u8]) -> Result<Option<usize>, Error> {
        if self.depth == 0 && !chunk.starts_with(b"{") {
            return Err(Error::NotAnObject);
        }
        for (at, &byte) in chunk.iter().enumerate() {
            match (self.scanner.is_outside(byte), byte) {
                (true, b'{') => self.depth += 1,
                (true, b'}') if self.depth == 1 => return Ok(Some(at + 1)),
                (true, b'}') => self.depth -= 1,
                _ => {}
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_ends_at_the_same_byte_wherever_it_is_cut() {
        let object = br#"{"a":"}\"}\\","b":[{}]}"#;
        let text = [&object[..], b"{}"].concat();
        for cut in 1..object.len() {
            let mut splitter = Splitter::default();
            assert_eq!(splitter.feed(&text[..cut]), Ok(None));
            assert_eq!(splitter.feed(&text[cut..]), Ok(Some(object.len() - cut)));
        }
        assert!(Splitter::default().feed(b"[{}]").is_err());
    }
}
