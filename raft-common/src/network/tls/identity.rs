//! Which node a certificate belongs to.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use webpki::EndEntityCert;
use x509_parser::certificate::{X509Certificate, X509CertificateParser};
use x509_parser::nom::Parser as _;

const PREFIX: &str = "urn:raft:node:";

/// Returns the URI by which a certificate names its node. It belongs into the certificate's alternative
/// names.
#[must_use]
pub fn name_of_node(node_id: &str) -> String {
    format!("{PREFIX}{node_id}")
}

/// Returns the ids of the nodes that a certificate names.
pub(super) fn nodes_in(certificate: &CertificateDer<'_>) -> Vec<String> {
    let Ok(certificate) = EndEntityCert::try_from(certificate) else { return Vec::new() };
    certificate.valid_uri_names().filter_map(|name| name.strip_prefix(PREFIX).map(str::to_owned)).collect()
}

/// Whether a certificate is valid for a host name or an IP address.
pub(super) fn covers_host(certificate: &CertificateDer<'_>, host: &str) -> bool {
    let (Ok(certificate), Ok(name)) = (EndEntityCert::try_from(certificate), ServerName::try_from(host))
    else {
        return false;
    };
    certificate.verify_is_valid_for_subject_name(&name).is_ok()
}

/// Returns the common name (CN) of a certificate's subject, unless it has none or several.
pub(super) fn common_name(certificate: &CertificateDer<'_>) -> Option<String> {
    let parsed = parse(certificate)?;
    // x509-parser stops silently at a malformed part of a name, which another common name may follow.
    if !parsed.subject().as_raw().ends_with(EndEntityCert::try_from(certificate).ok()?.subject()) {
        return None;
    }
    let names: Vec<_> = parsed.subject().iter_common_name().collect();
    let [name] = names[..] else { return None };
    // Unlike `as_str`, this accepts all string types.
    String::from_utf8(name.as_slice().to_vec()).ok()
}

/// Parses a certificate, without its extensions.
pub(super) fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    let mut parser = X509CertificateParser::new().with_deep_parse_extensions(false);
    parser.parse(certificate).ok().map(|(_, parsed)| parsed)
}

/// Accepts the certificates of members. The caller checks the node id or the host afterwards.
#[derive(Debug)]
pub(super) struct MemberVerifier {
    pub(super) roots: Arc<RootCertStore>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
    /// Whether a certificate that names no node can belong to a member.
    pub(super) by_host: bool,
}

impl ServerCertVerifier for MemberVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &self.roots,
            intermediates,
            now,
            self.algorithms.all,
        )?;
        if !self.by_host && nodes_in(certificate).is_empty() {
            return Err(CertificateError::ApplicationVerificationFailure.into());
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DistinguishedName, DnType, DnValue, KeyPair};

    use super::*;

    /// The last byte of the OID of a surname. That of a common name is 3.
    const SURNAME: u8 = 4;

    fn certificate(subject: &[(DnType, DnValue)]) -> Vec<u8> {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        for (kind, value) in subject {
            params.distinguished_name.push(kind.clone(), value.clone());
        }
        params.self_signed(&KeyPair::generate().unwrap()).unwrap().der().to_vec()
    }

    fn name_in(certificate: &[u8]) -> Option<String> {
        common_name(&CertificateDer::from(certificate))
    }

    #[test]
    fn a_common_name_may_have_several_string_types() {
        for value in [
            DnValue::Utf8String("app".into()),
            DnValue::PrintableString("app".try_into().unwrap()),
            DnValue::Ia5String("app".try_into().unwrap()),
            DnValue::TeletexString("app".try_into().unwrap()),
        ] {
            let subject = [(DnType::OrganizationName, "org".into()), (DnType::CommonName, value)];
            assert_eq!(name_in(&certificate(&subject)).as_deref(), Some("app"), "{subject:?}");
        }
    }

    #[test]
    fn a_subject_needs_exactly_one_common_name() {
        assert_eq!(name_in(&certificate(&[])), None);
        let surname = DnType::CustomDnType(vec![2, 5, 4, SURNAME.into()]);
        let one = certificate(&[(DnType::CommonName, "app".into()), (surname, "other".into())]);
        assert_eq!(name_in(&one).as_deref(), Some("app"));
        // rcgen cannot repeat an attribute. The subject follows the issuer, which is the same.
        let oid = one.windows(5).rposition(|bytes| bytes == [6, 3, 0x55, 4, SURNAME]).unwrap();
        let mut two = one;
        two[oid + 4] = 3;
        assert_eq!(name_in(&two), None);
        // The tag of the sequence around the second one.
        two[oid - 2] = 0;
        assert_eq!(name_in(&two), None, "the second one is malformed");
    }
}
