//! Lists keys that need not be UTF-8. etcd's clients can create such keys.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::Deserialize;

use super::{Client, ClientError, Request, encoded};

/// The most keys that one request asks for.
const PAGE_KEYS: usize = 10_000;

/// A response of `GET /api/keys`.
#[derive(Deserialize)]
struct Page {
    items: Vec<Row>,
    more: bool,
}

/// A key in a listing. It has one of the fields.
#[derive(Deserialize)]
struct Row {
    key: Option<String>,
    key_base64: Option<String>,
}

impl Row {
    fn key(self) -> Option<Bytes> {
        self.key.map(Bytes::from).or_else(|| STANDARD.decode(self.key_base64?).ok().map(Bytes::from))
    }
}

impl Client {
    /// Returns the first `limit` keys with a prefix, including those that are not UTF-8.
    ///
    /// # Errors
    /// See [`ClientError`]. Release 0.1.0 responds with status 404.
    #[doc(hidden)]
    pub async fn binary_keys(&self, prefix: &str, limit: usize) -> Result<Vec<Bytes>, ClientError> {
        let prefix = encoded(prefix);
        let mut keys: Vec<Bytes> = Vec::new();
        loop {
            let count = PAGE_KEYS.min(limit - keys.len());
            let after = encoded(&keys.last().map(|key| STANDARD.encode(key)).unwrap_or_default());
            let path = format!("/api/keys?prefix={prefix}&values=false&limit={count}&after_base64={after}");
            let text = self.request(Request::Get { path: &path }).await?;
            let page: Page = serde_json::from_str(&text).map_err(|error| ClientError::Protocol {
                endpoint: "the server".to_owned(),
                detail: error.to_string(),
            })?;
            keys.extend(page.items.into_iter().filter_map(Row::key));
            if !page.more || keys.len() >= limit {
                return Ok(keys);
            }
        }
    }
}
