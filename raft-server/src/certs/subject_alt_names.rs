//! Reads a certificate's subject alternative names, so that its replacement can keep them.

use std::net::IpAddr;

use yasna::models::{ObjectIdentifier, TaggedDerValue};
use yasna::{ASN1Result, BERReader, Tag};

const SUBJECT_ALT_NAME: [u64; 4] = [2, 5, 29, 17];
// Context-specific tags (RFC 5280 §4.1 and §4.2.1.6).
const EXTENSIONS: u64 = 3;
const DNS_NAME: u64 = 2;
const IP_ADDRESS: u64 = 7;

/// Returns the hosts that a certificate in DER names. `None` if it cannot be read.
pub(super) fn hosts_in(certificate: &[u8]) -> Option<Vec<String>> {
    let parts = sequence_of(certificate, |part| part.read_der())?;
    let fields = sequence_of(parts.first()?, |field| field.read_tagged_der())?;
    let mut hosts = Vec::new();
    for field in fields.iter().filter(|field| field.tag() == Tag::context(EXTENSIONS)) {
        for (id, value) in sequence_of(field.value(), read_extension)? {
            if id.components()[..] == SUBJECT_ALT_NAME {
                hosts.extend(sequence_of(&value, |name| name.read_tagged_der())?.iter().filter_map(host));
            }
        }
    }
    Some(hosts)
}

fn sequence_of<T>(der: &[u8], read: fn(BERReader<'_, '_>) -> ASN1Result<T>) -> Option<Vec<T>> {
    yasna::parse_der(der, |sequence| sequence.collect_sequence_of(read)).ok()
}

fn read_extension(extension: BERReader<'_, '_>) -> ASN1Result<(ObjectIdentifier, Vec<u8>)> {
    extension.read_sequence(|fields| {
        let id = fields.next().read_oid()?;
        fields.read_optional(|critical| critical.read_bool())?;
        Ok((id, fields.next().read_bytes()?))
    })
}

/// Returns an alternative name if it is a host.
fn host(name: &TaggedDerValue) -> Option<String> {
    let value = name.value();
    match name.tag().tag_number {
        DNS_NAME => String::from_utf8(value.to_vec()).ok(),
        IP_ADDRESS => {
            let v4 = || <[u8; 4]>::try_from(value).map(IpAddr::from);
            <[u8; 16]>::try_from(value).map(IpAddr::from).or_else(|_| v4()).ok().map(|ip| ip.to_string())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_addresses_are_read_beside_critical_extensions() {
        for hosts in [&[][..], &["a.example", "10.0.0.1", "fd00::1"]] {
            let hosts: Vec<String> = hosts.iter().map(ToString::to_string).collect();
            let mut params = rcgen::CertificateParams::new(hosts.clone()).unwrap();
            params.key_usages.push(rcgen::KeyUsagePurpose::DigitalSignature);
            let certificate = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap();
            assert_eq!(hosts_in(certificate.der()), Some(hosts));
        }
    }

    #[test]
    fn an_invalid_certificate_has_no_hosts() {
        for bad in [&b""[..], b"\x30", b"\x30\x84\xff\xff\xff\xff", b"\x30\x89", b"\x30\x02\x30\x05", b"text"]
        {
            assert_eq!(hosts_in(bad), None, "{bad:?}");
        }
    }
}
