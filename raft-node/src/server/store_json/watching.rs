//! Requests of watchers, and the changes that they get.

use raft_core::kv::Changes;

use super::parsed_object::wrong;
use super::selected;
use crate::api::error::RequestError;
use crate::api::value::BytesAs;
use crate::node::WatchRequest;
use crate::server::http::json::push_number;
use crate::server::http::query::{Query, WATCH};
use crate::server::http::rows::push_row;

/// Reads a request that comes without HTTP: `/api/watch`, with its query parameters.
pub(crate) fn watch_request(target: &str) -> Result<WatchRequest, RequestError> {
    let (path, query) = target.split_once('?').map_or((target, None), |(path, query)| (path, Some(query)));
    if path != "/api/watch" {
        return Err(wrong(format!("{path} is no watch: use /api/watch")));
    }
    let query = Query::parse(query, WATCH).map_err(|problem| wrong(problem.detail))?;
    Ok(WatchRequest { keys: selected(&query)?, since: query.since, previous: query.previous })
}

/// Writes what changed at one revision.
pub(crate) fn push_changes(out: &mut Vec<u8>, changes: &Changes, bytes_as: BytesAs) {
    out.extend_from_slice(b"{\"revision\":");
    push_number(out, changes.revision.0);
    out.extend_from_slice(b",\"changes\":[");
    for (position, change) in changes.changes.iter().enumerate() {
        if position > 0 {
            out.push(b',');
        }
        out.extend_from_slice(if change.deleted { b"{\"delete\":" } else { b"{\"set\":" });
        push_row(out, &change.now, bytes_as);
        if let Some(previous) = &change.previous {
            out.extend_from_slice(b",\"previous\":");
            push_row(out, previous, bytes_as);
        }
        out.push(b'}');
    }
    out.extend_from_slice(b"]}");
}

/// Returns what changed at one revision as JSON, as in an event of `GET /api/watch?bytes=base64`.
#[must_use]
pub fn changes_to_json(changes: &Changes) -> String {
    let mut json = Vec::new();
    push_changes(&mut json, changes, BytesAs::Base64);
    // JSON is UTF-8. Only a program with an embedded node could have set something else.
    String::from_utf8(json).unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned())
}
