//! `client inspect --compare`: finds where two replicas of an in-memory Python object differ.
//!
//! It compares their latest snapshots, as the nodes do for `copies_differ`. Those have the same log index,
//! whereas pages of the live objects would also differ by the commands between two requests.

use std::collections::{BTreeMap, BTreeSet};

use raft_node::client::{Client, ClientError, Consistency};
use raft_node::core::parts::SnapshotObjects;
use raft_node::core::snapshot::{Piece, Reader};
use serde_json::value::RawValue;
use serde_json::{from_str, json};

use super::args::OutputFormat;
use super::stdio::print;
use super::{escape, format};
use crate::failure::Failure;
use crate::text_table::align_columns;

const MAX_ROWS: usize = 50;
const MAX_VALUE_CHARS: usize = 120;

/// The children of a value by their index or key, as JSON. Its length comes first, to keep numbers in order.
type Children<'a> = BTreeMap<(usize, String), &'a str>;

pub(super) async fn run(
    client: &Client,
    name: &str,
    nodes: [&str; 2],
    output: OutputFormat,
) -> Result<(), Failure> {
    let (index, ours) = object_snapshot(client, name, nodes[0]).await?;
    let (other_index, theirs) = object_snapshot(client, name, nodes[1]).await?;
    let (Some(ours), Some(theirs), true) = (parts(&ours), parts(&theirs), index == other_index) else {
        return Err(Failure::general(format!(
            "the latest snapshots, of log indexes {index} and {other_index}, do not have {name} at the same \
             index: run `client snapshot`, and retry"
        )));
    };
    // The first element is not compared: it has the log index and the version.
    let rows: Vec<_> = (1..ours.len().max(theirs.len()))
        .flat_map(|at| differences("", ours.get(at).copied(), theirs.get(at).copied(), MAX_ROWS))
        .collect();
    let columns = ["Path", nodes[0], nodes[1]].map(str::to_owned).to_vec();
    if output == OutputFormat::Json {
        let document = json!({ "index": index, "columns": columns, "rows": rows });
        return print(&format::line(escape::json(&document.to_string())));
    } else if rows.is_empty() {
        return print(&format::line(format!(
            "no difference in the snapshot of log index {index}. To include later commands, run \
             `client snapshot`, and retry"
        )));
    }
    let escaped = |row: &Vec<String>| row.iter().map(|text| escape::cell(text)).collect::<Vec<String>>();
    print(align_columns(&std::iter::once(&columns).chain(&rows).map(escaped).collect::<Vec<_>>()).as_bytes())
}

/// Downloads a member's latest snapshot. Returns its log index, and the state of an in-memory Python
/// object, which is empty if the snapshot lacks it.
async fn object_snapshot(client: &Client, name: &str, node: &str) -> Result<(u64, Vec<u8>), ClientError> {
    let mut backup = client.only_member(node).await?.with_consistency(Consistency::Stale).backup().await?;
    let mut reader = Reader::new(node.to_owned());
    let mut found = SnapshotObjects::default();
    let mut state = Vec::new();
    while let Some(part) = backup.next().await? {
        reader.feed(part);
        // The download has verified the checksums.
        while let Ok(Some(piece)) = reader.next_piece() {
            let (Piece::Machine(piece), count) = (piece, found.objects.len()) else { continue };
            found.add_piece(&piece);
            if found.objects.len() == count && found.objects.last().is_some_and(|it| it.name() == name) {
                state.extend_from_slice(SnapshotObjects::content(&piece));
            }
        }
    }
    Ok((backup.finish()?.index.0, state))
}

/// Splits a snapshot, as `raft_py._objects.snapshots` writes it, into its elements.
fn parts(snapshot: &[u8]) -> Option<Vec<&str>> {
    let text = str::from_utf8(snapshot).ok()?;
    let with_references = from_str::<BTreeMap<&str, &RawValue>>(text).unwrap_or_default();
    let state = with_references.get("state").map_or(text, |state| state.get());
    Some(from_str::<Vec<&RawValue>>(state).ok()?.into_iter().map(RawValue::get).collect())
}

/// Returns the path and both values of the first difference in each child, up to `limit`.
fn differences(path: &str, ours: Option<&str>, theirs: Option<&str>, limit: usize) -> Vec<Vec<String>> {
    if ours == theirs {
        return Vec::new();
    }
    if let (Some((kind, a)), Some((other_kind, b))) = (ours.and_then(children), theirs.and_then(children))
        && kind == other_kind
    {
        let steps = a.keys().chain(b.keys()).collect::<BTreeSet<_>>().into_iter();
        let found = steps.flat_map(|it| {
            differences(&format!("{path}[{}]", it.1), a.get(it).copied(), b.get(it).copied(), 1)
        });
        return found.take(limit).collect();
    }
    let preview = |value: Option<&str>| {
        let text = value.unwrap_or("(missing)");
        text.char_indices()
            .nth(MAX_VALUE_CHARS)
            .map_or(text.to_owned(), |(end, _)| format!("{}…", &text[..end]))
    };
    vec![vec![path.to_owned(), preview(ours), preview(theirs)]]
}

/// Returns the type and the children of an encoded value. Scalars stay text, so that no number is rounded.
///
/// Only the order of a dictionary may be lost, which the nodes ignore too (`raft-py/src/state_digest.rs`).
/// For `None`, the caller compares the whole text.
fn children(value: &str) -> Option<(String, Children<'_>)> {
    if let Ok(items) = from_str::<Vec<&RawValue>>(value) {
        let items = items.into_iter().enumerate().map(|(at, it)| child(at.to_string(), it));
        return Some(("list".to_owned(), items.collect()));
    }
    let fields: BTreeMap<String, &RawValue> = from_str(value).ok()?;
    let items = match fields.first_key_value().filter(|(tag, _)| fields.len() == 1 && tag.starts_with('$')) {
        None => fields.iter().map(|(key, &it)| child(json!(key).to_string(), it)).collect(),
        Some((tag, &pairs)) if tag == "$dict" => {
            let pairs: Vec<(&RawValue, &RawValue)> = from_str(pairs.get()).ok()?;
            let items: Children<'_> = pairs.iter().map(|&(key, it)| child(key.to_string(), it)).collect();
            // Different keys, such as two NaNs, can have the same text, and would hide each other.
            (items.len() == pairs.len()).then_some(items)?
        }
        Some((tag, &content)) if tag.starts_with("$collections.") => {
            return Some((tag.clone(), collection_children(tag, content)?));
        }
        Some((tag, &content)) => {
            let (kind, items) = children(content.get())?;
            return Some((format!("{tag} {kind}"), items));
        }
    };
    Some(("dict".to_owned(), items))
}

/// Returns the children of a class of Python's `collections`. Its content is a list: the items, and then the
/// maximum length of a `deque`, or the default value of a `defaultdict`.
fn collection_children<'a>(tag: &str, content: &'a RawValue) -> Option<Children<'a>> {
    let parts: Vec<&RawValue> = from_str(content.get()).ok()?;
    let (_, mut items) = children(parts.first()?.get())?;
    let setting = if tag == "$collections.deque" { "maxlen" } else { "default" };
    items.extend(parts.get(1).map(|&value| child(setting.to_owned(), value)));
    Some(items)
}

fn child(step: String, value: &RawValue) -> ((usize, String), &str) {
    ((step.len(), step), value.get())
}
