//! Decodes text in UTF-8, or in UTF-16 with a byte-order mark.
//!
//! Windows and spreadsheet programs write the mark, and editors do not show it. It is removed.

use std::borrow::Cow;

use encoding_rs::UTF_8;

/// Why bytes are not text. The messages continue a sentence that begins with the name of the input.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotText {
    /// They are in another encoding, or corrupt.
    #[error("is not UTF-8 or valid UTF-16 with a byte-order mark: encode it as UTF-8")]
    Invalid,
    /// They contain a zero character, which no file or request that we read may have.
    #[error("has a zero byte, as UTF-16 without a byte-order mark does: encode it as UTF-8")]
    Zero,
}

/// Decodes a text. UTF-8 is not copied.
///
/// # Errors
/// When it is neither UTF-8 nor UTF-16 with a byte-order mark, or has a zero character.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    match UTF_8.decode(bytes) {
        (_, _, true) => Err(NotText::Invalid),
        (text, ..) if text.contains('\0') => Err(NotText::Zero),
        (text, ..) => Ok(text),
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    /// Encodes a text as Windows does.
    fn utf16(text: &str, mark: bool, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        let mark = mark.then_some(0xfeff);
        mark.into_iter().chain(text.encode_utf16()).flat_map(bytes).collect()
    }

    #[test]
    fn the_byte_order_mark_is_removed() {
        let text = "set k 'é 🦀'\r\nget k";
        let marked_utf8 = [b"\xef\xbb\xbf", text.as_bytes()].concat();
        for bytes in [
            text.as_bytes().to_vec(),
            marked_utf8,
            utf16(text, true, u16::to_le_bytes),
            utf16(text, true, u16::to_be_bytes),
        ] {
            assert_eq!(decode(&bytes).unwrap(), text, "{bytes:?}");
        }
        for bytes in [&b""[..], b"\xef\xbb\xbf", b"\xff\xfe"] {
            assert_eq!(decode(bytes).unwrap(), "", "{bytes:?}");
        }
    }

    #[test]
    fn other_encodings_are_refused() {
        for bytes in [&b"caf\xe9\n"[..], b"\xef\xbb\xbf\xe9", b"\xff\xfea\0b", b"\xff\xfe\0\xd8a\0"] {
            assert_eq!(decode(bytes), Err(NotText::Invalid), "{bytes:?}");
        }
        let utf32 = b"\xff\xfe\0\0a\0\0\0".to_vec();
        for bytes in [utf16("ab", false, u16::to_le_bytes), utf16("ab", false, u16::to_be_bytes), utf32] {
            assert_eq!(decode(&bytes), Err(NotText::Zero), "{bytes:?}");
        }
    }

    #[test]
    fn utf8_is_neither_copied_nor_changed() {
        let text = "é \u{fffd} \u{feff}";
        assert_matches!(decode(text.as_bytes()), Ok(Cow::Borrowed(same)) if same == text);
    }
}
