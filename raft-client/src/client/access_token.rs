//! Access tokens, and loading them from the environment or a file.

use std::fmt;
use std::path::Path;
use std::str::FromStr;

use hyper::header::HeaderValue;

use raft_common::system::secrets::shown_path;
use raft_common::system::setting_text::{self, trim_path, trim_setting};
use raft_common::system::{setting_file, text};

/// The longest token.
const MAX_LEN: usize = 512;

/// An access token: 1 to 512 visible ASCII characters. `Debug` and errors do not show it.
#[derive(Clone, PartialEq, Eq)]
pub struct Token {
    header: HeaderValue,
}

/// Why there is no usable token. The message names the source, and does not show the token.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{origin} {reason}")]
#[non_exhaustive]
pub struct TokenError {
    origin: String,
    reason: String,
}

impl Token {
    /// Reads a token from a file. Blanks, line ends, quotes and a byte-order mark around it do not matter. If
    /// there are several lines, as in the file of a node that accepts several tokens, the first one counts.
    ///
    /// # Errors
    /// When the file cannot be read, or does not contain a token.
    pub fn from_file(path: impl AsRef<Path>) -> Result<Token, TokenError> {
        let path = path.as_ref();
        Token::in_file(path, format!("the token in {}", shown_path(path)))
    }

    /// Returns the token in `RAFT_TOKEN`, or else in the file that `RAFT_TOKEN_FILE` names; `None` if neither
    /// is set.
    ///
    /// # Errors
    /// When the variable or the file does not contain a token.
    pub fn from_environment() -> Result<Option<Token>, TokenError> {
        let variable = |name: &str| setting_text::variable(name).filter(|value| !value.is_empty());
        if let Some(value) = variable("RAFT_TOKEN") {
            return Token::read(&value.to_string_lossy(), "the token in RAFT_TOKEN").map(Some);
        }
        let Some(value) = variable("RAFT_TOKEN_FILE") else { return Ok(None) };
        let path = trim_path(&value);
        Token::in_file(path, format!("the token in {} (RAFT_TOKEN_FILE)", shown_path(path))).map(Some)
    }

    fn in_file(path: &Path, origin: String) -> Result<Token, TokenError> {
        let bytes = match setting_file::read(path) {
            Ok(bytes) => bytes,
            Err(error) => return Err(TokenError { origin, reason: format!("cannot be read: {error}") }),
        };
        match text::decode(&bytes) {
            Ok(text) if text.trim_start().starts_with('{') => Token::read(&text, &origin),
            Ok(text) => {
                let first = text.lines().find(|line| !trim_setting(line).is_empty());
                Token::read(first.unwrap_or_default(), &origin)
            }
            Err(error) => Err(TokenError { origin, reason: error.to_string() }),
        }
    }

    /// Reads a token. `origin` begins the sentence that says what is wrong with it.
    pub(crate) fn read(text: &str, origin: &str) -> Result<Token, TokenError> {
        let saved = saved(text);
        let token = saved.as_deref().unwrap_or_else(|| trim_setting(text));
        let reason = if token.is_empty() {
            "is empty"
        } else if !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            "has a blank, a control character or a letter beyond ASCII in it"
        } else if token.len() > MAX_LEN {
            "is longer than 512 characters"
        } else {
            let header = HeaderValue::from_str(&format!("Bearer {token}"));
            let mut header = header.expect("visible ASCII characters can stand in a header");
            header.set_sensitive(true);
            return Ok(Token { header });
        };
        Err(TokenError { origin: origin.to_owned(), reason: reason.to_owned() })
    }

    /// Returns the token itself, which is a secret.
    pub fn text(&self) -> &str {
        // The header was built from a string.
        self.header.to_str().ok().and_then(|header| header.strip_prefix("Bearer ")).unwrap_or_default()
    }

    /// The value of the header `Authorization`.
    pub(crate) fn header(&self) -> &HeaderValue {
        &self.header
    }
}

/// Returns the token in the JSON with which it was created, or in a line for the environment.
fn saved(text: &str) -> Option<String> {
    #[derive(serde::Deserialize)]
    struct Created {
        token: String,
    }
    let text = trim_setting(text);
    if text.starts_with('{') {
        return serde_json::from_str(text).ok().map(|created: Created| created.token);
    }
    let line = text.strip_prefix("export ").unwrap_or(text);
    line.strip_prefix("RAFT_TOKEN=").map(|token| trim_setting(token).to_owned())
}

impl FromStr for Token {
    type Err = TokenError;

    /// Reads a token as it stands in a file: what surrounds it does not matter.
    fn from_str(text: &str) -> Result<Token, TokenError> {
        Token::read(text, "the token")
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(…)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_trimmed() {
        let expected: Token = "s3cret/+=".parse().unwrap();
        assert_eq!(expected.header(), "Bearer s3cret/+=");
        let file = tempfile::NamedTempFile::new().unwrap();
        let utf16: Vec<u8> = "\u{feff}s3cret/+=\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        let texts =
            ["s3cret/+=\n", "s3cret/+=\r\n", "\u{feff}s3cret/+=", " \"s3cret/+=\" \n", "\n's3cret/+='\nnext"];
        let saved = [
            "RAFT_TOKEN=s3cret/+=\n",
            "export RAFT_TOKEN='s3cret/+='",
            r#"{"name":"web","token":"s3cret/+=","role":"read","prefixes":[]}"#,
            "{\n  \"token\": \"s3cret/+=\"\n}\n",
        ];
        for text in saved {
            std::fs::write(file.path(), text).unwrap();
            assert_eq!(Token::from_file(file.path()).unwrap(), expected, "{text}");
            assert_eq!(text.parse::<Token>().unwrap(), expected, "{text}");
        }
        for bytes in texts.iter().map(|text| text.as_bytes()).chain([&utf16[..]]) {
            std::fs::write(file.path(), bytes).unwrap();
            assert_eq!(Token::from_file(file.path()).unwrap(), expected, "{bytes:?}");
        }
    }

    #[test]
    fn invalid_tokens_are_refused_and_redacted() {
        let long = "s3cret".repeat(100);
        let file = tempfile::NamedTempFile::new().unwrap();
        for (text, why) in [
            ("", "empty"),
            (" \r\n", "empty"),
            ("s3cret s3cret", "blank"),
            ("s3cret\ts3cret", "blank"),
            ("s3cret\u{7}s3cret", "control character"),
            ("s3crét", "beyond ASCII"),
            (&long, "longer than 512"),
        ] {
            std::fs::write(file.path(), text).unwrap();
            let error = Token::from_file(file.path()).unwrap_err().to_string();
            assert!(error.starts_with(&format!("the token in {} ", file.path().display())), "{error}");
            assert!(error.contains(why) && !error.contains("s3cr"), "{error}");
        }
        let error = Token::from_file("/nowhere/token").unwrap_err().to_string();
        assert!("s3cret\ns3cret".parse::<Token>().is_err());
        assert!(error.starts_with("the token in /nowhere/token cannot be read: "), "{error}");
    }

    #[test]
    fn debug_output_redacts_the_token() {
        let token: Token = "s3cret".parse().unwrap();
        let shown = format!("{token:?}{:?}", token.header());
        assert!(!shown.contains("s3cret"), "{shown}");
    }
}
