//! The same text gives the same result however it was saved, and wherever a stream is cut into chunks.

use super::*;

fn utf16(text: &str, order: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(order).collect()
}

/// The text in every supported encoding, with every line ending.
fn saved_forms(text: &str) -> Vec<Vec<u8>> {
    let mut forms = Vec::new();
    for ending in ["\n", "\r\n", "\r"] {
        let plain = text.replace('\n', ending);
        let marked = format!("\u{feff}{plain}");
        forms.extend([utf16(&marked, u16::to_le_bytes), utf16(&marked, u16::to_be_bytes)]);
        forms.extend([plain.into_bytes(), marked.into_bytes()]);
    }
    forms
}

/// Checks the lines and the final error for every chunk size.
fn assert_lines(new: fn(usize) -> Lines, input: &[u8], expected: &[&[u8]], error: Option<Error>) {
    for size in 1..=input.len().max(1) {
        let (mut lines, mut chunks, mut found) = (new(16), input.chunks(size), Vec::new());
        let outcome = loop {
            let is_finished = lines.is_finished();
            match lines.next_line() {
                Ok(Some(line)) => {
                    found.push(line.bytes.to_vec());
                    assert_eq!(line.number, found.len() as u64);
                }
                Ok(None) if is_finished => break None,
                Ok(None) => match chunks.next() {
                    Some(chunk) => lines.push(chunk),
                    None => lines.finish(),
                },
                Err(error) => break Some(error),
            }
        };
        assert_eq!(found, expected, "{input:?} in chunks of {size}");
        assert_eq!(outcome, error, "{input:?} in chunks of {size}");
    }
}

#[test]
fn every_saved_form_gives_the_same_text() {
    // In UTF-16, U+0D0A consists of the bytes of CR and LF, and the clef is a surrogate pair.
    for text in ["", "a", "\n", "a\n\n", "Zürich\n\n \u{d0a}𝄞\nlast"] {
        let expected: Vec<_> = text.lines().map(str::as_bytes).collect();
        for form in saved_forms(text) {
            assert_eq!(decode(&form, Encodings::Unicode).unwrap(), text);
            assert_eq!(first_line(&mut &form[..]).unwrap(), text.lines().next().unwrap_or(""));
            assert_lines(Lines::text, &form, &expected, None);
        }
    }
}

#[test]
fn concatenated_files_lose_all_their_marks() {
    for form in saved_forms("a\n") {
        assert_eq!(decode(&form.repeat(2), Encodings::Unicode).unwrap(), "a\na\n");
        assert_lines(Lines::text, &form.repeat(2), &[b"a", b"a"], None);
    }
}

#[test]
fn binary_lines_are_kept() {
    assert_lines(Lines::text, b"\0plain\n\xfc\n", &[b"\0plain", b"\xfc"], None);
    let lines: [&[u8]; 3] = [b"\xff\xfea\r", b"", b"\xef\xbb\xbf\rb"];
    assert_lines(Lines::raw, &lines.join(&b'\n'), &lines, None);
}

#[test]
fn a_line_is_returned_without_waiting_for_more_input() {
    for input in [b"a\n", b"a\r"] {
        let mut lines = Lines::text(16);
        lines.push(input);
        assert_eq!(lines.next_line(), Ok(Some(Line { number: 1, bytes: b"a" })));
    }
    let mut input = &b"a\nb\n"[..];
    assert_eq!(first_line(&mut input).unwrap(), "a");
    assert_eq!(input, b"b\n");
}

#[test]
fn a_bad_encoding_is_reported_after_the_lines_before_it() {
    for (input, line, problem) in [
        (&b"\xff\xfea\0\n\0b"[..], 2, Problem::InvalidUtf16),
        (b"\xff\xfea\0\n\0\0\xd8", 2, Problem::InvalidUtf16),
        (b"\xff\xfea\0\n\0\0\xdc\n\0", 2, Problem::InvalidUtf16),
        (b"a\0b\0\n\0", 1, Problem::UnmarkedUtf16),
        (b"\0a\0b\0\n", 1, Problem::UnmarkedUtf16),
        (b"\xff\xfe\0\0a\0\0\0", 1, Problem::Utf32),
    ] {
        let error = Error { line, problem };
        assert_eq!(decode(input, Encodings::UnicodeOrLatin1), Err(error));
        assert_lines(Lines::text, input, &vec![&b"a"[..]; line as usize - 1], Some(error));
    }
}

#[test]
fn a_format_allows_only_its_own_encodings() {
    let mixed = b"\xc3\xbc\r\n\xfc";
    assert_eq!(decode(mixed, Encodings::UnicodeOrLatin1).unwrap(), "ü\nü");
    for (input, encodings, line, problem) in [
        (&mixed[..], Encodings::Unicode, 2, Problem::InvalidUtf8),
        (b"\xff\xfea\0", Encodings::Utf8, 1, Problem::Utf16),
        (b"a=1\nb\0=\0", Encodings::UnicodeOrLatin1, 2, Problem::Nul),
    ] {
        assert_eq!(decode(input, encodings), Err(Error { line, problem }));
    }
}

#[test]
fn lines_and_files_have_limits() {
    let problem = Problem::TooLong { bytes_max: 16 };
    let input = format!("{0}\n{0}a\n", "a".repeat(16));
    for new in [Lines::text, Lines::raw] {
        assert_lines(new, input.as_bytes(), &[&[b'a'; 16]], Some(Error { line: 2, problem }));
    }
    let error = first_line(&mut std::io::repeat(b'a')).unwrap_err();
    assert_eq!(error.to_string(), "line 1 is longer than 1048576 bytes");
    let error = read("/dev/zero".as_ref(), Encodings::Unicode).unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::FileTooLarge);
}

#[test]
fn a_line_is_split_at_its_first_separator() {
    let line = Line {
        number: 1,
        bytes: b"a::b::c",
    };
    assert_eq!(line.split_once("::"), Some((&b"a"[..], &b"b::c"[..])));
    assert_eq!((line.split_once(";"), line.split_once("")), (None, None));
}
