//! Reads text from a pipe or file, in UTF-8, or in UTF-16 with a byte-order mark.

use std::io::{self, BufRead, BufReader, Cursor, ErrorKind, Read};

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};

use super::text::NotText;

/// The longest byte-order mark.
const MARK_BYTES: u64 = 3;
/// How much UTF-16 is read at once.
const CHUNK_BYTES: usize = 64 << 10;

/// Converts the input to UTF-8 without a byte-order mark. It is passed on as it arrives, so another
/// program can wait for each response before it sends the next command. The caller validates UTF-8,
/// because it knows the line.
///
/// # Errors
/// When the input cannot be read.
pub fn open(mut from: impl Read + Send + 'static) -> io::Result<Box<dyn BufRead + Send>> {
    // Stop at the end of a line, because the other program may wait for a response before it sends more. A
    // larger buffer would swallow the bytes that follow.
    let mut head = Vec::new();
    BufReader::with_capacity(1, &mut from).take(MARK_BYTES).read_until(b'\n', &mut head)?;
    let (encoding, mark) = Encoding::for_bom(&head).unwrap_or((UTF_8, 0));
    let rest = Cursor::new(head.split_off(mark)).chain(from);
    if encoding == UTF_8 {
        return Ok(Box::new(BufReader::new(rest)));
    }
    let from = BufReader::with_capacity(CHUNK_BYTES, rest);
    let decoder = Some(encoding.new_decoder_without_bom_handling());
    Ok(Box::new(BufReader::new(Utf16 { from, decoder, decoded: Cursor::default() })))
}

/// Converts UTF-16 to UTF-8 as it arrives.
struct Utf16<R> {
    from: R,
    /// `None` after the end of the input.
    decoder: Option<Decoder>,
    decoded: Cursor<String>,
}

impl<R: BufRead> Read for Utf16<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.decoded.fill_buf()?.is_empty()
            && let Some(decoder) = &mut self.decoder
        {
            let bytes = self.from.fill_buf()?;
            let is_last = bytes.is_empty();
            let mut text = String::with_capacity(CHUNK_BYTES);
            let (result, length) = decoder.decode_to_string_without_replacement(bytes, &mut text, is_last);
            self.from.consume(length);
            if is_last {
                self.decoder = None;
            }
            if let DecoderResult::Malformed(..) = result {
                return Err(io::Error::new(ErrorKind::InvalidData, format!("it {}", NotText::Invalid)));
            }
            self.decoded = Cursor::new(text);
        }
        self.decoded.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(bytes: &'static [u8]) -> Vec<String> {
        open(bytes).unwrap().lines().collect::<Result<_, _>>().unwrap()
    }

    #[test]
    fn each_encoding_has_the_same_lines() {
        for bytes in
            [&b"a\nb\n"[..], b"\xef\xbb\xbfa\nb\n", b"\xff\xfea\0\n\0b\0\n\0", b"\xfe\xff\0a\0\n\0b\0\n"]
        {
            assert_eq!(lines(bytes), ["a", "b"], "{bytes:?}");
        }
        assert_eq!(lines(b""), [""; 0]);
        assert_eq!(lines(b"\n\n"), ["", ""]);
        for invalid in [&b"\xff\xfea"[..], b"\xff\xfea\0\x3d\xd8", b"\xff\xfea\0\x3d\xd8b\0c\0"] {
            assert!(open(invalid).unwrap().read_to_end(&mut Vec::new()).is_err(), "{invalid:?}");
        }
    }

    #[test]
    fn a_character_may_span_two_chunks() {
        for start in ["a", "ab"] {
            let text = start.to_owned() + &"😀".repeat(CHUNK_BYTES);
            let data: Vec<u8> = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
            assert!(io::read_to_string(open(Cursor::new(data)).unwrap()).unwrap() == text);
        }
    }

    /// Provides one line. Panics if more is read, because the other side would first wait for the response.
    struct OneLinePipe(Cursor<&'static [u8]>);

    impl Read for OneLinePipe {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            match self.0.read(buffer)? {
                0 => panic!("waits for more than a line"),
                read => Ok(read),
            }
        }
    }

    #[test]
    fn a_line_is_read_before_the_next_is_written() {
        for (text, line) in [
            (&b"\n"[..], "\n"),
            (b"why\n", "why\n"),
            (b"\xef\xbb\xbfwhy\n", "why\n"),
            (b"\xff\xfe\n\0", "\n"),
            (b"\xfe\xff\0a\0\n", "a\n"),
        ] {
            let mut read = String::new();
            open(OneLinePipe(Cursor::new(text))).unwrap().read_line(&mut read).unwrap();
            assert_eq!(read, line);
        }
    }
}
