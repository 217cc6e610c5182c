//! Schemas of what the node reads or writes without serde's derived code. Tests compare them with the real
//! bodies.
#![expect(dead_code, reason = "these are never made: only their schemas are used")]

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

/// The key is set.
#[derive(ToSchema)]
pub(crate) struct SetAnswer {
    success: bool,
    key: String,
    /// The log index of the write.
    revision: u64,
    /// The log index at which the key was created. Missing, like `version`, while members run releases
    /// that do not know it.
    #[schema(nullable = false)]
    created: Option<u64>,
    /// How often the key was set since then.
    #[schema(nullable = false)]
    version: Option<u64>,
    #[schema(nullable = false)]
    lease: Option<u64>,
    /// What the key held, if asked for.
    #[schema(nullable = false)]
    previous: Option<Row>,
}

/// The key is deleted.
#[derive(ToSchema)]
pub(crate) struct DeleteAnswer {
    success: bool,
    /// The key; for several keys, their prefix, or the first key of the range.
    key: String,
    /// Whether a key was set before.
    deleted: bool,
    /// The number of deleted keys. Only in answers to requests with more than `key`.
    #[schema(nullable = false)]
    count: Option<u64>,
    /// What they held, if asked for.
    #[schema(nullable = false)]
    previous: Option<Vec<Row>>,
    /// The log index of the write.
    revision: u64,
}

/// A key's value.
#[derive(ToSchema)]
pub(crate) struct GetAnswer {
    key: String,
    /// The value. Bytes appear as a string if they are UTF-8, and otherwise as `{"$base64": "…"}`. Null if
    /// the key is not set.
    value: Value,
    found: bool,
    /// The log index at which the key last changed. Missing if the key is not set.
    #[schema(nullable = false)]
    revision: Option<u64>,
}

/// A part of the store.
#[derive(ToSchema)]
pub(crate) struct Page {
    /// Keys with their values. Missing with `values=false`.
    #[schema(nullable = false)]
    state_machine: Option<BTreeMap<String, Value>>,
    /// Only keys, with `values=false`.
    #[schema(nullable = false)]
    keys: Option<Vec<String>>,
    /// The log index at which the store last changed; 0 if it never did.
    revision: u64,
    /// True if more follows: ask again with `after`. Otherwise missing.
    #[schema(nullable = false)]
    more: Option<bool>,
    /// The last key of this page. Only with `more`.
    #[schema(nullable = false)]
    after: Option<String>,
}

/// The session is open.
#[derive(ToSchema)]
pub(crate) struct SessionAnswer {
    success: bool,
}

/// The state machine's answer to a command.
#[derive(ToSchema)]
pub(crate) struct ProposeAnswer {
    /// What the state machine answered. `{"$base64": "…"}` if that is not JSON.
    answer: Value,
    /// The log index of the command.
    revision: u64,
}

/// The state machine's answer to a question.
#[derive(ToSchema)]
pub(crate) struct QueryAnswer {
    /// What the state machine answered. `{"$base64": "…"}` if that is not JSON.
    answer: Value,
}

/// The role of a server.
#[derive(ToSchema)]
#[schema(rename_all = "snake_case")]
pub(crate) enum Role {
    Leader,
    Follower,
    Candidate,
    PreCandidate,
    Learner,
}

/// What the owner of a token may do. `write` and `backup` include `read`, and `admin` includes all.
#[derive(ToSchema)]
#[schema(rename_all = "snake_case")]
pub(crate) enum TokenRole {
    Read,
    Write,
    Admin,
    Backup,
}

/// Set or delete.
#[derive(Deserialize, ToSchema)]
#[schema(rename_all = "snake_case")]
pub(crate) enum LogOperation {
    Set,
    Delete,
}

/// Why a request failed (RFC 9457).
#[derive(Serialize, ToSchema)]
pub(crate) struct Problem {
    /// `urn:raft:problem:` and the code.
    #[serde(rename = "type")]
    kind: String,
    title: String,
    status: u16,
    /// What is wrong with this request.
    detail: String,
    /// Stable, for programs.
    code: String,
    /// Distinguishes several causes of one code: `session_expired`, `sequence_reused` or
    /// `command_differs` with `conflict`, and `encoded` with `unsupported_media_type`.
    #[schema(nullable = false)]
    reason: Option<String>,
    /// With `condition_failed`: the key as it is; null if it is not set.
    current: Option<Row>,
}

/// The result of a transaction.
#[derive(ToSchema)]
pub(crate) struct TransactionAnswer {
    /// Whether all conditions held.
    succeeded: bool,
    /// One result for each operation that ran.
    results: Vec<Value>,
    /// The log index of the transaction, and the revision of all keys that it changed.
    revision: u64,
}

/// The result of a write to a queue.
#[derive(ToSchema)]
pub(crate) struct QueueWriteAnswer {
    /// The revision of the write, which is the fencing token of its claims.
    revision: u64,
    /// How many jobs are waiting afterwards.
    waiting: u64,
    txn: TransactionAnswer,
    /// The IDs of the new jobs. There are none if the other branch ran.
    ids: Vec<String>,
    jobs: Vec<ClaimedJob>,
    /// The IDs of the jobs that have reached `max_attempts`, and have become failed jobs.
    failed: Vec<String>,
}

/// A job that a claim has taken.
#[derive(ToSchema)]
pub(crate) struct ClaimedJob {
    id: String,
    value: Value,
    /// The number of this delivery, from 1.
    attempt: u64,
    /// The revision at which the job was put.
    created: u64,
    /// The lease of its claim. Missing if the job was removed.
    #[schema(nullable = false)]
    lease: Option<u64>,
}

/// The jobs that a claim has taken.
#[derive(ToSchema)]
pub(crate) struct ClaimAnswer {
    /// How many jobs are waiting afterwards.
    waiting: u64,
    jobs: Vec<HeldJob>,
}

/// A job that a consumer has until its lease ends.
#[derive(ToSchema)]
pub(crate) struct HeldJob {
    id: String,
    value: Value,
    /// The number of this delivery, from 1.
    attempt: u64,
    /// The fencing token, which identifies the claim.
    token: u64,
    /// Renew it while the job runs.
    lease: u64,
}

/// A job at one moment.
#[derive(ToSchema)]
pub(crate) struct JobInfo {
    id: String,
    /// `waiting`, `delayed`, `running`, `failed` or `done`.
    state: String,
    /// How often it was claimed. It is 0 once it has failed or is done.
    attempt: u64,
    /// Missing once it is done.
    value: Option<Value>,
    /// The last report of the attempt that is running.
    progress: Option<Value>,
    /// Present if it is done.
    result: Option<Value>,
    /// The error of a failed job, if one was recorded.
    #[schema(nullable = false)]
    error: Option<String>,
}

/// The new number.
#[derive(ToSchema)]
pub(crate) struct IncrementAnswer {
    success: bool,
    key: String,
    value: i64,
    revision: u64,
    created: u64,
    version: u64,
    lease: Option<u64>,
}

/// A part of a listing.
#[derive(ToSchema)]
pub(crate) struct Keys {
    items: Vec<Row>,
    /// The number of `items`, or of all selected keys if only that was asked for.
    count: u64,
    /// Whether more keys follow.
    more: bool,
    /// The last key, with `more`: ask again with this `after`.
    #[schema(nullable = false)]
    after: Option<String>,
    /// In place of `after`, if the last key is not text.
    #[schema(nullable = false)]
    after_base64: Option<String>,
    /// With `truncate`, the full size of each value in bytes.
    #[schema(nullable = false)]
    sizes: Option<Vec<u64>>,
    /// The revision that the page shows.
    revision: u64,
}

/// A key with its properties.
#[derive(Serialize, ToSchema)]
pub(crate) struct Row {
    key: Option<String>,
    /// In place of `key`, for keys that are not text.
    key_base64: Option<String>,
    /// Bytes appear as `{"$base64": "…"}`.
    value: Option<Value>,
    /// The log index at which the key last changed.
    revision: u64,
    /// The log index at which it was created.
    created: u64,
    /// How often it was set since it was created.
    version: u64,
    lease: Option<u64>,
}

/// What changed at one revision.
#[derive(ToSchema)]
pub(crate) struct WatchEvent {
    /// The log index of the write.
    revision: u64,
    /// One change for each key. Each has either `set` or `delete`.
    changes: Vec<WatchChange>,
}

/// The change of one key.
#[derive(ToSchema)]
pub(crate) struct WatchChange {
    /// The key as it is now.
    #[schema(nullable = false)]
    set: Option<Row>,
    /// The deleted key, as it was, without its value.
    #[schema(nullable = false)]
    delete: Option<Row>,
    /// The key as it was, with `previous=true` and if it existed.
    #[schema(nullable = false)]
    previous: Option<Row>,
}
