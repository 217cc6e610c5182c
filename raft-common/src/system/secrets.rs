//! Keeps keys and tokens out of messages.

use std::borrow::Cow;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use raft_core::types::is_name;

/// Returns a path for a message. People also give a key or token where the path of its file belongs, and no
/// message shows that.
#[must_use]
pub fn shown_path(path: &Path) -> Cow<'_, str> {
    let text = path.to_string_lossy();
    if path.exists() { text } else { Cow::Owned(shown(&text).to_owned()) }
}

/// Returns the text of a setting for a message, unless it may be secret.
#[must_use]
pub fn shown(text: &str) -> &str {
    if may_be_secret(text) { "(not shown, because it may be secret)" } else { text }
}

/// Whether this text, which stands where a setting belongs, may be a key or a token. Those that no node has
/// created are long and have digits. Long addresses have a dot or a colon. Long paths have one, too, or begin
/// with a slash, or have slashes and no capital letters.
#[must_use]
fn may_be_secret(text: &str) -> bool {
    let is_like_one = text.len() >= 16 && text.contains(|c: char| c.is_ascii_digit());
    let is_path =
        text.starts_with('/') || text.contains('/') && !text.contains(|c: char| c.is_ascii_uppercase());
    text.contains("BEGIN ")
        || created_tokens(text).next().is_some()
        || is_like_one && !is_path && !text.contains(['.', ':'])
}

/// Leaves keys, and tokens that a node has created, out of a message that quotes what somebody typed.
#[must_use]
pub fn without_secrets(message: &str) -> String {
    let mut parts = message.split("-----BEGIN ");
    let mut shown = parts.next().unwrap_or_default().to_owned();
    for key in parts {
        let after = key.split_once("-----END ").and_then(|(_, end)| end.split_once("-----"));
        shown.extend(["…", after.map_or("", |(_, after)| after)]);
    }
    for token in created_tokens(message) {
        shown = shown.replace(token, "…");
    }
    shown
}

/// Finds the tokens that a node has created.
fn created_tokens(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && !['_', '.', '-'].contains(&c));
    words.map(|word| word.trim_end_matches('.')).filter(|word| is_created_token(word))
}

/// The random bytes of a token that a node creates.
pub const TOKEN_BYTES: usize = 32;

/// Whether a node has created this token. It is `NAME.SECRET`.
pub fn is_created_token(text: &str) -> bool {
    text.rsplit_once('.').is_some_and(|(name, secret)| {
        is_name(name) && URL_SAFE_NO_PAD.decode(secret).is_ok_and(|secret| secret.len() == TOKEN_BYTES)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_instead_of_a_path_is_not_shown() {
        let key = "-----BEGIN PRIVATE KEY-----\nMC4CAQAwBQYDK2VwBCIEIA/pRu9yM3P4K9NZF39o7uYwds2r\n";
        let created = format!("web.{}", URL_SAFE_NO_PAD.encode([0xa7; TOKEN_BYTES]));
        let with_more = format!("Bearer {created}.");
        for secret in [
            key,
            &key[28..],
            "0123456789abcdef",
            "MC4CAQAwBQYDK2VwBCIEIA/pRu9yM3P4K9NZF39o",
            &created,
            &with_more,
        ] {
            assert!(!shown_path(Path::new(secret)).contains(&secret[..9]), "{secret}");
        }
        for path in
            ["", "ca.crt", "token", "/run/secrets/token0123", "raft-certs/node_0.crt", "../t/token0123456"]
        {
            assert_eq!(shown_path(Path::new(path)), path);
        }
        assert_eq!(shown_path(Path::new("secrets/cluster1/token")), "secrets/cluster1/token");
    }

    #[test]
    fn a_message_quotes_no_secret() {
        let typed =
            "unexpected argument '-----BEGIN PRIVATE KEY-----\nMC4C\n-----END PRIVATE KEY-----' found";
        assert_eq!(without_secrets(typed), "unexpected argument '…' found");
        assert_eq!(without_secrets(&typed.repeat(2)), "unexpected argument '…' found".repeat(2));
        assert_eq!(without_secrets("'-----BEGIN PRIVATE KEY-----\nMC4C'"), "'…", "one that was cut off");
        let token = format!("app.1.{}", URL_SAFE_NO_PAD.encode([0; TOKEN_BYTES]));
        let typed = format!("{token}: no https://{token}@10.0.0.1:12000, and no '{token}'. Not {token}.");
        assert_eq!(without_secrets(&typed), "…: no https://…@10.0.0.1:12000, and no '…'. Not ….");
    }
}
