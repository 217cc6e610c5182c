//! Reads certificates and keys in PEM format. No message quotes a file, or the parser's error, because they
//! may have a private key in them.

use std::path::Path;

use rustls::pki_types::pem::{Error, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::files::TlsError;
use crate::system::{setting_file, text};

const CORRUPT: &str = "its PEM is corrupt or incomplete: each BEGIN and END marker needs a line of its own, \
    without indentation or tabs. If lines are missing, copy the file again";

/// Reads the certificates in a file. There is at least one.
///
/// # Errors
/// When the file cannot be read, or contains no certificate or a corrupt one.
pub fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let text = read(file)?;
    // The parser skips a certificate whose first line is corrupt, which would go unnoticed among several.
    let expected = text.matches("-BEGIN CERTIFICATE-").count();
    if expected == 0 {
        return Err(missing(file, &text, "certificate", "x509"));
    }
    // Other sections need not be readable, such as a key with a password. This iterator continues after them.
    let found: Vec<_> = CertificateDer::pem_reader_iter(text.as_bytes()).flatten().collect();
    if found.len() == expected { Ok(found) } else { Err(unreadable(file, CORRUPT)) }
}

/// Reads the first private key in a file.
///
/// # Errors
/// When the file cannot be read, or contains no private key, a corrupt one, or one with a password.
pub fn private_key(file: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    let text = read(file)?;
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|error| match error {
        // Both ways of writing such a key have this word.
        _ if text.contains("ENCRYPTED") => {
            unreadable(file, "the key has a password: openssl pkey -in FILE -out NEW removes it")
        }
        Error::NoItemsFound if !text.contains("PRIVATE KEY-") => missing(file, &text, "private key", "pkey"),
        _ => unreadable(file, CORRUPT),
    })
}

fn read(file: &Path) -> Result<String, TlsError> {
    let bytes = setting_file::read(file).map_err(|error| unreadable(file, &error.to_string()))?;
    // PEM itself is ASCII, but comments around it may be in any encoding.
    let text = text::decode(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes));
    // Concatenated files have a byte-order mark each.
    Ok(text.replace('\u{feff}', ""))
}

fn unreadable(file: &Path, reason: &str) -> TlsError {
    TlsError::Unreadable { file: file.into(), reason: reason.to_owned() }
}

/// Returns the error for a file that has no `what`. `command` is openssl's command for that.
fn missing(file: &Path, text: &str, what: &'static str, command: &str) -> TlsError {
    if !text.contains(['\0', char::REPLACEMENT_CHARACTER]) {
        return TlsError::Empty { file: file.into(), what };
    }
    let conversion = format!("openssl {command} -inform DER -in FILE -out NEW");
    unreadable(file, &format!("it is not PEM text: save it as UTF-8, or convert DER with {conversion}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An Ed25519 key and a certificate for it, made by openssl.
    const KEY: &str = "\
-----BEGIN PRIVATE KEY-----
MC4CAQAwBQYDK2VwBCIEIA/pRu9yM3P4K9NZF39o7uYwds2rS/xE36wpGnO+BfRE
-----END PRIVATE KEY-----
";
    const CERTIFICATE: &str = "\
-----BEGIN CERTIFICATE-----
MIIBKTCB3KADAgECAhQt9nFcGW8xqZuZ0MMV7bL+cZdwKDAFBgMrZXAwDDEKMAgG
A1UEAwwBYTAeFw0yNjEyMjIxNTM4MzRaFw0zNjEyMTkxNTM4MzRaMAwxCjAIBgNV
BAMMAWEwKjAFBgMrZXADIQDdMRgPsiYG4R72bQYHZboy15vngeaVnv5bJ9Qmso/I
GKNQME4wHQYDVR0OBBYEFEu1GOMnK63i/+R2QfM9LpV4nTCDMB8GA1UdIwQYMBaA
FEu1GOMnK63i/+R2QfM9LpV4nTCDMAwGA1UdEwEB/wQCMAAwBQYDK2VwA0EAxaZ5
fRdKshvgBdH4G34K2wwY6L4gCKrl5swBHs+FG9CGZjPSdEl9RhubvOVzLX9mhAUL
Py1+pN99ExDtfoUbCg==
-----END CERTIFICATE-----
";

    /// Reads both kinds from a file.
    fn read_both(content: &[u8]) -> [Result<Vec<u8>, String>; 2] {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), content).unwrap();
        let message = |error: TlsError| error.to_string().replace(&file.path().display().to_string(), "FILE");
        let certificate = certificates(file.path()).map(|found| found[0].to_vec());
        let key = private_key(file.path()).map(|key| key.secret_der().to_vec());
        [certificate.map_err(message), key.map_err(message)]
    }

    fn utf16(text: &str) -> Vec<u8> {
        text.encode_utf16().flat_map(u16::to_le_bytes).collect()
    }

    #[test]
    fn pem_files_are_read_in_common_encodings() {
        let both = format!("{CERTIFICATE}Subject: CN = a\n{KEY}");
        let expected = read_both(both.as_bytes());
        assert!(expected.iter().all(Result::is_ok), "{expected:?}");
        for (how, content) in [
            ("Windows", both.replace('\n', "\r\n").into_bytes()),
            ("old Mac", both.replace('\n', "\r").into_bytes()),
            ("byte-order mark", format!("\u{feff}{both}").into_bytes()),
            ("two marks", format!("\u{feff}{KEY}\u{feff}{CERTIFICATE}").into_bytes()),
            ("UTF-16", utf16(&format!("\u{feff}{both}"))),
            ("empty lines", both.replace('\n', "\n\n").into_bytes()),
            ("spaces after each line", both.replace('\n', "  \n").into_bytes()),
            ("a comment in Latin-1", [b"M\xfcller\n", both.as_bytes()].concat()),
            ("no last line end", both.trim_end().as_bytes().to_vec()),
        ] {
            assert_eq!(read_both(&content), expected, "{how}");
        }
    }

    #[test]
    fn other_formats_are_refused_with_advice() {
        let both = format!("{CERTIFICATE}{KEY}");
        let [certificate, key] = read_both(both.as_bytes()).map(Result::unwrap);
        for content in [certificate, key, utf16(&both)] {
            let [certificate, key] = read_both(&content).map(Result::unwrap_err);
            assert!(certificate.contains("UTF-8, or convert DER with openssl x509"), "{certificate}");
            assert!(key.contains("UTF-8, or convert DER with openssl pkey"), "{key}");
        }
    }

    #[test]
    fn a_key_with_a_password_does_not_hide_the_certificates_beside_it() {
        let headers = "KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\n";
        let key = KEY.replace("PRIVATE", "EC PRIVATE").replacen("KEY-----\n", headers, 1);
        let [expected, _] = read_both(CERTIFICATE.as_bytes());
        for content in [format!("{key}{CERTIFICATE}"), format!("{CERTIFICATE}{key}")] {
            let [certificate, _] = read_both(content.as_bytes());
            assert_eq!(certificate, expected);
        }
    }

    #[test]
    fn no_certificate_among_several_is_skipped() {
        for content in [
            format!("{CERTIFICATE}  {CERTIFICATE}"),
            format!("{CERTIFICATE}{}", &CERTIFICATE[1..]),
            format!("{}{CERTIFICATE}", CERTIFICATE.trim_end()),
            format!("-----BEGIN CERTIFICATE-----\n{CERTIFICATE}"),
        ] {
            let [certificates, _] = read_both(content.as_bytes());
            assert_eq!(certificates, Err(format!("cannot read FILE: {CORRUPT}")), "{content}");
        }
    }

    #[test]
    fn no_message_quotes_a_file() {
        let secret = KEY.lines().nth(1).unwrap();
        let encrypted =
            format!("-----BEGIN ENCRYPTED PRIVATE KEY-----\n{secret}\n-----END ENCRYPTED PRIVATE KEY-----");
        let both = format!("{CERTIFICATE}{KEY}");
        let half = format!("{KEY}-----BEGIN CERTIFICATE-----\n{secret}\n");
        for (content, messages) in [
            ("", ["contains no certificate", "contains no private key"]),
            (secret, ["contains no certificate", "contains no private key"]),
            (&half, ["is corrupt or incomplete", ""]),
            (&KEY.replace('M', "*"), ["contains no certificate", "is corrupt or incomplete"]),
            (&KEY.replace("-----END", ""), ["contains no certificate", "is corrupt or incomplete"]),
            (&both.replace('\n', ""), [CORRUPT; 2]),
            (&both.replace('\n', " "), [CORRUPT; 2]),
            (&both.replace('\n', "\\n"), [CORRUPT; 2]),
            (&format!("\n{both}").replace('\n', "\n    "), [CORRUPT; 2]),
            (&both.replace("-----\n", "----\n"), [CORRUPT; 2]),
            (&encrypted, ["contains no certificate", "has a password"]),
        ] {
            for (found, message) in read_both(content.as_bytes()).into_iter().zip(messages) {
                let text = found.err().unwrap_or_default();
                assert!(text.contains(message), "{text}");
                assert!(!text.contains(&secret[..12]) && !text.contains("45, 45"), "{text}");
            }
        }
    }
}
