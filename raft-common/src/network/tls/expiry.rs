//! When certificates expire, and the warnings before that.

use std::time::Duration;

use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, UnixTime};
use webpki::EndEntityCert;

use super::identity::parse;

const DAY: u64 = 24 * 3600;
/// The warnings begin so many days before the end, like the alert in `packaging/monitoring/`.
const WARNING_DAYS: u64 = 30;
/// Certificates that last less than a few months are replaced once a third of their lifetime is left. So the
/// warnings begin when a quarter of it is left.
const WARNING_LIFETIME_DIVISOR: u64 = 4;

/// When a certificate is valid, in seconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Validity {
    pub(super) begin: u64,
    pub(super) end: u64,
}

impl Validity {
    /// Returns that of the certificate that expires first.
    pub(super) fn of_chain(chain: &[CertificateDer<'_>]) -> Option<Validity> {
        chain.iter().filter_map(Validity::of).min_by_key(|validity| validity.end)
    }

    /// `None` unless webpki can parse the certificate. An expired CA of X.509 version 1 thus stays usable.
    pub(super) fn of(certificate: &CertificateDer<'_>) -> Option<Validity> {
        EndEntityCert::try_from(certificate).ok()?;
        let parsed = parse(certificate)?;
        let begin = parsed.validity().not_before.timestamp().try_into().ok()?;
        let end = parsed.validity().not_after.timestamp().try_into().ok()?;
        Some(Validity { begin, end })
    }

    /// Returns the error with which peers refuse the certificate at a time, if they do.
    pub(super) fn error_at(&self, time: UnixTime) -> Option<CertificateError> {
        let not_before = UnixTime::since_unix_epoch(Duration::from_secs(self.begin));
        let not_after = UnixTime::since_unix_epoch(Duration::from_secs(self.end));
        if time < not_before {
            return Some(CertificateError::NotValidYetContext { time, not_before });
        }
        (time > not_after).then_some(CertificateError::ExpiredContext { time, not_after })
    }

    /// Returns a warning if the certificate expires soon.
    pub(super) fn warning(&self, now: u64) -> Option<String> {
        let left = self.end.checked_sub(now)?;
        let early = (self.end.saturating_sub(self.begin) / WARNING_LIFETIME_DIVISOR).min(WARNING_DAYS * DAY);
        (left <= early).then(|| match left / DAY {
            0 => format!("expires in {} hours", left / 3600),
            days => format!("expires in {days} days"),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use rustls::pki_types::pem::PemObject as _;

    use super::*;

    const CERTIFICATE: &str = "\
-----BEGIN CERTIFICATE-----
MIIBZzCCAQ2gAwIBAgIUTi6KTFCbS6hv7qgPEpqvjnF5GIswCgYIKoZIzj0EAwIw
DDEKMAgGA1UEAwwBYTAeFw0yNjEyMjIwNDAxMzdaFw0yNzA0MDEwNDAxMzdaMAwx
CjAIBgNVBAMMAWEwWTATBgcqhkjOPQIBBggqhkjOPQMBBwNCAAQ+CNbiuRBn8e6b
+i1rFz/FHi3oWh9ZWf8MiKUKrmwl6gwYs8EG7jWf7N/Rz2GstzoyQbcZ0IiHZuzZ
UKqVZTK+o00wSzAdBgNVHQ4EFgQUMBYieq49OOy7hgOReXdP2nnyWf0wHwYDVR0j
BBgwFoAUMBYieq49OOy7hgOReXdP2nnyWf0wCQYDVR0TBAIwADAKBggqhkjOPQQD
AgNIADBFAiEAzkFOZj02b3mJst49z/AxFu4w8ux6eYZFO9gfPM/3MscCIEcSq81k
FO7+jKNM21FjzE0OjCpm1LfdpqSez1aemwmL
-----END CERTIFICATE-----
";

    #[test]
    fn a_chain_lasts_as_long_as_its_first_certificate() {
        let certificate = CertificateDer::from_pem_slice(CERTIFICATE.as_bytes()).unwrap();
        let other = CertificateDer::from(b"another thing".as_slice());
        // openssl x509 -dates: Dec 22 04:01:37 2026 GMT and Apr  1 04:01:37 2027 GMT
        let validity = Validity { begin: 1_797_912_097, end: 1_806_552_097 };
        assert_eq!(Validity::of_chain(&[other, certificate]), Some(validity));
        assert_eq!(Validity::of_chain(&[]), None);
    }

    #[test]
    fn dates_after_2049_have_another_encoding() {
        let mut params = rcgen::CertificateParams::default();
        params.not_before = rcgen::date_time_ymd(2049, 12, 31);
        params.not_after = rcgen::date_time_ymd(2050, 1, 1);
        let certificate = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap();
        let end = 2_524_608_000;
        assert_eq!(Validity::of(certificate.der()), Some(Validity { begin: end - DAY, end }));
    }

    #[test]
    fn a_certificate_is_valid_in_its_first_and_last_second() {
        let validity = Validity { begin: 7, end: 9 };
        let error_at = |seconds| validity.error_at(UnixTime::since_unix_epoch(Duration::from_secs(seconds)));
        assert_matches!(error_at(6), Some(CertificateError::NotValidYetContext { .. }));
        assert_eq!((error_at(7), error_at(9)), (None, None));
        assert_matches!(error_at(10), Some(CertificateError::ExpiredContext { .. }));
    }

    #[test]
    fn warnings_begin_when_the_certificate_should_have_been_replaced() {
        let message = |lasts: u64, left: u64| {
            Validity { begin: 7, end: 7 + lasts }.warning(7 + lasts - left).unwrap_or_default()
        };
        assert_eq!(message(365 * DAY, 30 * DAY + 1), "");
        assert_eq!(message(365 * DAY, 30 * DAY), "expires in 30 days");
        assert_eq!(message(365 * DAY, 3600), "expires in 1 hours");
        assert_eq!(message(90 * DAY, 29 * DAY), "", "cert-manager replaces it when 30 days are left");
        assert_eq!(message(90 * DAY, 22 * DAY), "expires in 22 days");
        assert_eq!(message(DAY, 7 * 3600), "");
        assert_eq!(message(DAY, 6 * 3600), "expires in 6 hours");
        assert_eq!(Validity { begin: 0, end: 9 }.warning(10), None, "others say that it has expired");
    }
}
