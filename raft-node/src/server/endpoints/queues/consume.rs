//! The endpoints of consumers: they claim jobs, report their progress, and end their claims.

use std::io::Write as _;
use std::time::Duration;

use raft_client::queue::steps::RemoteClaim;
use raft_client::queue::{DEFAULT_KEEP, QueueOptions};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use utoipa::ToSchema;
use utoipa::openapi::{Array, ObjectBuilder};

use super::super::json_request::{JsonRequest, JsonResult, document};
use super::access::{JobChange, NodeQueue, value_of};
use super::write::{present, push_job, push_list};
use crate::api::error::RequestError;
use crate::server::http::json::{maybe_whole, whole};
use crate::server::store_json::{self, wrong};

/// Takes the first waiting jobs.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ClaimRequest {
    #[schema(min_length = 1)]
    queue: String,
    /// The TTL of each job's lease: 10 seconds by default.
    #[serde(default, deserialize_with = "maybe_whole")]
    #[schema(minimum = 1, maximum = 315_360_000_000_u64)]
    ttl_ms: Option<u64>,
    /// The most jobs to take: 1 by default. A claim visits at most 256, and stops after 1 MiB.
    #[serde(default, deserialize_with = "maybe_whole")]
    #[schema(format = Int64, minimum = 1, maximum = 4_294_967_295_u32)]
    limit: Option<u32>,
    /// A job that was delivered so often becomes a failed job instead: 5 by default. Null means no limit.
    #[serde(default, deserialize_with = "given_limit")]
    #[schema(value_type = Option<u32>, format = Int64, minimum = 1, maximum = 4_294_967_295_u32)]
    max_attempts: MaxAttempts,
}

/// The progress of a running job.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct JobReport<'a> {
    #[schema(min_length = 1)]
    queue: String,
    id: String,
    #[serde(deserialize_with = "whole")]
    #[schema(minimum = 1)]
    token: u64,
    #[serde(borrow)]
    #[schema(value_type = serde_json::Value)]
    progress: &'a RawValue,
}

/// Removes a job that is done.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct JobAcknowledgement<'a> {
    #[schema(min_length = 1)]
    queue: String,
    id: String,
    #[serde(deserialize_with = "whole")]
    #[schema(minimum = 1)]
    token: u64,
    /// Null is a result. Without this field, nothing remains of the job.
    #[serde(default, borrow, deserialize_with = "present")]
    #[schema(value_type = Option<serde_json::Value>)]
    result: Option<&'a RawValue>,
    /// The TTL of the result: one day by default.
    #[serde(default, deserialize_with = "maybe_whole")]
    #[schema(minimum = 1, maximum = 315_360_000_000_u64)]
    keep_ms: Option<u64>,
    #[serde(default, borrow)]
    #[schema(schema_with = operations_schema)]
    then: Option<&'a RawValue>,
}

fn operations_schema() -> Array {
    let about = "Operations, as in `POST /api/txn`, that take effect with the acknowledgement.";
    ObjectBuilder::new().to_array_builder().description(Some(about)).build()
}

/// Ends an attempt, and returns the job to its queue.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct JobRelease {
    #[schema(min_length = 1)]
    queue: String,
    id: String,
    #[serde(deserialize_with = "whole")]
    #[schema(minimum = 1)]
    token: u64,
    /// The reason. Its first 1,000 characters are stored if this was the last attempt.
    error: Option<String>,
    /// How long the job is hidden.
    #[serde(default, deserialize_with = "whole")]
    #[schema(maximum = 315_360_000_000_u64)]
    delay_ms: u64,
    /// After so many attempts, it becomes a failed job: 5 by default. Null means no limit.
    #[serde(default, deserialize_with = "given_limit")]
    #[schema(value_type = Option<u32>, format = Int64, minimum = 1, maximum = 4_294_967_295_u32)]
    max_attempts: MaxAttempts,
    /// Whether the attempt does not count.
    #[serde(default)]
    postpone: bool,
}

/// A field whose null differs from its absence.
#[derive(Clone, Copy, Default)]
enum MaxAttempts {
    #[default]
    Default,
    Given(Option<u32>),
}

fn given_limit<'de, D: Deserializer<'de>>(from: D) -> Result<MaxAttempts, D::Error> {
    maybe_whole(from).map(MaxAttempts::Given)
}

impl MaxAttempts {
    fn into_options(self) -> QueueOptions {
        match self {
            MaxAttempts::Default => QueueOptions::default(),
            MaxAttempts::Given(limit) => QueueOptions::default().max_attempts(limit),
        }
    }
}

fn claim_of<'a>(
    request: &JsonRequest<'a>,
    queue: &'a str,
    id: &str,
    token: u64,
) -> Result<RemoteClaim<NodeQueue<'a>>, RequestError> {
    RemoteClaim::new(NodeQueue::of(request, queue)?, id, token).map_err(RequestError::of_queue)
}

/// `POST /api/queues/claim`.
pub(crate) async fn claim(request: JsonRequest<'_>) -> JsonResult {
    let ClaimRequest { queue, ttl_ms, limit, max_attempts } = request.parse()?;
    let mut options = max_attempts.into_options();
    if let Some(ttl_ms) = ttl_ms {
        options = options.ttl(Duration::from_millis(ttl_ms));
    }
    let claim = options.claim(limit.unwrap_or(1)).map_err(RequestError::of_queue)?;
    let queue = NodeQueue::of(&request, &queue)?;
    let (result, token) = queue.write(Vec::new(), Some(claim), request.write_options()).await?;
    let mut out = Vec::with_capacity(256);
    let _ = write!(out, r#"{{"waiting":{}"#, result.waiting);
    push_list(&mut out, "jobs", &result.claimed, |out, job| push_job(out, job, ("token", token.0)));
    out.push(b'}');
    Ok(out)
}

/// `POST /api/queues/report`.
pub(crate) async fn report(request: JsonRequest<'_>) -> JsonResult {
    let JobReport { queue, id, token, progress } = request.parse()?;
    let progress = value_of(&request, "progress", progress)?;
    let reported = claim_of(&request, &queue, &id, token)?.report(progress).await;
    document(&JobChange { succeeded: reported.map_err(RequestError::of_queue)? })
}

/// `POST /api/queues/ack`.
pub(crate) async fn acknowledge(request: JsonRequest<'_>) -> JsonResult {
    let JobAcknowledgement { queue, id, token, result, keep_ms, then } = request.parse()?;
    if result.is_none() && keep_ms.is_some() {
        return Err(wrong("`keep_ms` is the TTL of a result: also give `result`"));
    }
    let keep = keep_ms.map_or(DEFAULT_KEEP, Duration::from_millis);
    let result = result.map(|text| value_of(&request, "result", text)).transpose()?;
    let then = format!(r#"{{"then":{}}}"#, then.map_or("[]", RawValue::get));
    let then = store_json::parse_transaction(&then.into())?;
    let txn = claim_of(&request, &queue, &id, token)?.acknowledgement(then, result.map(|it| (it, keep)));
    let txn = txn.map_err(RequestError::of_queue)?;
    let (result, _) = request.node.transact_parsed(txn, request.write_options()).await?;
    document(&JobChange { succeeded: result.succeeded })
}

/// `POST /api/queues/release`.
pub(crate) async fn release(request: JsonRequest<'_>) -> JsonResult {
    let JobRelease { queue, id, token, error, delay_ms, max_attempts, postpone } = request.parse()?;
    let claim = claim_of(&request, &queue, &id, token)?;
    let delay = Duration::from_millis(delay_ms);
    let released = if postpone {
        claim.postpone(delay).await
    } else {
        claim.release(error, &max_attempts.into_options().retry_delay(delay)).await
    };
    document(&JobChange { succeeded: released.map_err(RequestError::of_queue)? })
}
