//! Reads a file that a setting names: a configuration, tokens, certificates or a private key.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

/// A system's bundle of CA certificates has less than 1 MiB.
const MAX_MIB: u64 = 16;

/// Reads a whole file. The size is limited, because a wrong path may name a backup, or a device without end.
///
/// # Errors
/// When the file cannot be read, or is too large.
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    let max_bytes = MAX_MIB << 20;
    let mut bytes = Vec::new();
    File::open(path)?.take(max_bytes + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > max_bytes {
        let reason = format!("it has more than {MAX_MIB} MiB: check that this is the right file");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, reason));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_completely_or_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(16 << 20).unwrap();
        assert_eq!(read(file.path()).unwrap().len(), 16 << 20);
        file.as_file().set_len((16 << 20) + 1).unwrap();
        assert_eq!(read(file.path()).unwrap_err().kind(), io::ErrorKind::FileTooLarge);
    }
}
