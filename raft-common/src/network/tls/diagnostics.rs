//! Actionable messages for certificate and TLS connection errors.

use std::error::Error as StdError;
use std::io;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use httpdate::fmt_http_date;
use rustls::pki_types::UnixTime;
use rustls::{AlertDescription, CertificateError, Error, InconsistentKeys, InvalidMessage, OtherError};

/// The parts of an error message that depend on how the caller is configured.
#[derive(Clone, Copy, Debug)]
pub struct TlsAdvice {
    /// The settings with the caller's certificate.
    pub client_files: &'static str,
    /// What a client that trusts another CA should do.
    pub unknown_ca: &'static str,
}

impl Default for TlsAdvice {
    fn default() -> TlsAdvice {
        TlsAdvice {
            client_files: "RAFT_TLS_CERT and RAFT_TLS_KEY",
            unknown_ca: ": copy the nodes' ca.crt there",
        }
    }
}

/// Describes what is wrong with a certificate, and continues a sentence that begins with its name. `ca` is
/// the file with the CAs.
pub(super) fn describe_certificate_error(error: &Error, ca: &Path) -> String {
    let Error::InvalidCertificate(error) = error else { return format!("cannot be used: {error}") };
    match error {
        CertificateError::ExpiredContext { not_after, .. } => {
            format!("expired on {}: replace it, or correct this machine's clock", date(*not_after))
        }
        CertificateError::NotValidYetContext { not_before, .. } => {
            format!("is valid only from {} on: compare the clocks of the machines", date(*not_before))
        }
        CertificateError::BadSignature => format!("was signed by another authority than {}", ca.display()),
        CertificateError::UnknownIssuer => format!(
            "was signed by another authority than {}, or comes without the certificates between the two",
            ca.display()
        ),
        CertificateError::NotValidForNameContext { expected, presented } => {
            let names: Vec<&str> = presented.iter().filter_map(|name| host(name)).collect();
            if names.is_empty() {
                return format!("names no host: make one with the alternative name {}", expected.to_str());
            }
            let names = names.join(", ");
            format!(
                "does not name {}, but {names}: use a name that it has, or add this one",
                expected.to_str()
            )
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "lacks an extended key usage: nodes need serverAuth and clientAuth, clients clientAuth".to_owned()
        }
        CertificateError::ApplicationVerificationFailure => "does not name a node of a cluster".to_owned(),
        CertificateError::Other(OtherError(error)) => match error.downcast_ref::<webpki::Error>() {
            Some(webpki::Error::CaUsedAsEndEntity) => {
                "belongs to a certificate authority: issue one for the node with it".to_owned()
            }
            Some(webpki::Error::UnsupportedCertVersion) => {
                "is X.509 version 1, and version 3 is required: issue it with an extension, such as \
                 subjectAltName for a server or extendedKeyUsage=clientAuth for a client"
                    .to_owned()
            }
            _ => format!("cannot be used: {error}"),
        },
        error => format!("cannot be used: {error}"),
    }
}

/// Describes why a certificate and a key cannot be used together.
pub(super) fn describe_key_pair_error(error: &Error) -> String {
    match error {
        Error::InconsistentKeys(InconsistentKeys::KeyMismatch) => {
            "the key belongs to another certificate".to_owned()
        }
        Error::InvalidCertificate(_) => {
            format!("the certificate {}", describe_certificate_error(error, Path::new("")))
        }
        // The only other reason that rustls has.
        _ => "the key must be RSA with 2048 to 8192 bits, ECDSA with P-256 or P-384, or Ed25519".to_owned(),
    }
}

/// Explains why there is no TLS connection to a server.
pub(super) fn handshake_error(error: &io::Error, server: &str, ca: &Path, advice: TlsAdvice) -> io::Error {
    let message = match tls_error(error) {
        // Never advise a connection without TLS here: it would carry the caller's token.
        Some(Error::InvalidMessage(InvalidMessage::InvalidContentType)) => format!(
            "the server does not speak TLS, but the CA certificate {} was given: start the server with its \
             certificate, so that tokens and data are encrypted",
            ca.display()
        ),
        Some(error @ Error::InvalidCertificate(why)) => {
            use CertificateError::{BadSignature, UnknownIssuer};
            let advice = if matches!(why, BadSignature | UnknownIssuer) { advice.unknown_ca } else { "" };
            format!("the certificate of {server} {}{advice}", describe_certificate_error(error, ca))
        }
        _ => describe_rejection_with(error, advice).unwrap_or_else(|| format!("no TLS connection: {error}")),
    };
    io::Error::new(error.kind(), message)
}

/// Describes why a server ended a connection, if it did not accept the caller's certificate. With TLS 1.3,
/// the caller learns this only after the handshake. The server has read no request then.
pub fn describe_rejection(error: &(dyn StdError + 'static)) -> Option<String> {
    describe_rejection_with(error, TlsAdvice::default())
}

/// As [`describe_rejection`], with the advice of the caller.
pub fn describe_rejection_with(error: &(dyn StdError + 'static), advice: TlsAdvice) -> Option<String> {
    let Some(Error::AlertReceived(alert)) = tls_error(error) else { return None };
    let reason = match alert {
        AlertDescription::CertificateRequired | AlertDescription::NoCertificate => {
            return Some(format!(
                "it lets in only callers with a certificate: give one ({})",
                advice.client_files
            ));
        }
        AlertDescription::UnknownCA | AlertDescription::DecryptError => "another authority signed it",
        AlertDescription::CertificateExpired => "by its clock, it has expired or is not valid yet",
        AlertDescription::BadCertificate
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::CertificateRevoked
        | AlertDescription::AccessDenied => "see the log there",
        _ => return None,
    };
    Some(format!("it does not accept the certificate that it was shown: {reason}"))
}

/// Finds the error of TLS among an error's causes.
pub(super) fn tls_error<'a>(error: &'a (dyn StdError + 'static)) -> Option<&'a Error> {
    // What an `io::Error` contains is not its source, but has one.
    error.downcast_ref().or_else(|| match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
        Some(inner) => tls_error(inner),
        None => tls_error(error.source()?),
    })
}

fn date(time: UnixTime) -> String {
    // httpdate panics after the year 9999.
    fmt_http_date(UNIX_EPOCH + Duration::from_secs(time.as_secs().min(253_402_300_799)))
}

/// Returns the host in a name as webpki describes it: `DnsName("localhost")` or `IpAddress(127.0.0.1)`.
fn host(name: &str) -> Option<&str> {
    let dns = name.strip_prefix("DnsName(\"").and_then(|name| name.strip_suffix("\")"));
    dns.or_else(|| name.strip_prefix("IpAddress(")?.strip_suffix(')'))
}
