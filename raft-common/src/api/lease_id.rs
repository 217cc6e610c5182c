//! Reads the id of a lease from a URL or a command line.

/// Parses the id of a lease: in decimal, or in hexadecimal as `etcdctl` prints it. Text of only digits is
/// hexadecimal after `0x`, or if it is padded with zeros to 16 digits.
///
/// # Errors
/// When it is neither.
pub fn parse(text: &str) -> Result<u64, String> {
    let is_padded = text.len() == 16 && text.starts_with('0');
    let parsed = match text.strip_prefix("0x") {
        Some(digits) => u64::from_str_radix(digits, 16),
        None if is_padded => u64::from_str_radix(text, 16),
        // etcd's lock keys have no padding. A short word is more likely a mistake.
        None if text.len() >= 9 && text.contains(char::is_alphabetic) => u64::from_str_radix(text, 16),
        None => text.parse(),
    };
    parsed.map_err(|_| "a lease is a positive number, in decimal or in etcdctl's hexadecimal".to_owned())
}
