//! RequestVote and AppendEntries as JSON, with the fields of the paper (Figure 2).

use bytes::Bytes;
use raft_common::api::value::present;
use raft_core::entry::{Command, Entry, Payload};
use raft_core::kv;
use raft_core::message::{AppendEntries, RequestVote, Round};
use raft_core::types::{LogIndex, NodeId, Term};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::administration::node_id;
use super::dispatch::RequestContext;
use super::json_request::document;
use super::openapi::schemas::LogOperation;
use crate::server::http::input;
use crate::server::http::json::{WholeNumber, parse};
use crate::server::http::problem::Problem;
use crate::server::http::response::{self, Response};

/// The highest index or term that is accepted. No log gets this long, and the sum of two cannot overflow.
const MAX_INDEX: u64 = 1 << 62;

/// RequestVote (Raft paper, Figure 2).
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct VoteRequest {
    #[schema(value_type = u64, maximum = 4611686018427387904_u64)]
    term: WholeNumber<u64>,
    #[schema(pattern = "^[A-Za-z0-9_.-]{1,64}$")]
    candidate_id: String,
    #[schema(value_type = u64, maximum = 4611686018427387904_u64)]
    last_log_index: WholeNumber<u64>,
    #[schema(value_type = u64, maximum = 4611686018427387904_u64)]
    last_log_term: WholeNumber<u64>,
}

/// Its response.
#[derive(Serialize, ToSchema)]
pub(super) struct VoteAnswer {
    term: u64,
    vote_granted: bool,
}

/// AppendEntries (Raft paper, Figure 2).
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct AppendEntriesRequest<'a> {
    #[schema(value_type = u64, maximum = 4611686018427387904_u64)]
    term: WholeNumber<u64>,
    #[schema(pattern = "^[A-Za-z0-9_.-]{1,64}$")]
    leader_id: String,
    #[schema(value_type = u64, maximum = 4611686018427387904_u64)]
    prev_log_index: WholeNumber<u64>,
    #[schema(value_type = u64, maximum = 4611686018427387904_u64)]
    prev_log_term: WholeNumber<u64>,
    /// Contiguous, from `prev_log_index` on; empty for a heartbeat.
    #[serde(borrow)]
    #[schema(value_type = Vec<LogEntry<'_>>)]
    entries: Vec<&'a RawValue>,
    #[schema(value_type = u64, maximum = 4611686018427387904_u64)]
    leader_commit: WholeNumber<u64>,
}

/// One entry of the log.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct LogEntry<'a> {
    #[schema(value_type = u64, maximum = 4611686018427387904_u64)]
    term: WholeNumber<u64>,
    /// Optional; must match the entry's position.
    #[schema(value_type = Option<u64>, maximum = 4611686018427387904_u64)]
    index: Option<WholeNumber<u64>>,
    /// Null for a leader's no-op.
    #[serde(borrow, deserialize_with = "present")]
    #[schema(value_type = Option<LogCommand<'_>>, required)]
    command: Option<&'a RawValue>,
}

/// What an entry does.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct LogCommand<'a> {
    #[schema(value_type = LogOperation)]
    op: String,
    #[schema(min_length = 1, max_length = 4096)]
    key: String,
    /// Only with `set`.
    #[serde(borrow, default, deserialize_with = "present")]
    #[schema(value_type = Option<Value>)]
    value: Option<&'a RawValue>,
}

/// `POST /api/vote`.
pub(super) async fn vote(call: &mut RequestContext<'_>) -> Result<Response, Problem> {
    call.query()?;
    let (body, _, _reservation) = call.body().await?;
    let (from, request) = parse_vote(&body)?;
    call.check_member(&from).await?;
    let reply = call.node.handle().request_vote(from, request).await?;
    Ok(response::json(document(&VoteAnswer { term: reply.term.0, vote_granted: reply.refusal.is_none() })?))
}

/// `POST /api/append_entries`.
pub(super) async fn append_entries(call: &mut RequestContext<'_>) -> Result<Response, Problem> {
    call.query()?;
    let (body, _, _reservation) = call.body().await?;
    let (from, request) = parse_append(&body, call.api.max_value)?;
    call.check_member(&from).await?;
    Ok(response::json(document(&call.node.handle().append_entries(from, request).await?)?))
}

/// Reads the body of `POST /api/vote`: the candidate and its request.
///
/// # Errors
/// 400, naming the field.
pub(crate) fn parse_vote(body: &Bytes) -> Result<(NodeId, RequestVote), Problem> {
    let vote: VoteRequest = parse(body)?;
    let request = RequestVote {
        // The node checks the term, after it has checked that the candidate is a member. So others always get
        // the error that they are not members.
        term: Term(vote.term.0),
        last_log_index: index("last_log_index", vote.last_log_index)?,
        last_log_term: term("last_log_term", vote.last_log_term)?,
        pre_vote: false,
        transfer: false,
    };
    Ok((node_id("candidate_id", &vote.candidate_id)?, request))
}

/// Reads the body of `POST /api/append_entries`: the leader and its request.
///
/// # Errors
/// 400, naming the field; 413 for a key or value over its limit.
pub(crate) fn parse_append(body: &Bytes, max_value: usize) -> Result<(NodeId, AppendEntries), Problem> {
    let append: AppendEntriesRequest<'_> = parse(body)?;
    let prev_log_index = index("prev_log_index", append.prev_log_index)?;
    let mut entries = Vec::with_capacity(append.entries.len());
    let mut at = prev_log_index;
    for (position, text) in append.entries.into_iter().enumerate() {
        at = at.next();
        let entry = parse_entry(body, text, at, max_value);
        entries.push(entry.map_err(|problem| within(problem, position))?);
    }
    let request = AppendEntries {
        term: Term(append.term.0),
        prev_log_index,
        prev_log_term: term("prev_log_term", append.prev_log_term)?,
        entries,
        leader_commit: index("leader_commit", append.leader_commit)?,
        round: Round(0),
    };
    Ok((node_id("leader_id", &append.leader_id)?, request))
}

fn within(problem: Problem, position: usize) -> Problem {
    Problem { detail: format!("entries[{position}]: {}", problem.detail).into(), ..problem }
}

fn parse_entry(body: &Bytes, text: &RawValue, at: LogIndex, max_value: usize) -> Result<Entry, Problem> {
    let entry: LogEntry<'_> = parse(text.get().as_bytes())?;
    if let Some(WholeNumber(given)) = entry.index.filter(|given| given.0 != at.0) {
        return Err(Problem::bad_request(format!(
            "field `index` is {given}: after prev_log_index it must be {at}"
        )));
    }
    let payload = match entry.command {
        None => return Err(Problem::bad_request("missing field `command`")),
        Some(command) if command.get() == "null" => Payload::Noop,
        Some(command) => Payload::Command(Command {
            session: None,
            data: parse_command(body, command, max_value)?.encode(),
        }),
    };
    Ok(Entry { index: at, term: term("term", entry.term)?, payload })
}

fn parse_command(body: &Bytes, text: &RawValue, max_value: usize) -> Result<kv::Command, Problem> {
    let command: LogCommand<'_> = parse(text.get().as_bytes())?;
    let key = input::key(&command.key)?;
    match (&*command.op, command.value) {
        ("set", Some(text)) => Ok(kv::Command::Set { key, value: input::value_in(body, text, max_value)? }),
        ("set", None) => Err(Problem::bad_request("missing field `value` of the command")),
        ("delete", None) => Ok(kv::Command::Delete { key }),
        ("delete", Some(_)) => Err(Problem::bad_request("unknown field `value`: the command is a delete")),
        _ => Err(Problem::bad_request("field `op` of the command must be \"set\" or \"delete\"")),
    }
}

fn term(field: &str, WholeNumber(given): WholeNumber<u64>) -> Result<Term, Problem> {
    if given > Term::MAX.0 {
        return Err(Problem::bad_request(format!(
            "field `{field}` is {given}: no cluster reaches that term"
        )));
    }
    Ok(Term(given))
}

fn index(field: &str, WholeNumber(given): WholeNumber<u64>) -> Result<LogIndex, Problem> {
    if given > MAX_INDEX {
        return Err(Problem::bad_request(format!("field `{field}` is {given}: no log is that long")));
    }
    Ok(LogIndex(given))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::http::problem::Code;

    fn append(entries: &str) -> Result<(NodeId, AppendEntries), Problem> {
        let body = format!(
            r#"{{"term":3,"leader_id":"node_1","prev_log_index":4,"prev_log_term":2,
                "entries":{entries},"leader_commit":4}}"#
        );
        parse_append(&Bytes::from(body), 16)
    }

    #[test]
    fn a_vote_is_figure_2() {
        let body = r#"{"term":5,"candidate_id":"node_1","last_log_index":9,"last_log_term":4}"#;
        let (from, vote) = parse_vote(&Bytes::from_static(body.as_bytes())).unwrap();
        assert_eq!(from.as_str(), "node_1");
        let last_log_index = LogIndex(9);
        let last_log_term = Term(4);
        let expected =
            RequestVote { term: Term(5), last_log_index, last_log_term, pre_vote: false, transfer: false };
        assert_eq!(vote, expected);
        let stranger = body.replace(":5,", ":18446744073709551615,");
        assert_eq!(parse_vote(&stranger.into()).unwrap().1.term, Term(u64::MAX), "for the node to judge");
    }

    #[test]
    fn a_bad_vote_is_named() {
        for (body, part) in [
            (r#"{"candidate_id":"a","last_log_index":9,"last_log_term":4}"#, "missing field `term`"),
            (r#"{"term":-1,"candidate_id":"a","last_log_index":9,"last_log_term":4}"#, "field `term`"),
            (r#"{"term":1.5,"candidate_id":"a","last_log_index":9,"last_log_term":4}"#, "field `term`"),
            (r#"{"term":"1","candidate_id":"a","last_log_index":9,"last_log_term":4}"#, "field `term`"),
            (
                r#"{"term":1,"candidate_id":"a b","last_log_index":9,"last_log_term":4}"#,
                "field `candidate_id`",
            ),
            (
                r#"{"term":1,"candidate_id":"a","last_log_index":18446744073709551615,"last_log_term":4}"#,
                "field `last_log_index`",
            ),
            (
                r#"{"term":1,"candidate_id":"a","last_log_index":9,"last_log_term":9223372036854775808}"#,
                "field `last_log_term`",
            ),
        ] {
            let problem = parse_vote(&Bytes::copy_from_slice(body.as_bytes())).unwrap_err();
            assert_eq!(problem.code, Code::BadRequest);
            assert!(problem.detail.contains(part), "{body}: {}", problem.detail);
        }
    }

    #[test]
    fn entries_follow_from_the_one_before() {
        let (from, request) = append(
            r#"[{"term":3,"command":null},
                {"term":3,"index":6,"command":{"op":"set","key":"k","value":null}},
                {"index":7,"command":{"key":"k","op":"delete"},"term":3}]"#,
        )
        .unwrap();
        assert_eq!(from.as_str(), "node_1");
        assert_eq!(request.entries.iter().map(|entry| entry.index.0).collect::<Vec<_>>(), [5, 6, 7]);
        assert_eq!(request.entries[0].payload, Payload::Noop);
        let commands: Vec<_> = request.entries[1..]
            .iter()
            .map(|entry| match &entry.payload {
                Payload::Command(command) => kv::Command::decode(&command.data).unwrap(),
                other => panic!("not a command: {other:?}"),
            })
            .collect();
        let key = kv::Key::new("k").unwrap();
        let value = kv::Value::Json(Bytes::from_static(b"null"));
        assert_eq!(commands, [kv::Command::Set { key: key.clone(), value }, kv::Command::Delete { key }]);
        assert!(append("[]").unwrap().1.entries.is_empty());
    }

    #[test]
    fn a_bad_entry_is_named() {
        for (entry, code, part) in [
            ("7", Code::BadRequest, "JSON object"),
            (r#"{"command":null}"#, Code::BadRequest, "missing field `term`"),
            (r#"{"term":3}"#, Code::BadRequest, "missing field `command`"),
            (r#"{"term":3,"index":9,"command":null}"#, Code::BadRequest, "field `index` is 9"),
            (r#"{"term":9223372036854775808,"command":null}"#, Code::BadRequest, "field `term`"),
            (r#"{"term":3,"command":["set","k",1]}"#, Code::BadRequest, "JSON object"),
            (r#"{"term":3,"command":{"op":"get","key":"k"}}"#, Code::BadRequest, "field `op`"),
            (r#"{"term":3,"command":{"op":"set","key":"k"}}"#, Code::BadRequest, "missing field `value`"),
            (r#"{"term":3,"command":{"op":"delete","key":"k","value":1}}"#, Code::BadRequest, "`value`"),
            (r#"{"term":3,"command":{"op":"set","key":"","value":1}}"#, Code::BadRequest, "key is empty"),
            (
                r#"{"term":3,"command":{"op":"set","key":"k","value":"0123456789abcdef"}}"#,
                Code::TooLarge,
                "the value has 18 bytes",
            ),
        ] {
            let problem = append(&format!(r#"[{{"term":3,"command":null}},{entry}]"#)).unwrap_err();
            assert_eq!(problem.code, code, "{entry}");
            let detail = &problem.detail;
            assert!(detail.starts_with("entries[1]: ") && detail.contains(part), "{entry}: {detail}");
        }
    }
}
