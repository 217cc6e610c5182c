//! Reads a certificate's subject alternative names, so that its replacement can keep them.

use std::net::IpAddr;

use x509_parser::extensions::GeneralName;

/// Returns the hosts that a certificate in DER names. `None` if it cannot be read.
pub(super) fn hosts_in(certificate: &[u8]) -> Option<Vec<String>> {
    let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let extension = certificate.subject_alternative_name().ok()?;
    Some(extension.iter().flat_map(|names| &names.value.general_names).filter_map(host).collect())
}

/// Returns an alternative name if it is a host.
fn host(name: &GeneralName<'_>) -> Option<String> {
    match *name {
        GeneralName::DNSName(name) => Some(name.to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = || <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            <[u8; 16]>::try_from(bytes).map(IpAddr::from).or_else(|_| v4()).ok().map(|ip| ip.to_string())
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
