//! The target `rpc`: a live replica receives HTTP RPCs, `POST /api/vote` and `POST /api/append_entries`.
//!
//! The first byte selects the replica's initial state. The chunks that follow are raw bodies, valid bodies
//! with numbers close to the replica's, and other events.
//!
//! - The replica receives exactly the request in the body, or the body is refused with a problem document
//!   that gives the reason.
//! - The properties of the target `peer` hold, too: nothing panics, committed entries do not change, and the
//!   state behind each response is on disk.

use arbitrary::{Arbitrary, Unstructured};
use bytes::Bytes;
use raft_core::entry::Payload;
use raft_core::kv;
use raft_core::message::AppendEntries;
use raft_core::replica::Call;
use raft_node::fuzzing;
use serde_json::Value as Json;

use crate::chunks::{Chunk, Chunks};
use crate::json::{check_problem_document, pairs};
use crate::message_generator::RelativeNumber;
use crate::peer::{ChunkKind, apply_local_event, initial_state_of};
use crate::world::World;

/// The limit for values. It is small, so that inputs reach it.
const MAX_VALUE: usize = 64;

/// The largest index or term that a body may contain.
const MAX_INDEX_OR_TERM: u64 = 1 << 62;

/// The numbers of a request, relative to the replica's.
#[derive(Arbitrary, Debug)]
struct RequestSpec {
    from: u8,
    term: RelativeNumber,
    index: RelativeNumber,
    index_term: Option<RelativeNumber>,
    commit: RelativeNumber,
    entries: Vec<(bool, u8)>,
}

/// Runs one input.
pub fn run(input: &[u8]) {
    let Some((&beginning, input)) = input.split_first() else { return };
    let mut world = World::new(initial_state_of(beginning));
    for Chunk { kind, data } in Chunks::of(input) {
        let peer = 1 + (kind >> 7);
        match kind & 7 {
            0 => vote(&mut world, data),
            1 => append(&mut world, data),
            2 | 3 => near(&mut world, kind & 7 == 2, data),
            4 => apply_local_event(&mut world, ChunkKind::Wait, peer, data),
            5 => apply_local_event(&mut world, ChunkKind::Persist, peer, data),
            6 => apply_local_event(&mut world, ChunkKind::Link, peer, data),
            _ => apply_local_event(&mut world, ChunkKind::Client, peer, data),
        }
    }
    world.restart();
}

fn vote(world: &mut World, body: &[u8]) {
    let body = Bytes::copy_from_slice(body);
    let fields = pairs(&body, &["term", "candidate_id", "last_log_index", "last_log_term"]);
    let number = |at: usize| fields.as_ref().and_then(|fields| fields[at].as_u64());
    match fuzzing::vote_body(&body) {
        Ok((from, request)) => {
            let index = request.last_log_index.0;
            let term = request.last_log_term.0;
            assert_eq!([number(0), number(2), number(3)], [Some(request.term.0), Some(index), Some(term)]);
            assert_eq!(fields.expect("an object")[1], from.as_str());
            assert!(
                index <= MAX_INDEX_OR_TERM
                    && term <= MAX_INDEX_OR_TERM
                    && !request.pre_vote
                    && !request.transfer
            );
            world.call(from, Call::RequestVote(request));
        }
        Err(refusal) => {
            check_problem_document(&refusal, &[400]);
            let id = fields.as_ref().and_then(|fields| fields[1].as_str()).is_some_and(is_node_id);
            let numbers = [number(2), number(3)].iter().all(|n| n.is_some_and(|n| n <= MAX_INDEX_OR_TERM));
            assert!(!(id && numbers && number(0).is_some()), "a sound vote is refused: {body:?}");
        }
    }
}

fn append(world: &mut World, body: &[u8]) {
    let body = Bytes::copy_from_slice(body);
    match fuzzing::append_body(&body, MAX_VALUE) {
        Ok((from, request)) => {
            let names = ["term", "leader_id", "prev_log_index", "prev_log_term", "leader_commit", "entries"];
            // This parser cannot read some numbers that the server accepts. The comparison is skipped for
            // them.
            if let Some(fields) = pairs(&body, &names) {
                let numbers = [0, 2, 3, 4].map(|at| fields[at].as_u64());
                let AppendEntries { term, prev_log_index, prev_log_term, leader_commit, .. } = &request;
                let sent = [term.0, prev_log_index.0, prev_log_term.0, leader_commit.0].map(Some);
                assert_eq!((numbers, fields[1].as_str()), (sent, Some(from.as_str())));
                same_entries(&request, fields[5].as_array().expect("a list"));
            }
            world.call(from, Call::AppendEntries(request));
        }
        Err(refusal) => check_problem_document(&refusal, &[400, 413]),
    }
}

fn same_entries(request: &AppendEntries, sent: &[Json]) {
    assert_eq!(request.entries.len(), sent.len());
    let mut index = request.prev_log_index;
    for (entry, sent) in request.entries.iter().zip(sent) {
        index = index.next();
        assert_eq!((entry.index, sent["term"].as_u64()), (index, Some(entry.term.0)));
        let Payload::Command(command) = &entry.payload else {
            assert_eq!((&entry.payload, &sent["command"]), (&Payload::Noop, &Json::Null));
            continue;
        };
        let command = kv::Command::decode(&command.data).expect("what was read can be read");
        let sent = &sent["command"];
        match &command {
            kv::Command::Set { key, value } => {
                assert_eq!(sent["key"], key.as_str());
                assert!(sent["op"] == "set" && value.len() <= MAX_VALUE);
                let text = fuzzing::json_of(value, true);
                assert_eq!(serde_json::from_str::<Json>(&text).ok().as_ref(), Some(&sent["value"]));
            }
            kv::Command::Delete { key } => {
                assert_eq!(sent["key"], key.as_str());
                assert!(sent["op"] == "delete" && sent.get("value").is_none());
            }
            other => panic!("{other:?} cannot come in this request"),
        }
    }
}

/// Sends a valid body.
fn near(world: &mut World, is_vote: bool, data: &[u8]) {
    let mut from = Unstructured::new(data);
    let Ok(draft) = RequestSpec::arbitrary(&mut from) else { return };
    let consensus = world.replica().consensus();
    let term = consensus.term().0;
    let last = consensus.log().last_index();
    let id = format!("node_{}", draft.from % 4);
    let term = draft.term.to(term);
    let index = draft.index.to(last.0);
    let known = consensus.log().term_at(raft_core::types::LogIndex(index)).unwrap_or_default().0;
    let index_term = draft.index_term.map_or(known, |near| near.to(known));
    if is_vote {
        let body = format!(
            r#"{{"term":{term},"candidate_id":"{id}","last_log_index":{index},"last_log_term":{index_term}}}"#
        );
        return vote(world, body.as_bytes());
    }
    let entries: Vec<String> = draft
        .entries
        .iter()
        .take(8)
        .map(|(new, kind)| {
            let term = if *new { term } else { index_term };
            let command = match kind % 3 {
                0 => "null".to_owned(),
                1 => format!(r#"{{"op":"set","key":"k{}","value":{kind}}}"#, kind % 7),
                _ => format!(r#"{{"op":"delete","key":"k{}"}}"#, kind % 7),
            };
            format!(r#"{{"term":{term},"command":{command}}}"#)
        })
        .collect();
    let commit = draft.commit.to(last.0);
    let entries = entries.join(",");
    let body = format!(
        r#"{{"term":{term},"leader_id":"{id}","prev_log_index":{index},"prev_log_term":{index_term},
            "entries":[{entries}],"leader_commit":{commit}}}"#
    );
    append(world, body.as_bytes());
}

fn is_node_id(text: &str) -> bool {
    raft_core::types::NodeId::new(text).is_ok()
}
