//! The root tokens in a node's token file, and peer authentication with them.
//!
//! Members without certificates authenticate each other with an HMAC that is keyed by a token. The file can
//! have several tokens, one per line. A node accepts all of them. It sends the first, and falls back to the
//! others if that is rejected. This allows a rolling rotation of the token.

use std::path::Path;

use hyper::header::HeaderValue;
use raft_common::system::secrets::is_created_token;
use raft_common::system::setting_text::trim_setting;
use raft_common::system::{setting_file, text};
use raft_core::types::NodeId;
use ring::hmac::{HMAC_SHA256, Key, sign, verify};

use super::{constant_time_eq, hash};
use crate::api::error::StartError;
use crate::client::Token;

/// The scheme of the code in the header `Authorization`.
const SCHEME: &str = "Raft ";

/// A shorter token could be guessed.
const MIN_TOKEN_LEN: usize = 16;

/// The tokens in a node's file. There is at least one.
pub(crate) struct NodeTokens(Vec<NodeToken>);

struct NodeToken {
    token: Token,
    key: Key,
    hash: [u8; 32],
}

impl std::fmt::Debug for NodeTokens {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("NodeTokens")
    }
}

impl NodeTokens {
    /// Reads a token file.
    ///
    /// # Errors
    /// When the file cannot be read, contains no token, or one that is too short.
    pub(super) fn from_file(file: &Path) -> Result<NodeTokens, StartError> {
        let unusable = |reason: String| StartError::TokenFile { file: file.to_owned(), reason };
        let bytes = setting_file::read(file).map_err(|error| unusable(format!("cannot be read: {error}")))?;
        let text = text::decode(&bytes).map_err(|error| unusable(error.to_string()))?;
        let mut secrets = Vec::new();
        for (number, line) in (1..).zip(text.lines()).filter(|(_, line)| !trim_setting(line).is_empty()) {
            let token: Token = line.parse().map_err(|_| {
                unusable(format!(
                    "has no token in line {number}, but something with whitespace or non-ASCII \
                 characters"
                ))
            })?;
            if token.text().len() < MIN_TOKEN_LEN {
                return Err(unusable(format!(
                    "has a token of less than {MIN_TOKEN_LEN} characters in line {number}, which can be \
                     guessed: openssl rand -hex 32 makes a good one"
                )));
            }
            // Whoever has a token of the file may do everything.
            if is_created_token(token.text()) {
                return Err(unusable(format!(
                    "has a client's token in line {number}: give the node the file that all nodes of the \
                     cluster have"
                )));
            }
            let key = Key::new(HMAC_SHA256, token.text().as_bytes());
            secrets.push(NodeToken { key, hash: hash(token.text()), token });
        }
        if secrets.is_empty() {
            return Err(unusable("is empty: openssl rand -hex 32 makes a good token".to_owned()));
        }
        Ok(NodeTokens(secrets))
    }

    /// Returns the tokens in the order of the file.
    pub(crate) fn tokens(&self) -> impl Iterator<Item = &Token> {
        self.0.iter().map(|secret| &secret.token)
    }

    /// Whether this is the hash of a token in the file.
    pub(super) fn is_token(&self, hash: &[u8; 32]) -> bool {
        self.0.iter().any(|secret| constant_time_eq(&secret.hash, hash))
    }

    /// Returns the header with which `from` proves to `to` that it is a member, by the token at this
    /// position. After the last token comes the first again.
    pub(crate) fn prove(&self, position: usize, from: &NodeId, to: &NodeId) -> HeaderValue {
        let code = sign(&self.0[position % self.0.len()].key, statement(from, to).as_bytes());
        let text = code.as_ref().iter().fold(SCHEME.to_owned(), |text, byte| format!("{text}{byte:02x}"));
        let mut header = HeaderValue::from_str(&text).expect("hexadecimal digits can stand in a header");
        header.set_sensitive(true);
        header
    }

    /// Whether a header proves to `to` that `from` is a member.
    pub(super) fn verify_proof(&self, header: &HeaderValue, from: &NodeId, to: &NodeId) -> bool {
        let code = header.to_str().ok().and_then(|text| text.strip_prefix(SCHEME)).and_then(decode);
        let statement = statement(from, to);
        code.is_some_and(|code| {
            self.0.iter().any(|secret| verify(&secret.key, statement.as_bytes(), &code).is_ok())
        })
    }
}

fn statement(from: &NodeId, to: &NodeId) -> String {
    format!("raft member {from} to {to}")
}

fn decode(text: &str) -> Option<Vec<u8>> {
    let digits = text.as_bytes().chunks(2).map(std::str::from_utf8);
    digits.map(|digits| u8::from_str_radix(digits.ok()?, 16).ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::super::create;
    use super::*;

    fn node_tokens(text: &[u8]) -> Result<NodeTokens, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();
        let name = file.path().display().to_string();
        NodeTokens::from_file(file.path()).map_err(|error| error.to_string().replace(&name, "FILE"))
    }

    #[test]
    fn only_the_same_file_proves_a_member_and_only_to_one_other() {
        let [a, b, c] = ["a", "b", "c"].map(|id| NodeId::new(id).unwrap());
        let ours = node_tokens(b"0123456789abcdef").unwrap();
        let proof = ours.prove(0, &a, &b);
        let both = node_tokens(b"\xef\xbb\xbfthe-one-after-this\r\n\r\n\"0123456789abcdef\"\r\n").unwrap();
        assert!(both.verify_proof(&proof, &a, &b));
        let proofs = [0, 1, 2, 3].map(|position| ours.verify_proof(&both.prove(position, &a, &b), &a, &b));
        assert_eq!(proofs, [false, true, false, true]);
        assert!(!node_tokens(b"another-long-token").unwrap().verify_proof(&proof, &a, &b));
        assert!(!ours.verify_proof(&proof, &b, &a) && !ours.verify_proof(&proof, &a, &c));
        for bad in ["Bearer 0123456789abcdef", "Raft ", "Raft 0", "Raft zz", "Raft \u{e9}\u{e9}", "Raft 00"] {
            let header = HeaderValue::from_bytes(bad.as_bytes()).unwrap();
            assert!(!ours.verify_proof(&header, &a, &b), "{bad}");
        }
        assert!(!format!("{ours:?}{proof:?}").contains("0123"));
    }

    #[test]
    fn a_file_that_protects_nothing_is_refused() {
        for (text, expected) in [
            (&b"\n\r\n"[..], "is empty"),
            (b"0123456789abcdef\nshort\n", "less than 16 characters in line 2"),
            (b"0123456789 abcdef\n", "no token in line 1"),
            (create("app").unwrap().0.as_bytes(), "a client's token in line 1"),
            (b"0123456789abcdef\xff", "UTF-8"),
        ] {
            let error = node_tokens(text).unwrap_err();
            assert!(error.starts_with("the token file FILE ") && error.contains(expected), "{error}");
            assert!(!error.contains("0123") && !error.contains("short"), "{error}");
        }
    }
}
