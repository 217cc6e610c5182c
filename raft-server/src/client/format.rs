//! Formats the results of client commands as text or JSON.

use std::fmt::{Display, Write as _};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raft_common::api::rows::{push_key, push_row, push_written};
use raft_common::api::value::{BytesAs, string_from_json, to_json};
use raft_node::client::{
    Changed, ClientError, ClusterStatus, Explanation, Item, Members, NodeView, Observations, Snapshot,
    Status, Transferred, Value, Verdict, Written,
};
use raft_node::core::types::Level;
use raft_node::kv::{KeyValue, WrittenKey};
use raft_node::machine::Bytes;
use serde_json::json;
use serde_json::value::RawValue;

use super::args::OutputFormat;
use super::escape;
use crate::text_table::format_table;

/// Formats a line of text, or a JSON document that has no line breaks.
pub(super) fn line(text: impl Display) -> Vec<u8> {
    format!("{text}\n").into_bytes()
}

/// Formats a JSON document as one line. Stored values and the results of objects may have line breaks.
pub(super) fn json_line(json: impl Display) -> Vec<u8> {
    line(escape::json_without_line_breaks(&json.to_string()))
}

/// Formats either the text or the JSON document.
pub(super) fn either(output: OutputFormat, text: impl Display, json: impl Display) -> Vec<u8> {
    if output == OutputFormat::Json { json_line(json) } else { line(text) }
}

pub(crate) fn key_count(count: u64) -> String {
    format!("{count} {}", if count == 1 { "key" } else { "keys" })
}

/// Formats a list of keys. In JSON, those that are not UTF-8 are in a list of their own.
pub(super) fn keys(keys: &[Bytes], output: OutputFormat) -> Vec<u8> {
    let keys = keys.iter().map(|key| str::from_utf8(key).map_err(|_| STANDARD.encode(key)));
    if output == OutputFormat::Text {
        let lines = keys.flat_map(|key| match key {
            Ok(text) => line(escape::line(text)),
            Err(base64) => line(json!({ "$base64": base64 })),
        });
        return lines.collect();
    }
    let mut document = json!({ "keys": keys.clone().flatten().collect::<Vec<_>>() });
    let binary: Vec<_> = keys.filter_map(Result::err).collect();
    if !binary.is_empty() {
        document["keys_base64"] = json!(binary);
    }
    line(document)
}

/// Formats a key that other words follow.
pub(super) fn key_word(key: &Bytes) -> String {
    str::from_utf8(key)
        .map_or_else(|_| as_json(&Value::Bytes(key.clone())), |key| escape::word(key).into_owned())
}

/// Formats a line with a key, and its value as `get` prints it, or as JSON if that could be misread.
pub(super) fn key_and_value(item: &KeyValue) -> String {
    let value = item.value.as_ref().map(|value| match String::from_utf8(raw(value)) {
        Ok(text) if escape::is_plain_value(&text) => text,
        _ => escape::json(&as_json(value)),
    });
    format!("{} {}\n", key_word(&item.key), value.unwrap_or_default())
}

/// Formats a key with its metadata. Bytes become a string if they are UTF-8.
pub(super) fn row_as_text(item: &KeyValue) -> String {
    let mut json = Vec::new();
    push_row(&mut json, item, BytesAs::Text);
    String::from_utf8_lossy(&json).into_owned()
}

/// Returns the JSON with which the HTTP API responds to a write.
fn write_response(key: &[u8], fields: &str, written: Option<&WrittenKey>) -> String {
    let mut json = br#"{"success":true,"#.to_vec();
    push_key(&mut json, key);
    json.extend(format!(",{fields}").bytes());
    written.into_iter().for_each(|written| push_written(&mut json, written));
    format!("{}}}", String::from_utf8_lossy(&json))
}

/// Formats the result of setting a key.
pub(super) fn written(key: &str, revision: u64, output: OutputFormat) -> Vec<u8> {
    let json = json!({ "success": true, "key": key, "revision": revision });
    either(output, format!("set, revision {revision}"), json)
}

/// Formats the result of a set with a condition or a lease.
pub(super) fn written_in_detail(key: &str, written: Written, output: OutputFormat) -> Vec<u8> {
    let Written { revision, properties } = written;
    let mut text = format!("revision {revision}");
    if let Some(properties) = properties {
        let _ = write!(text, ", version {}", properties.version);
        text.extend(properties.lease.map(|lease| format!(", lease {}", lease.0)));
    }
    let json = write_response(key.as_bytes(), &format!(r#""revision":{revision}"#), properties.as_ref());
    either(output, text, json)
}

/// Formats the result of an increment.
pub(super) fn incremented(
    key: &str,
    sum: i64,
    revision: u64,
    written: &WrittenKey,
    output: OutputFormat,
) -> Vec<u8> {
    let fields = format!(r#""value":{sum},"revision":{revision}"#);
    either(output, sum, write_response(key.as_bytes(), &fields, Some(written)))
}

/// Formats the result of deleting a binary key, or the keys with a prefix.
pub(super) fn deleted(key: &[u8], count: u64, revision: u64, output: OutputFormat) -> Vec<u8> {
    let fields = format!(r#""deleted":{},"count":{count},"revision":{revision}"#, count > 0);
    either(output, format!("count {count}, revision {revision}"), write_response(key, &fields, None))
}

/// Formats the result of a leadership transfer.
pub(super) fn transferred(Transferred { leader_id, term }: &Transferred, output: OutputFormat) -> Vec<u8> {
    let json = json!({ "success": true, "leader_id": leader_id, "term": term });
    either(output, format!("{leader_id} leads term {term}"), json)
}

/// Formats the result of taking a snapshot.
pub(super) fn snapshot(Snapshot { index, bytes, took_ms }: Snapshot, output: OutputFormat) -> Vec<u8> {
    let json = json!({ "success": true, "index": index, "bytes": bytes, "took_ms": took_ms });
    either(output, format!("snapshot taken at log index {index}: {bytes} bytes, in {took_ms} ms"), json)
}

/// Formats the members of the cluster.
pub(super) fn members(members: &Members, output: OutputFormat) -> Vec<u8> {
    if output == OutputFormat::Json {
        return line(json!(members));
    }
    let rows = members.members.iter().map(|member| {
        [member.node_id.clone(), member.address.clone(), member.role.clone(), member.priority.to_string()]
    });
    format_table(["NODE", "ADDRESS", "ROLE", "PRIORITY"], rows).into_bytes()
}

/// Formats the result of a membership change.
pub(super) fn changed(changed: Changed, output: OutputFormat) -> Vec<u8> {
    let index = changed.configuration_index;
    let json = json!({ "success": true, "configuration_index": index });
    either(output, format!("done, configuration at log index {index}"), json)
}

/// Formats a value. If the key is not set, the text is empty. The JSON is that of `GET /api/get/{key}`.
pub(super) fn item(key: &str, item: Option<&Item>, output: OutputFormat) -> Vec<u8> {
    match (item, output) {
        (None, OutputFormat::Text) => Vec::new(),
        (None, OutputFormat::Json) => line(json!({ "key": key, "value": null, "found": false })),
        (Some(item), OutputFormat::Text) => plain_text(&item.value),
        (Some(Item { value, revision }), OutputFormat::Json) => {
            let value = as_json(value);
            let (key, value) = (json!(key), value.trim());
            json_line(format!(r#"{{"key":{key},"value":{value},"found":true,"revision":{revision}}}"#))
        }
    }
}

/// Formats a string without quotes, and other JSON as it is, each with a newline. Bytes stay as they are.
pub(super) fn plain_text(value: &Value) -> Vec<u8> {
    let mut text = raw(value);
    if matches!(value, Value::Json(_)) {
        text.push(b'\n');
    }
    text
}

/// Returns a string without quotes, and any other value unchanged.
pub(super) fn raw(value: &Value) -> Vec<u8> {
    match value {
        Value::Bytes(data) => data.to_vec(),
        Value::Json(text) => string_from_json(text).map_or_else(|| text.to_vec(), String::into_bytes),
    }
}

/// Returns a value as JSON. Bytes become a string if they are UTF-8, and otherwise base64.
pub(super) fn as_json(value: &Value) -> String {
    to_json(value, BytesAs::Text)
}

/// Formats the result of a state machine: JSON as [`item`] does, anything else unchanged.
pub(super) fn state_machine_result(response: Bytes, output: OutputFormat) -> Vec<u8> {
    let is_json = serde_json::from_slice::<&RawValue>(&response).is_ok();
    let value = if is_json { Value::Json(response) } else { Value::Bytes(response) };
    match output {
        OutputFormat::Text => plain_text(&value),
        OutputFormat::Json => json_line(format!("{{\"answer\":{}}}", to_json(&value, BytesAs::Base64))),
    }
}

/// Formats the status of the endpoints and of the other members. Scripts rely on `nodes` having one entry for
/// each endpoint. There is no verdict on the nodes of several clusters.
pub(super) fn status(cluster: &ClusterStatus, is_one_cluster: bool, output: OutputFormat) -> Vec<u8> {
    let views = &cluster.endpoints[..];
    let others = &cluster.other_members[..];
    match output {
        OutputFormat::Text if is_one_cluster => table(&[views, others].concat()).into_bytes(),
        OutputFormat::Text => table_and_notes(&[views, others].concat()).0.into_bytes(),
        OutputFormat::Json => {
            let entry = |NodeView { endpoint, status }: &NodeView| match status {
                Ok(status) => {
                    // The typed status has defaults for the fields that a node omits.
                    let mut status = json!(status);
                    let sent = cluster.documents.get(endpoint).and_then(|document| document.as_object());
                    sent.into_iter().flatten().for_each(|(name, value)| status[name] = value.clone());
                    json!({ "endpoint": endpoint, "status": status })
                }
                Err(error) => {
                    let mut entry = json!({ "endpoint": endpoint, "error": error.to_string() });
                    if let Some(reason) = error.reason() {
                        entry["reason"] = json!(reason.as_str());
                    }
                    entry
                }
            };
            let entries = |views: &[NodeView]| views.iter().map(entry).collect::<Vec<_>>();
            let verdict = is_one_cluster.then(|| cluster.verdict());
            line(json!({ "nodes": entries(views), "other_members": entries(others), "verdict": verdict }))
        }
    }
}

const COLUMNS: [&str; 10] =
    ["NODE", "ENDPOINT", "STATE", "TERM", "LEADER", "COMMITTED", "APPLIED", "LOG", "KEYS", "UPTIME"];

/// Returns a table with a row for each node. If there are problems, they follow with the verdict.
pub(super) fn table(views: &[NodeView]) -> String {
    let (table, notes) = table_and_notes(views);
    table + &notes
}

fn table_and_notes(views: &[NodeView]) -> (String, String) {
    let mut rows = Vec::new();
    let mut notes = String::new();
    let observations: Observations<'_> = views.iter().filter_map(|view| view.status.as_ref().ok()).collect();
    let problems = observations.problems();
    for problem in problems.iter().filter(|problem| problem.code != "failed") {
        let subject = problem.node_id.as_deref().unwrap_or_default();
        let _ = writeln!(notes, "{} [{}]", with_subject(subject, &problem.detail), problem.code);
    }
    for NodeView { endpoint, status } in views {
        match status {
            Ok(status) => {
                rows.push(row(endpoint, status));
                if let Some(reason) = &status.failed {
                    let _ = writeln!(notes, "{} has failed: {reason}", status.node_id);
                }
            }
            Err(error) => {
                let member = observations.members().iter().find(|member| member.address == *endpoint);
                let name = member.map_or("-", |member| &member.node_id);
                rows.push(
                    [name, endpoint, "no answer", "-", "-", "-", "-", "-", "-", "-"].map(str::to_owned),
                );
                let is_reported = problems.iter().any(|problem| {
                    problem.code == "peer_unreachable" && problem.node_id.as_deref() == Some(name)
                });
                let error = match error {
                    ClientError::Unreachable { .. } | ClientError::Timeout { .. } if is_reported => continue,
                    ClientError::Unreachable { failures } | ClientError::Timeout { failures, .. }
                        if let [only] = &failures[..] =>
                    {
                        only.error.clone()
                    }
                    _ => error.to_string(),
                };
                let _ = writeln!(notes, "{}", with_subject(endpoint, &error));
            }
        }
    }
    notes.extend(version_hold(views));
    let notes = if notes.is_empty() { notes } else { format!("\n{}\n{notes}", observations.verdict()) };
    (format_table(COLUMNS, rows), notes)
}

/// Names the nodes that keep the cluster version below the latest that this release has.
fn version_hold(views: &[NodeView]) -> Option<String> {
    let statuses = views.iter().filter_map(|view| view.status.as_ref().ok());
    let version = statuses.clone().map(|status| status.level).max()?;
    let holders: Vec<&str> =
        statuses.filter(|status| status.latest_level == version).map(|status| &*status.node_id).collect();
    ((1..Level::LATEST.0).contains(&version) && !holders.is_empty()).then(|| {
        format!(
            "The cluster version is held at {version} by --max-cluster-version or an older release on {}.\n",
            holders.join(", ")
        )
    })
}

/// Prefixes the subject to a message that does not contain it.
fn with_subject(subject: &str, message: &str) -> String {
    let is_boundary = |next: Option<char>| !next.is_some_and(|next| next.is_alphanumeric() || next == '_');
    let is_named = message.match_indices(subject).any(|(at, _)| {
        is_boundary(message[..at].chars().next_back())
            && is_boundary(message[at + subject.len()..].chars().next())
    });
    if is_named || subject.is_empty() { message.to_owned() } else { format!("{subject}: {message}") }
}

fn row(endpoint: &str, status: &Status) -> [String; 10] {
    [
        status.node_id.clone(),
        endpoint.to_owned(),
        if status.failed.is_some() { "failed".to_owned() } else { status.state.clone() },
        status.term.to_string(),
        status.leader_id.clone().unwrap_or_else(|| "none".to_owned()),
        status.commit_index.to_string(),
        status.last_applied.to_string(),
        status.last_log_index.to_string(),
        status.keys.to_string(),
        duration(status.uptime_ms),
    ]
}

/// Formats a duration in its two largest units.
fn duration(ms: u64) -> String {
    let seconds = ms / 1000;
    let minutes = ms / 60_000;
    let hours = ms / 3_600_000;
    match (minutes, hours, hours / 24) {
        (0, _, _) => format!("{seconds} s"),
        (_, 0, _) => format!("{minutes} min {} s", seconds % 60),
        (_, _, 0) => format!("{hours} h {} min", minutes % 60),
        (_, _, days) => format!("{days} d {} h", hours % 24),
    }
}

/// Formats an explanation of what is wrong and what the operator can do.
pub(super) fn why(explanation: &Explanation, verdict: &Verdict, output: OutputFormat) -> Vec<u8> {
    if output == OutputFormat::Json {
        let mut document = json!(explanation);
        document["verdict"] = json!(verdict);
        return line(document);
    }
    // The list has the problem that the summary quotes.
    let headline = explanation.headline.as_ref().filter(|_| !explanation.reasons.is_empty());
    let mut text = format!("{}\n{verdict}\n", headline.unwrap_or(&explanation.summary));
    for reason in &explanation.reasons {
        let detail = with_subject(reason.node_id.as_deref().unwrap_or_default(), &reason.detail);
        let _ = writeln!(text, "\n- {detail} [{}]", reason.code);
        if !reason.advice.is_empty() {
            let _ = writeln!(text, "  {}", reason.advice);
        }
    }
    text.into_bytes()
}

#[cfg(test)]
mod tests {
    use raft_node::client::Reason;
    use raft_node::core::types::LogIndex;

    use super::*;

    fn found(value: Value, output: OutputFormat) -> String {
        let item = Item { value, revision: LogIndex(7) };
        String::from_utf8(super::item("k", Some(&item), output)).unwrap()
    }

    #[test]
    fn values() {
        let json = |text: &'static str| Value::Json(text.into());
        for (value, text, as_json) in [
            (json("\"a\\nb\""), "a\nb\n", "\"a\\nb\""),
            (json("1.0"), "1.0\n", "1.0"),
            (json("12345678901234567890123"), "12345678901234567890123\n", "12345678901234567890123"),
            (json("{\"b\":1,\"a\":[null]}"), "{\"b\":1,\"a\":[null]}\n", "{\"b\":1,\"a\":[null]}"),
            (Value::Bytes("text".into()), "text", "\"text\""),
        ] {
            assert_eq!(found(value.clone(), OutputFormat::Text), text);
            let want = format!("{{\"key\":\"k\",\"value\":{as_json},\"found\":true,\"revision\":7}}\n");
            assert_eq!(found(value, OutputFormat::Json), want);
        }
        assert_eq!(as_json(&Value::Bytes(vec![0xff].into())), r#"{"$base64":"/w=="}"#);
    }

    #[test]
    fn a_missing_key() {
        assert_eq!(item("k", None, OutputFormat::Text), b"");
        let json = item("k", None, OutputFormat::Json);
        assert_eq!(json, b"{\"found\":false,\"key\":\"k\",\"value\":null}\n");
    }

    #[test]
    fn durations() {
        for (ms, text) in [
            (999, "0 s"),
            (59_999, "59 s"),
            (61_000, "1 min 1 s"),
            (3_720_000, "1 h 2 min"),
            (90_000_000, "1 d 1 h"),
        ] {
            assert_eq!(duration(ms), text);
        }
    }

    #[test]
    fn the_table_has_a_row_for_each_endpoint_and_says_what_is_wrong() {
        let silent =
            json!({"code": "peer_silent", "detail": "d is connected but has not answered", "node_id": "d"});
        let silent: Reason = serde_json::from_value(silent).unwrap();
        let problems = vec![silent.clone(), silent];
        let leader =
            Status { node_id: "a".into(), state: "leader".into(), term: 3, problems, ..Status::default() };
        let failed = Status { node_id: "b".into(), failed: Some("disk".into()), ..Status::default() };
        let views = [
            NodeView { endpoint: "h:1".into(), status: Ok(leader) },
            NodeView { endpoint: "h:2".into(), status: Ok(failed) },
            NodeView { endpoint: "h:3".into(), status: Err(ClientError::System("refused".into())) },
        ];
        let text = table(&views);
        let rows: Vec<Vec<&str>> = text.lines().map(|line| line.split_whitespace().collect()).collect();
        assert_eq!(rows[0][..3], ["NODE", "ENDPOINT", "STATE"]);
        assert_eq!(rows[1][..5], ["a", "h:1", "leader", "3", "none"]);
        assert_eq!(rows[2][..3], ["b", "h:2", "failed"]);
        assert_eq!(rows[3][..4], ["-", "h:3", "no", "answer"]);
        let notes = "d is connected but has not answered [peer_silent]\nb has failed: disk\nh:3: refused\n";
        assert!(text.ends_with(&format!(".\n{notes}")), "{text}");
    }

    #[test]
    fn no_node_is_listed_twice() {
        assert_eq!(with_subject("b", "refused"), "b: refused");
        assert_eq!(with_subject("node_0", "node_0 cannot be reached"), "node_0 cannot be reached");
        assert_eq!(with_subject("", "the disk is full"), "the disk is full");
    }

    #[test]
    fn reasons_come_with_advice() {
        let reason = json!({"code": "peer_unreachable", "detail": "disk full", "subject": "disk full",
            "node_id": "b", "advice": "start it"});
        let sent =
            json!({"summary": "no majority (disk full)", "headline": "no majority", "reasons": [reason]});
        let explanation = serde_json::from_value(sent).unwrap();
        let verdict = Verdict::default();
        let text = String::from_utf8(why(&explanation, &verdict, OutputFormat::Text)).unwrap();
        assert_eq!(
            text,
            format!("no majority\n{verdict}\n\n- b: disk full [peer_unreachable]\n  start it\n")
        );
    }

    #[test]
    fn a_short_node_id_is_not_found_within_another_word() {
        assert_eq!(with_subject("a", "This node has failed"), "a: This node has failed");
        assert_eq!(with_subject("n1", "n10 lags"), "n1: n10 lags");
        assert_eq!(with_subject("n1", "n1's disk is full"), "n1's disk is full");
    }
}
