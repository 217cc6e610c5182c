//! `POST /api/queues/write`: a transaction that also grants a lease, or puts and claims jobs.

use std::io::Write as _;

use bytes::Bytes;
use raft_common::api::value::{self, BytesAs};
use raft_core::kv::job_keys::job_id;
use raft_core::kv::{
    Branch, Claim, ClaimedJob, Delay, ExtendedResult, ExtendedTransaction, Grant, NewJob, QueueRequest,
    Transaction,
};
use raft_core::types::LogIndex;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use utoipa::ToSchema;
use utoipa::openapi::Ref;

use super::super::json_request::{JsonRequest, JsonResult};
use crate::api::error::RequestError;
use crate::server::http::json::{maybe_whole, whole};
use crate::server::store_json::{self, lease_id, wrong};

/// A transaction with additions. The store chooses their keys from the state before the transaction.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct QueueWrite<'a> {
    /// The queue's name. `put` and `claim` need it.
    queue: Option<String>,
    #[serde(default, borrow)]
    #[schema(schema_with = transaction_schema)]
    txn: Option<&'a RawValue>,
    grant: Option<LeaseGrant>,
    /// The jobs to add.
    #[serde(default, borrow)]
    #[schema(inline)]
    put: Vec<JobToPut<'a>>,
    #[serde(default)]
    put_in: PutBranch,
    claim: Option<JobClaim>,
}

fn transaction_schema() -> Ref {
    Ref::from_schema_name("Transaction")
}

/// A lease to create before the transaction.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct LeaseGrant {
    #[serde(deserialize_with = "whole")]
    #[schema(minimum = 1, maximum = 9_223_372_036_854_775_807_u64)]
    lease: u64,
    #[serde(deserialize_with = "whole")]
    #[schema(minimum = 1, maximum = 315_360_000_000_u64)]
    ttl_ms: u64,
}

/// A new job.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct JobToPut<'a> {
    /// Without this field, the write only reserves an ID.
    #[serde(default, borrow, deserialize_with = "present")]
    #[schema(value_type = Option<serde_json::Value>)]
    value: Option<&'a RawValue>,
    /// Lower ones are delivered first.
    #[serde(default, deserialize_with = "whole")]
    #[schema(maximum = 9)]
    priority: u8,
    /// How long the job is hidden.
    #[serde(default, deserialize_with = "whole")]
    #[schema(maximum = 315_360_000_000_u64)]
    delay_ms: u64,
    /// The end of the delay in Unix milliseconds. A delay needs it.
    #[serde(default, deserialize_with = "maybe_whole")]
    due_ms: Option<u64>,
}

/// Reads a field for which null is a value.
pub(super) fn present<'de, D: Deserializer<'de>>(from: D) -> Result<Option<&'de RawValue>, D::Error> {
    <&RawValue>::deserialize(from).map(Some)
}

/// The branch of the transaction in which the jobs are added.
#[derive(Clone, Copy, Default, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum PutBranch {
    #[default]
    Then,
    Else,
}

/// Takes the first waiting jobs, in either branch of the transaction.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct JobClaim {
    /// The most jobs to take. A claim visits at most 256, and stops after 1 MiB.
    #[serde(deserialize_with = "whole")]
    #[schema(format = Int64, maximum = 4_294_967_295_u32)]
    limit: u32,
    /// The TTL of each job's lease. Without it, the jobs are removed.
    #[serde(default, deserialize_with = "maybe_whole")]
    #[schema(minimum = 1, maximum = 315_360_000_000_u64)]
    ttl_ms: Option<u64>,
    /// A job that was delivered so often becomes a failed job instead.
    #[serde(default, deserialize_with = "maybe_whole")]
    #[schema(format = Int64, maximum = 4_294_967_295_u32)]
    max_attempts: Option<u32>,
}

impl QueueWrite<'_> {
    /// Returns the store's request. Its values share the memory of `body`.
    fn into_request(self, body: &Bytes) -> Result<ExtendedTransaction, RequestError> {
        let transaction = match self.txn {
            Some(txn) => store_json::parse_transaction(&body.slice_ref(txn.get().as_bytes()))?,
            None => Transaction::new(Vec::new(), Vec::new(), Vec::new()),
        };
        let grant = match self.grant {
            Some(LeaseGrant { lease, ttl_ms }) => Some(Grant { lease: lease_id(lease)?, ttl_ms }),
            None => None,
        };
        let put: Vec<NewJob> = self.put.iter().map(|job| job.to_job(body)).collect::<Result<_, _>>()?;
        let put_in = match self.put_in {
            PutBranch::Then => Branch::Then,
            PutBranch::Else => Branch::Otherwise,
        };
        let claim =
            self.claim.map(|JobClaim { limit, ttl_ms, max_attempts }| Claim { limit, ttl_ms, max_attempts });
        if self.queue.is_none() && (!put.is_empty() || claim.is_some()) {
            return Err(wrong("`put` and `claim` need the field `queue`"));
        }
        let queue = self.queue.map(|name| QueueRequest { name: name.into(), put, put_in, claim });
        Ok(ExtendedTransaction { transaction, grant, queue })
    }
}

impl JobToPut<'_> {
    fn to_job(&self, body: &Bytes) -> Result<NewJob, RequestError> {
        let value = self.value.map(|text| value::part_of(body, text)).transpose();
        let value = value.map_err(|error| wrong(format!("field `value` of a job {error}")))?;
        let delay = match (self.delay_ms, self.due_ms) {
            (0, _) => None,
            (ttl_ms, Some(due_unix_ms)) => Some(Delay { ttl_ms, due_unix_ms }),
            // With this node's clock, a retry would be another command.
            (_, None) => return Err(wrong("a job with `delay_ms` needs `due_ms`, its end in Unix time")),
        };
        Ok(NewJob { value, priority: self.priority, delay })
    }
}

/// `POST /api/queues/write`.
pub(crate) async fn write(request: JsonRequest<'_>) -> JsonResult {
    let extended = request.parse::<QueueWrite<'_>>()?.into_request(&request.body)?;
    let (result, revision) = request.node.write_queue(extended, request.write_options()).await?;
    Ok(render(&result, revision))
}

/// Copies values as they are stored, which serde cannot do without parsing them again.
fn render(result: &ExtendedResult, revision: LogIndex) -> Vec<u8> {
    let mut out = Vec::with_capacity(256);
    let _ = write!(out, r#"{{"revision":{revision},"waiting":{},"txn":"#, result.waiting);
    out.extend_from_slice(&store_json::transaction_json(&result.transaction, revision));
    push_list(&mut out, "ids", &result.ids, |out, number| value::push_string(out, &job_id(*number)));
    push_list(&mut out, "jobs", &result.claimed, |out, job| push_job(out, job, ("created", job.created.0)));
    push_list(&mut out, "failed", &result.failed, |out, id| push_id(out, id));
    out.push(b'}');
    out
}

pub(super) fn push_list<T>(out: &mut Vec<u8>, name: &str, items: &[T], push: impl Fn(&mut Vec<u8>, &T)) {
    let _ = write!(out, r#","{name}":["#);
    for (position, item) in items.iter().enumerate() {
        if position > 0 {
            out.push(b',');
        }
        push(out, item);
    }
    out.push(b']');
}

fn push_id(out: &mut Vec<u8>, id: &[u8]) {
    value::push_string(out, &String::from_utf8_lossy(id));
}

/// Appends a job with one further field.
pub(super) fn push_job(out: &mut Vec<u8>, job: &ClaimedJob, (name, number): (&str, u64)) {
    out.extend_from_slice(br#"{"id":"#);
    push_id(out, &job.id);
    out.extend_from_slice(br#","value":"#);
    value::push_json(out, &job.value, BytesAs::Base64);
    let _ = write!(out, r#","attempt":{},"{name}":{number}"#, job.attempt);
    if let Some(lease) = job.lease {
        let _ = write!(out, r#","lease":{}"#, lease.0);
    }
    out.push(b'}');
}
