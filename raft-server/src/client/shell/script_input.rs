//! Reads commands from a pipe or file, in UTF-8 or in the encoding that Windows uses.

use std::io::{self, BufRead, BufReader, Cursor, ErrorKind, Read};

use raft_node::text::{HEAD, decode, encoding};

/// Converts the input to UTF-8 without a byte-order mark. UTF-8 input is passed on as it arrives, so another
/// program can wait for each response before it sends the next command.
///
/// # Errors
/// When the input cannot be read, or is invalid UTF-16.
pub(super) fn commands(mut from: impl Read + Send + 'static) -> io::Result<Box<dyn BufRead + Send>> {
    // The first bytes show the encoding. Stop at the end of a line, because the other program may wait for a
    // response before it sends more. A larger buffer would swallow the bytes that follow.
    let mut head = Vec::new();
    BufReader::with_capacity(1, &mut from).take(HEAD as u64).read_until(b'\n', &mut head)?;
    let (encoding, mark) = encoding(&head);
    if encoding == raft_node::text::UTF_8 {
        let rest = Cursor::new(head[mark..].to_vec());
        return Ok(Box::new(BufReader::new(rest.chain(from))));
    }
    let mut all = head;
    from.read_to_end(&mut all)?;
    let text = decode(&all).map_err(|error| io::Error::new(ErrorKind::InvalidData, format!("it {error}")))?;
    Ok(Box::new(Cursor::new(text.into_owned().into_bytes())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(bytes: &'static [u8]) -> Vec<String> {
        commands(bytes).unwrap().lines().collect::<Result<_, _>>().unwrap()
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
        assert!(commands(&b"\xff\xfea"[..]).is_err());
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
            commands(OneLinePipe(Cursor::new(text))).unwrap().read_line(&mut read).unwrap();
            assert_eq!(read, line);
        }
    }
}
