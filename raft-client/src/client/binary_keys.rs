//! Lists keys that need not be UTF-8. etcd's clients can create such keys.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use raft_common::api::rows::Row;
use serde::Deserialize;

use super::{Client, ClientError, Request, encoded};

/// The most keys that one request asks for.
const PAGE_KEYS: usize = 10_000;

/// A response of `GET /api/keys`.
#[derive(Deserialize)]
struct Page<'a> {
    #[serde(borrow)]
    items: Vec<Row<'a>>,
    more: bool,
}

impl Client {
    /// Returns the first `limit` keys with a prefix, including those that are not UTF-8.
    ///
    /// # Errors
    /// See [`ClientError`].
    #[doc(hidden)]
    pub async fn binary_keys(&self, prefix: &str, limit: usize) -> Result<Vec<Bytes>, ClientError> {
        let prefix = encoded(prefix);
        let mut keys: Vec<Bytes> = Vec::new();
        loop {
            let count = PAGE_KEYS.min(limit - keys.len());
            let after = encoded(&keys.last().map(|key| STANDARD.encode(key)).unwrap_or_default());
            let path = format!("/api/keys?prefix={prefix}&values=false&limit={count}&after_base64={after}");
            let body = Bytes::from(self.send_request(Request::Get { path: &path }).await?);
            let malformed = |detail| ClientError::Protocol { endpoint: "the server".to_owned(), detail };
            let page: Page<'_> =
                serde_json::from_slice(&body).map_err(|error| malformed(error.to_string()))?;
            for row in page.items {
                keys.push(row.decode(&body).map_err(malformed)?.key);
            }
            if !page.more || keys.len() >= limit {
                return Ok(keys);
            }
        }
    }
}
