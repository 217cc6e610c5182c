//! The settings for access control and cross-origin requests.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use hyper::Uri;

use raft_common::system::secrets::shown;

/// Whether clients need a token.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AccessMode {
    /// They do, once the node has a token file.
    #[default]
    Required,
    /// The node checks the tokens that it gets, and accepts callers without one. This is for the time in
    /// which a cluster with clients begins to use tokens, one node at a time.
    Optional,
}

impl FromStr for AccessMode {
    type Err = String;

    fn from_str(text: &str) -> Result<AccessMode, String> {
        match text.to_ascii_lowercase().as_str() {
            "optional" => Ok(AccessMode::Optional),
            "required" => Ok(AccessMode::Required),
            _ => Err(format!("{:?} is not optional or required", shown(text))),
        }
    }
}

/// Which clients may use a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Access {
    /// The file with the root token, which is the same on all nodes. `None` disables authentication, unless
    /// the cluster already requires tokens.
    pub token_file: Option<PathBuf>,
    /// Whether clients need a token.
    pub mode: AccessMode,
}

impl Access {
    /// Whether the node refuses everybody without a token, whatever it knows of the cluster.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.token_file.is_some() && self.mode == AccessMode::Required
    }
}

/// The web pages of other servers that may use a node: none by default. Parsed from a list of origins such as
/// `http://localhost:5173,https://app.example`, or `*` for all pages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AllowedOrigins(Vec<String>);

const ANY_ORIGIN: &str = "*";

impl AllowedOrigins {
    /// Whether pages of this origin, as browsers write it, are among them.
    pub(crate) fn has(&self, origin: &str) -> bool {
        self.0.iter().any(|allowed| allowed == ANY_ORIGIN || allowed == origin)
    }

    /// Returns the `HOST` or `HOST:PORT` of each origin.
    pub(crate) fn hosts(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter_map(|origin| Some(origin.split_once("://")?.1))
    }
}

impl fmt::Display for AllowedOrigins {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join(","))
    }
}

impl FromStr for AllowedOrigins {
    type Err = String;

    fn from_str(text: &str) -> Result<AllowedOrigins, String> {
        let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
        let read = |part| {
            normalize_origin(part).ok_or_else(|| {
                format!("{part:?} is no origin: write it as http://localhost:5173, or * for all pages")
            })
        };
        parts.map(read).collect::<Result<_, _>>().map(AllowedOrigins)
    }
}

/// Returns an origin in lower case, without the usual port and without a slash at its end.
fn normalize_origin(text: &str) -> Option<String> {
    if text == ANY_ORIGIN {
        return Some(ANY_ORIGIN.to_owned());
    }
    let uri: Uri = text.parse().ok()?;
    let scheme = uri.scheme_str()?;
    let authority = uri.authority()?;
    let host = authority.host();
    let is_whole = uri.path_and_query().is_none_or(|rest| rest == "/");
    let port = match (scheme, authority.as_str().strip_prefix(host)?.strip_prefix(':')) {
        (_, None) if authority.as_str() == host => String::new(),
        ("http", Some("80")) | ("https", Some("443")) => String::new(),
        (_, port) => format!(":{}", port?.parse::<u16>().ok()?),
    };
    let is_origin = is_whole && !host.is_empty() && !host.contains('*');
    is_origin.then(|| format!("{scheme}://{host}{port}").to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origins_are_parsed_in_common_spellings() {
        let origins: AllowedOrigins =
            "http://localhost:5173/, HTTPS://App.Example:443,http://[::1]:80,capacitor://localhost,"
                .parse()
                .unwrap();
        let expected = "http://localhost:5173,https://app.example,http://[::1],capacitor://localhost";
        assert_eq!(origins.to_string(), expected);
        assert!(origins.has("https://app.example") && !origins.has("https://app.example:444"));
        assert!(origins.hosts().eq(["localhost:5173", "app.example", "[::1]", "localhost"]));
        assert!("*".parse::<AllowedOrigins>().unwrap().has("null"));
        assert!(!AllowedOrigins::default().has("null"));
        for bad in [
            "localhost",
            "localhost:5173",
            "http://a/b",
            "http://*.a",
            "http://u@a",
            "http://a:x",
            "http://",
            "null",
        ] {
            assert!(bad.parse::<AllowedOrigins>().unwrap_err().contains("no origin"), "{bad}");
        }
    }
}
