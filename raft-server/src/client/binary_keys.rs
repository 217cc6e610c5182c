//! Lists, reads and deletes keys that need not be UTF-8. etcd's clients can create such keys.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raft_node::client::{Client, ClientError, Request, encoded};
use raft_node::value::from_json;
use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;

use super::args::OutputFormat;
use super::execute::{not_found, print};
use super::{escape, format};
use crate::failure::Failure;

/// A response of `GET /api/keys`.
#[derive(Deserialize)]
struct Page {
    items: Vec<Box<RawValue>>,
}

#[derive(Deserialize)]
struct Row {
    value: Box<RawValue>,
}

/// Prints all keys with a prefix. In JSON, those that are not UTF-8 are in a list of their own.
pub(super) async fn list(client: &Client, prefix: &str, output: OutputFormat) -> Result<(), Failure> {
    let keys = match client.binary_keys(prefix, usize::MAX).await {
        // Release 0.1.0 lacks the endpoint, and has only text keys.
        Err(ClientError::Problem { status: 404, .. }) => {
            client.keys(prefix).await?.into_iter().map(Into::into).collect()
        }
        keys => keys?,
    };
    let keys = keys.iter().map(|key| str::from_utf8(key).map_err(|_| STANDARD.encode(key)));
    if output == OutputFormat::Text {
        let lines = keys.flat_map(|key| match key {
            Ok(text) => format::line(escape::line(text)),
            Err(base64) => format::line(json!({ "$base64": base64 })),
        });
        return print(&lines.collect::<Vec<u8>>());
    }
    let mut document = json!({ "keys": keys.clone().flatten().collect::<Vec<_>>() });
    let binary: Vec<_> = keys.filter_map(Result::err).collect();
    if !binary.is_empty() {
        document["keys_base64"] = json!(binary);
    }
    print(&format::line(document))
}

fn parse<T: for<'a> Deserialize<'a>>(text: &str) -> Result<T, ClientError> {
    serde_json::from_str(text).map_err(|error| ClientError::Protocol {
        endpoint: "the server".to_owned(),
        detail: error.to_string(),
    })
}

/// Prints the value of a key, or with `details` all its properties.
pub(super) async fn get(client: &Client, key: &str, details: bool, raw: bool) -> Result<(), Failure> {
    let path = format!("/api/keys?key_base64={}", encoded(&base64_in(key)));
    let mut page: Page = parse(&client.request(Request::Get { path: &path }).await?)?;
    let row = page.items.pop().ok_or_else(|| not_found(key))?;
    if details {
        return print(&format::line(row));
    }
    let value = from_json(parse::<Row>(row.get())?.value.get()).map_err(Failure::usage)?;
    print(&if raw { format::raw(&value) } else { format::plain_text(&value) })
}

/// Deletes a key.
pub(super) async fn delete(client: &Client, key: &str, output: OutputFormat) -> Result<(), Failure> {
    let body = json!({ "key_base64": base64_in(key) }).to_string();
    let response = client.request(Request::Post { path: "/api/delete", json: &body }).await?;
    if parse::<serde_json::Value>(&response)?["count"] == 0 {
        return Err(not_found(key));
    }
    print(&format::fields(&response, output, &["count", "revision"]))
}

/// Takes the Base64 from a line that `keys` or `watch` has printed. Other text is Base64 itself.
fn base64_in(key: &str) -> String {
    let printed: serde_json::Value = serde_json::from_str(key).unwrap_or_default();
    printed["$base64"].as_str().unwrap_or(key).to_owned()
}
