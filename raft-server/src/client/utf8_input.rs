//! Reads text from a pipe or file, in UTF-8 or in the encoding that Windows uses.

use std::io::{self, BufRead, BufReader, Cursor, ErrorKind, Read};

use raft_common::system::text::{HEAD, NotText, encoding};

/// How much UTF-16 is read at once.
const CHUNK_BYTES: usize = 64 << 10;

/// Converts the input to UTF-8 without a byte-order mark. It is passed on as it arrives, so another
/// program can wait for each response before it sends the next command.
///
/// # Errors
/// When the input cannot be read.
pub(super) fn open(mut from: impl Read + Send + 'static) -> io::Result<Box<dyn BufRead + Send>> {
    // The first bytes show the encoding. Stop at the end of a line, because the other program may wait for a
    // response before it sends more. A larger buffer would swallow the bytes that follow.
    let mut head = Vec::new();
    BufReader::with_capacity(1, &mut from).take(HEAD as u64).read_until(b'\n', &mut head)?;
    let (encoding, mark) = encoding(&head);
    if encoding == raft_common::system::text::UTF_8 {
        let rest = Cursor::new(head[mark..].to_vec());
        return Ok(Box::new(BufReader::new(rest.chain(from))));
    }
    let decode = move |data: &[u8]| {
        Some(encoding.decode_without_bom_handling_and_without_replacement(data)?.into_owned())
    };
    let undecoded = head[mark..].to_vec();
    Ok(Box::new(BufReader::new(Utf16 { from, decode, undecoded, decoded: Cursor::default() })))
}

/// Converts UTF-16 to UTF-8 as it arrives.
struct Utf16<R, D> {
    from: R,
    decode: D,
    undecoded: Vec<u8>,
    decoded: Cursor<Vec<u8>>,
}

impl<R: Read, D: Fn(&[u8]) -> Option<String>> Read for Utf16<R, D> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.decoded.fill_buf()?.is_empty() {
            let mut chunk = vec![0; CHUNK_BYTES];
            let length = self.from.read(&mut chunk)?;
            self.undecoded.extend_from_slice(&chunk[..length]);
            if self.undecoded.is_empty() {
                break;
            }
            // Before the end, up to three bytes may be the start of a character.
            let end = self.undecoded.len();
            let mut ends = (if length == 0 { end } else { end.saturating_sub(3) }..=end).rev();
            let (text, end) = ends
                .find_map(|end| Some(((self.decode)(&self.undecoded[..end])?, end)))
                .ok_or_else(|| io::Error::new(ErrorKind::InvalidData, format!("it {}", NotText::Utf16)))?;
            self.undecoded.drain(..end);
            self.decoded = Cursor::new(text.into_bytes());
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
        for bytes in [
            &b"a\nb\n"[..],
            b"\xef\xbb\xbfa\nb\n",
            b"\xff\xfea\0\n\0b\0\n\0",
            b"\xfe\xff\0a\0\n\0b\0\n",
            b"a\0\n\0b\0\n\0",
        ] {
            assert_eq!(lines(bytes), ["a", "b"], "{bytes:?}");
        }
        assert_eq!(lines(b""), [""; 0]);
        assert_eq!(lines(b"\n\n"), ["", ""]);
        for invalid in [&b"\xff\xfea"[..], b"a\0\x3d\xd8", b"a\0\x3d\xd8b\0c\0"] {
            assert!(open(invalid).unwrap().read_to_end(&mut Vec::new()).is_err(), "{invalid:?}");
        }
    }

    #[test]
    fn a_character_may_span_two_chunks() {
        for start in ["a", "ab"] {
            let text = start.to_owned() + &"😀".repeat(CHUNK_BYTES);
            let data: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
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
        for (text, line) in [(&b"\n"[..], "\n"), (b"why\n", "why\n"), (b"\xef\xbb\xbfwhy\n", "why\n")] {
            let mut read = String::new();
            open(OneLinePipe(Cursor::new(text))).unwrap().read_line(&mut read).unwrap();
            assert_eq!(read, line);
        }
    }
}
