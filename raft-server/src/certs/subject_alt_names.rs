//! Reads a certificate's subject alternative names, so that its replacement can keep them.

use std::net::IpAddr;

/// Returns the hosts that a certificate in DER names. `None` if it cannot be read.
pub(super) fn hosts_in(certificate: &[u8]) -> Option<Vec<String>> {
    const SEQUENCE: u8 = 0x30;
    const EXTENSIONS: u8 = 0xa3;
    const ALTERNATIVE_NAMES: [u8; 3] = [0x55, 0x1d, 0x11];
    let mut whole = DerValues(certificate).filter(|(tag, _)| *tag == SEQUENCE);
    let (_, signed) = DerValues(whole.next()?.1).next()?;
    let Some((_, extensions)) = DerValues(signed).find(|(tag, _)| *tag == EXTENSIONS) else {
        return Some(vec![]);
    };
    for (_, extension) in DerValues(DerValues(extensions).next()?.1) {
        let mut parts = DerValues(extension);
        if parts.next()?.1 == ALTERNATIVE_NAMES {
            // The optional `critical` flag may come first.
            let (_, value) = parts.last()?;
            return Some(DerValues(DerValues(value).next()?.1).filter_map(host).collect());
        }
    }
    Some(vec![])
}

/// Returns an alternative name if it is a host (RFC 5280 §4.2.1.6).
fn host((tag, value): (u8, &[u8])) -> Option<String> {
    match tag {
        0x82 => String::from_utf8(value.to_vec()).ok(),
        0x87 => {
            let v4 = || <[u8; 4]>::try_from(value).map(IpAddr::from);
            <[u8; 16]>::try_from(value).map(IpAddr::from).or_else(|_| v4()).ok().map(|ip| ip.to_string())
        }
        _ => None,
    }
}

/// Iterates over consecutive DER values, each with its tag.
struct DerValues<'a>(&'a [u8]);

impl<'a> Iterator for DerValues<'a> {
    type Item = (u8, &'a [u8]);

    fn next(&mut self) -> Option<Self::Item> {
        let (&[tag, first], rest) = self.0.split_first_chunk()?;
        // The length is in one byte, or in as many as its lower bits say.
        let more = if first < 0x80 { 0 } else { usize::from(first & 0x7f) };
        let (long, rest) = rest.split_at_checked(more)?;
        let length = match long {
            [] => usize::from(first),
            _ => long.iter().try_fold(0_usize, |length, byte| {
                length.checked_mul(0x100)?.checked_add(usize::from(*byte))
            })?,
        };
        let (value, rest) = rest.split_at_checked(length)?;
        self.0 = rest;
        Some((tag, value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_no_certificate_has_no_hosts() {
        for bad in [&b""[..], b"\x30", b"\x30\x84\xff\xff\xff\xff", b"\x30\x89", b"\x30\x02\x30\x05", b"text"]
        {
            assert_eq!(hosts_in(bad), None, "{bad:?}");
        }
    }
}
