//! `client du`: prints the size of each folder and key below a prefix.

use raft_node::client::{Request, encoded};
use raft_node::store::Store;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::args::OutputFormat;
use super::read::explain_wildcard;
use super::stdio::print;
use super::{escape, format};
use crate::failure::Failure;
use crate::text_table::format_table;

/// A response of `GET /api/dashboard/sizes`.
#[derive(Deserialize)]
struct Page {
    entries: Vec<Entry>,
    more: bool,
}

#[derive(Deserialize, Serialize)]
struct Entry {
    #[serde(flatten)]
    name: Name,
    keys: u64,
    bytes: u64,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
enum Name {
    Prefix(String),
    Key(String),
    KeyBase64(String),
}

impl Name {
    /// Returns the parameter for the page that follows this entry.
    fn as_after(&self) -> String {
        match self {
            Name::Prefix(name) | Name::Key(name) => format!("&after={}", encoded(name)),
            Name::KeyBase64(name) => format!("&after_base64={}", encoded(name)),
        }
    }

    /// Returns the name as `keys` prints it.
    fn printed(&self) -> String {
        match self {
            Name::Prefix(name) | Name::Key(name) => escape::line(name).into_owned(),
            Name::KeyBase64(name) => json!({ "$base64": name }).to_string(),
        }
    }
}

/// Prints the entries in the order of their keys, and then their total.
pub(super) async fn run(store: &Store, prefix: &str, output: OutputFormat) -> Result<(), Failure> {
    let entries = read_entries(store, prefix).await?;
    if entries.is_empty() {
        explain_wildcard(prefix);
    }
    let keys: u64 = entries.iter().map(|entry| entry.keys).sum();
    let bytes: u64 = entries.iter().map(|entry| entry.bytes).sum();
    if output == OutputFormat::Json {
        return print(&format::line(json!({ "entries": entries, "keys": keys, "bytes": bytes })));
    }
    let row = |entry: &Entry| [entry.bytes.to_string(), entry.keys.to_string(), entry.name.printed()];
    let total = [bytes.to_string(), keys.to_string(), "(total)".to_owned()];
    print(format_table(["BYTES", "KEYS", "NAME"], entries.iter().map(row).chain([total])).as_bytes())
}

async fn read_entries(store: &Store, prefix: &str) -> Result<Vec<Entry>, Failure> {
    let mut entries: Vec<Entry> = Vec::new();
    loop {
        let after = entries.last().map(|last| last.name.as_after()).unwrap_or_default();
        let path = format!("/api/dashboard/sizes?prefix={}{after}", encoded(prefix));
        let body = store.request(Request::Get { path: &path }).await?;
        let page: Page = serde_json::from_str(&body)
            .map_err(|error| Failure::general(format!("cannot read the node's response: {error}")))?;
        entries.extend(page.entries);
        if !page.more {
            return Ok(entries);
        }
    }
}
