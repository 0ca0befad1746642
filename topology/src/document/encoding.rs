//! Decodes the bytes of a user-edited file.

use std::borrow::Cow;

use crate::diagnostic::{Diagnostics, Source, Span};

/// Decodes UTF-8, or the UTF-16 that Notepad and PowerShell write, and removes the byte-order mark. `file` is the name in
/// the error, which has the position of the first invalid character.
pub fn decode<'a>(file: &str, bytes: &'a [u8]) -> Result<Cow<'a, str>, Diagnostics> {
    let decoded = match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => {
            return Err(Source::new(file, "").refuse(Span::default(), "the file is UTF-32; save it as UTF-8"));
        }
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        // YAML and JSON start with an ASCII character, which shows the byte order.
        [1..=127, 0, ..] => utf16(bytes, u16::from_le_bytes),
        [0, 1..=127, ..] => utf16(bytes, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => std::str::from_utf8(rest)
            .map(Cow::Borrowed)
            .map_err(|error| String::from_utf8_lossy(&rest[..error.valid_up_to()]).into_owned()),
    };
    decoded.map_err(|valid| {
        let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        let column = valid.chars().rev().take_while(|c| *c != '\n').count() + 1;
        let span = Span { line: count(valid.split('\n').count()), column: count(column), length: 1 };
        let message = "this character is not valid UTF-8 or UTF-16; save the file as UTF-8";
        Source::new(file, &format!("{valid}\u{fffd}")).refuse(span, message)
    })
}

/// The error is the text before the first invalid character.
fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<Cow<'static, str>, String> {
    let (pairs, rest) = bytes.as_chunks();
    let mut text = String::with_capacity(pairs.len());
    for character in char::decode_utf16(pairs.iter().copied().map(unit)) {
        match character {
            Ok(character) => text.push(character),
            Err(_) => return Err(text),
        }
    }
    if rest.is_empty() { Ok(Cow::Owned(text)) } else { Err(text) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "a: 1\r\nby: Zoë 🧭\r\n";

    #[test]
    fn utf8_and_utf16_decode_alike_with_and_without_a_byte_order_mark() {
        for text in [TEXT.to_owned(), format!("\u{feff}{TEXT}")] {
            let utf16 = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect::<Vec<_>>();
            for bytes in [text.clone().into_bytes(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
                assert_eq!(decode("f", &bytes).unwrap(), TEXT);
            }
        }
    }

    #[test]
    fn other_encodings_are_rejected_with_the_position_and_the_fix() {
        let error = |bytes| decode("f", bytes).unwrap_err().first().headline();
        let invalid = "this character is not valid UTF-8 or UTF-16; save the file as UTF-8";
        assert_eq!(error(b"a: 1\r\nby: Zo\xeb\r\n"), format!("f:2:7: {invalid}"));
        assert_eq!(error(b"\xff\xfea\0:"), format!("f:1:2: {invalid}"));
        assert_eq!(error(b"\xff\xfea\0\0\xd8a\0"), format!("f:1:2: {invalid}"));
        assert_eq!(error(b"\xff\xfe\0\0a\0\0\0"), "f: the file is UTF-32; save it as UTF-8");
    }
}
