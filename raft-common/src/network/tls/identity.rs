//! Which node a certificate belongs to.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use webpki::EndEntityCert;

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
    const COMMON_NAME: [u64; 4] = [2, 5, 4, 3];
    let certificate = EndEntityCert::try_from(certificate).ok()?;
    // webpki has removed the header of the sequence.
    let subject = yasna::construct_der(|der| {
        der.write_sequence(|sequence| sequence.next().write_der(certificate.subject()));
    });
    let mut names = Vec::new();
    let mut read_attribute = |attribute: yasna::BERReader<'_, '_>| {
        let (kind, value) =
            attribute.read_sequence(|pair| Ok((pair.next().read_oid()?, pair.next().read_tagged_der()?)))?;
        if kind.components()[..] == COMMON_NAME {
            names.push(value.value().to_vec());
        }
        Ok(())
    };
    yasna::parse_der(&subject, |der| der.read_sequence_of(|set| set.read_set_of(&mut read_attribute)))
        .ok()?;
    let [name] = <[_; 1]>::try_from(names).ok()?;
    String::from_utf8(name).ok()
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
