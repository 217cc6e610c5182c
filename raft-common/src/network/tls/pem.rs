//! Reads certificates and keys, and tolerates common formatting mistakes. No message quotes a file, because
//! it may have a private key in it.

use std::path::Path;

use bytes::Bytes;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use webpki::EndEntityCert;

use super::files::TlsError;
use crate::system::text;

const CORRUPT: &str = "what it contains is corrupt or incomplete: copy the file again";
const MISSING_LINE_ENDS: &str = "its line ends are lost: copy the file again (a shell keeps them in \
    \"$VARIABLE\", with the quotes)";

/// Reads the certificates in a file. There is at least one.
///
/// # Errors
/// When the file cannot be read, or contains no certificate or a corrupt one.
pub fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let content = read(file)?;
    let binary = CertificateDer::from(content.to_vec());
    if EndEntityCert::try_from(&binary).is_ok() {
        return Ok(vec![binary]);
    }
    let text = normalize(&content, "CERTIFICATE").map_err(|reason| unreadable(file, reason))?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    match found {
        Ok(found) if found.is_empty() => Err(TlsError::Empty { file: file.into(), what: "certificate" }),
        found => found.map_err(|_| unreadable(file, CORRUPT)),
    }
}

/// Reads the first private key in a file.
///
/// # Errors
/// When the file cannot be read, or contains no private key, a corrupt one, or one with a password.
pub fn private_key(file: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    let content = read(file)?;
    if let Ok(key) = PrivateKeyDer::try_from(content.to_vec()) {
        return Ok(key);
    }
    let text = normalize(&content, "PRIVATE KEY").map_err(|reason| unreadable(file, reason))?;
    // Both ways of writing such a key have this word.
    if text.contains("ENCRYPTED") {
        return Err(unreadable(file, "the key has a password: openssl pkey -in FILE -out NEW removes it"));
    }
    match PrivateKeyDer::pem_slice_iter(text.as_bytes()).next() {
        None => Err(TlsError::Empty { file: file.into(), what: "private key" }),
        Some(found) => found.map_err(|_| unreadable(file, CORRUPT)),
    }
}

fn unreadable(file: &Path, reason: &str) -> TlsError {
    TlsError::Unreadable { file: file.into(), reason: reason.to_owned() }
}

fn read(file: &Path) -> Result<Bytes, TlsError> {
    let bytes = std::fs::read(file).map_err(|error| unreadable(file, &error.to_string()))?;
    let decoded = text::decode(&bytes).map(|text| Bytes::from(text.into_owned()));
    Ok(decoded.unwrap_or_else(|_| bytes.into()))
}

/// Returns the parts of a PEM file whose names end so, in the form that the standard requires. Copied text
/// may have more blanks or fewer dashes.
///
/// # Errors
/// When the line ends are lost. Other programs do not read such a file either.
fn normalize(content: &[u8], wanted: &str) -> Result<String, &'static str> {
    let text = String::from_utf8_lossy(content);
    let mut rest = &*text;
    let mut normalize = String::new();
    while let Some((_, part)) = rest.split_once("-BEGIN ") {
        let (name, part) = part.split_once('-').unwrap_or((part, ""));
        // A truncated part ends where the next one begins.
        let end = part.find("-BEGIN ").unwrap_or(part.len());
        rest = &part[end..];
        if !name.ends_with(wanted) {
            continue;
        }
        let (body, end) =
            part[..end].split_once("-END ").map_or((&part[..end], ""), |(body, _)| (body, name));
        let body = body.trim_matches(['-', ' ', '\t']);
        if !body.starts_with(['\n', '\r']) {
            return Err(MISSING_LINE_ENDS);
        }
        normalize.extend(["-----BEGIN ", name, "-----\n"]);
        normalize.extend(body.chars().filter(|c| !c.is_whitespace()));
        normalize.extend(["\n-----END ", end, "-----\n"]);
    }
    Ok(normalize)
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

    #[test]
    fn pem_files_are_read_in_common_encodings() {
        let both = format!("Subject: CN = a\n{CERTIFICATE}{KEY}");
        let expected = read_both(both.as_bytes());
        let [Ok(certificate), Ok(key)] = &expected else { panic!("{expected:?}") };
        assert_eq!(read_both(certificate)[0].as_ref(), Ok(certificate));
        assert_eq!(read_both(key)[1].as_ref(), Ok(key));
        let utf16 = |text: &str| -> Vec<u8> { text.encode_utf16().flat_map(u16::to_le_bytes).collect() };
        for (how, content) in [
            ("Windows", both.replace('\n', "\r\n").into_bytes()),
            ("old Mac", both.replace('\n', "\r").into_bytes()),
            ("byte-order mark", format!("\u{feff}{both}").into_bytes()),
            ("UTF-16", utf16(&format!("\u{feff}{both}"))),
            ("indented", both.replace('\n', "\n    ").into_bytes()),
            ("empty lines", both.replace('\n', "\n\n").into_bytes()),
            ("copied without the first and last dash", both.replace("-----\n", "----\n").into_bytes()),
            ("a comment in Latin-1", [b"M\xfcller\n", both.as_bytes()].concat()),
            ("no last line end", both.trim_end().as_bytes().to_vec()),
        ] {
            assert_eq!(read_both(&content), expected, "{how}");
        }
    }

    #[test]
    fn no_message_quotes_a_file() {
        let secret = KEY.lines().nth(1).unwrap();
        let encrypted =
            format!("-----BEGIN ENCRYPTED PRIVATE KEY-----\n{secret}\n-----END ENCRYPTED PRIVATE KEY-----");
        let both = format!("{CERTIFICATE}{KEY}");
        let half = format!("-----BEGIN CERTIFICATE-----\n{secret}\n{KEY}");
        for (content, messages) in [
            ("", ["contains no certificate", "contains no private key"]),
            (secret, ["contains no certificate", "contains no private key"]),
            (&half, ["is corrupt or incomplete", ""]),
            (&KEY.replace('M', "*"), ["contains no certificate", "is corrupt or incomplete"]),
            (&KEY.replace("-----END", ""), ["contains no certificate", "is corrupt or incomplete"]),
            (&both.replace('\n', ""), ["line ends are lost"; 2]),
            (&both.replace('\n', " "), ["line ends are lost"; 2]),
            (&both.replace('\n', "\\n"), ["line ends are lost"; 2]),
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
