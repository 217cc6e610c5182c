//! Lists, reads and deletes keys that need not be UTF-8. etcd's clients can create such keys.

use raft_node::client::{Client, ClientError, Request};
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
struct Page<T> {
    items: Vec<T>,
    more: bool,
}

/// A key in a listing. It has one of the fields.
#[derive(Deserialize)]
struct ListedKey {
    key: Option<String>,
    key_base64: Option<String>,
}

#[derive(Deserialize)]
struct Row {
    value: Box<RawValue>,
}

/// Prints all keys with a prefix. In JSON, those that are not UTF-8 are in a list of their own.
pub(super) async fn list(client: &Client, prefix: &str, output: OutputFormat) -> Result<(), Failure> {
    let keys = match read_keys(client, prefix).await {
        // Release 0.1.0 lacks the endpoint, and has only text keys.
        Err(ClientError::Problem { status: 404, .. }) => {
            let keys = client.keys(prefix).await?.into_iter();
            keys.map(|key| ListedKey { key: Some(key), key_base64: None }).collect()
        }
        keys => keys?,
    };
    if output == OutputFormat::Text {
        let line = |listed: &ListedKey| match &listed.key {
            Some(key) => format::line(escape::line(key)),
            None => format::line(json!({ "$base64": listed.key_base64 })),
        };
        return print(&keys.iter().flat_map(line).collect::<Vec<u8>>());
    }
    let mut document = json!({ "keys": keys.iter().filter_map(|it| it.key.as_ref()).collect::<Vec<_>>() });
    let binary: Vec<_> = keys.iter().filter_map(|it| it.key_base64.as_ref()).collect();
    if !binary.is_empty() {
        document["keys_base64"] = json!(binary);
    }
    print(&format::line(document))
}

async fn read_keys(client: &Client, prefix: &str) -> Result<Vec<ListedKey>, ClientError> {
    let mut keys: Vec<ListedKey> = Vec::new();
    loop {
        let after = match keys.last() {
            Some(ListedKey { key: Some(key), .. }) => format!("&after={}", encoded(key)),
            Some(ListedKey { key_base64: Some(key), .. }) => format!("&after_base64={}", encoded(key)),
            _ => String::new(),
        };
        let page = read_page(client, &format!("values=false&prefix={}{after}", encoded(prefix))).await?;
        keys.extend(page.items);
        if !page.more {
            return Ok(keys);
        }
    }
}

async fn read_page<T: for<'a> Deserialize<'a>>(client: &Client, query: &str) -> Result<Page<T>, ClientError> {
    parse(&client.request(Request::Get { path: &format!("/api/keys?{query}") }).await?)
}

fn parse<T: for<'a> Deserialize<'a>>(text: &str) -> Result<T, ClientError> {
    serde_json::from_str(text).map_err(|error| ClientError::Protocol {
        endpoint: "the server".to_owned(),
        detail: error.to_string(),
    })
}

/// Prints the value of a key, or with `details` all its properties.
pub(super) async fn get(client: &Client, key: &str, details: bool, raw: bool) -> Result<(), Failure> {
    let query = format!("key_base64={}", encoded(&base64_in(key)));
    let row: Box<RawValue> = read_page(client, &query).await?.items.pop().ok_or_else(|| not_found(key))?;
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

fn encoded(text: &str) -> String {
    percent_encoding::utf8_percent_encode(text, percent_encoding::NON_ALPHANUMERIC).to_string()
}
