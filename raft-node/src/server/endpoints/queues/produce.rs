//! The endpoints of producers: they put, read and cancel jobs.

use std::time::Duration;

use raft_client::queue::PutOptions;
use raft_client::queue::steps::{cancellation, has_cancelled, job_not_found, put_unique, wait_for_job};
use raft_core::kv::job_keys::job_id;
use raft_core::kv::{NewJob, Value};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::super::json_request::{JsonRequest, JsonResult, document};
use super::access::{JobChange, NodeQueue, value_of};
use super::queue_name;
use crate::api::error::RequestError;
use crate::server::http::json::{maybe_whole, whole};
use crate::server::store_json::wrong;

/// New jobs.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct JobPut<'a> {
    #[schema(min_length = 1)]
    queue: String,
    /// The value of each job.
    #[serde(borrow)]
    #[schema(value_type = Vec<serde_json::Value>)]
    values: Vec<&'a RawValue>,
    /// How long the jobs are hidden.
    #[serde(default, deserialize_with = "whole")]
    #[schema(maximum = 315_360_000_000_u64)]
    delay_ms: u64,
    /// The end of the delay in Unix milliseconds, by default from the node's clock. A delay with an
    /// `Idempotency-Key` needs it.
    #[serde(default, deserialize_with = "maybe_whole")]
    due_ms: Option<u64>,
    /// Adds no job while one with this key is queued, running or failed, and returns that job's ID. It allows
    /// only one value, and no `Idempotency-Key`.
    #[schema(min_length = 1)]
    unique: Option<String>,
    /// Makes `unique` allow one job in each period of Unix time instead.
    #[serde(default, deserialize_with = "maybe_whole")]
    #[schema(minimum = 1, maximum = 315_360_000_000_u64)]
    period_ms: Option<u64>,
}

/// The IDs of the jobs, in order.
#[derive(Serialize, ToSchema)]
pub(crate) struct JobIds {
    ids: Vec<String>,
}

/// A job to remove.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct JobCancellation {
    #[schema(min_length = 1)]
    queue: String,
    id: String,
    /// Whether to remove it even if a consumer has it.
    #[serde(default)]
    running: bool,
}

impl JobPut<'_> {
    fn options(&self) -> PutOptions {
        let mut options = PutOptions::default().delay(Duration::from_millis(self.delay_ms));
        if let Some(key) = &self.unique {
            options = options.unique(key);
        }
        if let Some(period_ms) = self.period_ms {
            options = options.period(Duration::from_millis(period_ms));
        }
        options
    }

    fn job(&self, value: Value) -> Result<NewJob, RequestError> {
        let mut job = self.options().job(value).map_err(RequestError::of_queue)?;
        if let (Some(delay), Some(due_ms)) = (&mut job.delay, self.due_ms) {
            delay.due_unix_ms = due_ms;
        }
        Ok(job)
    }
}

/// `POST /api/queues/put`.
pub(crate) async fn put(request: JsonRequest<'_>) -> JsonResult {
    let put: JobPut<'_> = request.parse()?;
    let queue = NodeQueue::of(&request, &put.queue)?;
    let values: Vec<Value> =
        put.values.iter().map(|text| value_of(&request, "values", text)).collect::<Result<_, _>>()?;
    if put.unique.is_some() {
        let count = values.len();
        let Ok([value]) = <[Value; 1]>::try_from(values) else {
            return Err(wrong(format!(
                "`unique` is for one job, and `values` has {count}: put each by itself"
            )));
        };
        if request.session.is_some() || put.due_ms.is_some() {
            return Err(wrong("`unique` makes a retry safe by itself: omit `Idempotency-Key` and `due_ms`"));
        }
        let id = put_unique(&queue, value, put.options()).await.map_err(RequestError::of_queue)?;
        return document(&JobIds { ids: vec![id] });
    }
    if request.session.is_some() && put.delay_ms > 0 && put.due_ms.is_none() {
        // With this node's clock, a retry would be another command.
        return Err(wrong("with an Idempotency-Key, `delay_ms` needs `due_ms`, its end in Unix time"));
    }
    let jobs = values.into_iter().map(|value| put.job(value)).collect::<Result<_, _>>()?;
    let (result, _) = queue.write(jobs, None, request.write_options()).await?;
    document(&JobIds { ids: result.ids.into_iter().map(job_id).collect() })
}

/// `GET /api/queues/job`.
pub(crate) async fn job(request: JsonRequest<'_>) -> JsonResult {
    let name = queue_name(&request.query)?;
    let queue = NodeQueue::of(&request, name)?;
    let missing = || wrong("the query parameter id is missing: give the ID of a job");
    let id = request.query.job_id.as_deref().ok_or_else(missing)?;
    let job = wait_for_job(&queue, id, Duration::from_millis(request.query.wait_ms.into())).await;
    let job = job.and_then(|job| job.ok_or_else(|| job_not_found(name, id)));
    Ok(job.map_err(RequestError::of_queue)?.to_json().into_bytes())
}

/// `POST /api/queues/cancel`.
pub(crate) async fn cancel(request: JsonRequest<'_>) -> JsonResult {
    let JobCancellation { queue, id, running } = request.parse()?;
    NodeQueue::of(&request, &queue)?;
    let txn = cancellation(&queue, &id, running).map_err(RequestError::of_queue)?;
    let (result, _) = request.node.transact_parsed(txn, request.write_options()).await?;
    document(&JobChange { succeeded: has_cancelled(&result) })
}
