//! Describes jobs, and the results of failed Celery tasks, in a bounded size.

use raft_common::api::job_queue::{CLAIMS, ERRORS, FAILED, PROGRESS, is_current_progress};
use raft_common::api::value::{BytesAs, to_json};
use raft_core::kv::Value;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value as Json;
use utoipa::ToSchema;

use super::scan::Reader;
use crate::api::error::RequestError;

const MAX_CHARACTERS: usize = 1000;
const MAX_TRACEBACK_BYTES: usize = 8192;
/// In the key of a result, Celery puts this before the task's ID.
pub(super) const RESULT_PREFIX: &str = "celery-task-meta-";
const FAILED_STATES: [&str; 2] = ["FAILURE", "RETRY"];

/// A job of a queue.
#[derive(Serialize, ToSchema)]
#[schema(as = QueueJob)]
pub(super) struct Job {
    queue: String,
    id: String,
    /// The key with the whole value.
    key: String,
    revision: u64,
    /// The first 1,000 characters of the value or the result as JSON, or of a Celery task's name and
    /// arguments.
    preview: String,
    /// The same for the progress of a running job, if it has reported any.
    progress: Option<String>,
    /// The exception of a failed job, if one was recorded.
    error: Option<String>,
}

impl Job {
    /// Returns `None` if the job has left this folder meanwhile.
    pub(super) async fn read(
        reader: Reader<'_>,
        (queue, folder, id): (&str, &str, &str),
    ) -> Result<Option<Job>, RequestError> {
        let key = format!("{queue}{folder}{id}");
        let Some(value) = reader.get(&key).await? else { return Ok(None) };
        let error = if folder == FAILED { reader.get(&format!("{queue}{ERRORS}{id}")).await? } else { None };
        // A job whose value was edited since it failed keeps its exception.
        let error = error.filter(|it| it.revision == value.revision || value.version > 1);
        let error = error.and_then(|it| parse(&it.start));
        Ok(Some(Job {
            queue: queue.to_owned(),
            id: id.to_owned(),
            key,
            revision: value.revision.0,
            preview: preview(celery_call(&value.start), &value.start),
            progress: None,
            error,
        }))
    }

    pub(super) async fn read_progress(&mut self, reader: Reader<'_>) -> Result<(), RequestError> {
        let [progress, claim] = [PROGRESS, CLAIMS].map(|folder| format!("{}{folder}{}", self.queue, self.id));
        let Some(progress) = reader.get(&progress).await? else { return Ok(()) };
        let claim = reader.get(&claim).await?;
        if is_current_progress(progress.lease, claim.and_then(|claim| claim.lease)) {
            self.progress = Some(preview(None, &progress.start));
        }
        Ok(())
    }
}

/// The result of a Celery task that has raised an exception. Its message is no longer in a queue.
#[derive(Serialize, ToSchema)]
#[schema(as = QueueFailedTask)]
pub(super) struct FailedTask {
    id: String,
    /// The key with the whole result.
    key: String,
    /// `FAILURE`, or `RETRY` if Celery will run it again.
    status: &'static str,
    /// Celery stores it only with `result_extended`.
    name: Option<String>,
    date_done: Option<String>,
    error: String,
    /// Its last 8 KiB.
    traceback: Option<String>,
}

impl FailedTask {
    /// Whether a key has such a result. Reads more than the `start` of its value only if the result is JSON,
    /// and its first field is not the status.
    pub(super) async fn is_at(reader: Reader<'_>, key: &str, start: &Value) -> Result<bool, RequestError> {
        let Some(start) = key.contains(RESULT_PREFIX).then(|| document_start(start)).flatten() else {
            return Ok(false);
        };
        match first_status(&start) {
            Some(status) => Ok(FAILED_STATES.contains(&status.as_str())),
            None => Ok(FailedTask::read(reader, key).await?.is_some()),
        }
    }

    pub(super) async fn read(reader: Reader<'_>, key: &str) -> Result<Option<FailedTask>, RequestError> {
        let Some(value) = reader.get(key).await? else { return Ok(None) };
        let result = celery_document(&value.start).unwrap_or_default();
        let text = |field: &str| result[field].as_str().map(str::to_owned);
        let status = text("status").or_else(|| first_status(&document_start(&value.start)?));
        let status = FAILED_STATES.into_iter().find(|failed| status.as_deref() == Some(*failed));
        let (Some(status), Some((_, id))) = (status, key.split_once(RESULT_PREFIX)) else { return Ok(None) };
        let end = |all: String| match all.len().saturating_sub(MAX_TRACEBACK_BYTES) {
            0 => all,
            excess => format!("…{}", &all[all.ceil_char_boundary(excess + "…".len())..]),
        };
        Ok(Some(FailedTask {
            id: id.to_owned(),
            key: key.to_owned(),
            status,
            name: text("name"),
            date_done: text("date_done"),
            error: preview(celery_exception(&result), &value.start),
            traceback: text("traceback").map(end),
        }))
    }
}

pub(super) fn parse<T: DeserializeOwned>(value: &Value) -> Option<T> {
    let Value::Json(text) = value else { return None };
    serde_json::from_slice(text).ok()
}

/// Celery's messages and results contain JSON, as a string or as bytes.
fn celery_document(value: &Value) -> Option<Json> {
    match value {
        Value::Json(_) => serde_json::from_str(&parse::<String>(value)?).ok(),
        Value::Bytes(data) => serde_json::from_slice(data).ok(),
    }
}

/// Returns such a document up to its first comma, even if its end is missing. `None` unless it is an object.
fn document_start(value: &Value) -> Option<String> {
    let (Value::Json(data) | Value::Bytes(data)) = value;
    let start = String::from_utf8_lossy(data.split(|byte| *byte == b',').next()?);
    let start = match value {
        // The string may end within an escape sequence, which has up to twelve characters.
        Value::Json(_) => (0..12).find_map(|cut| {
            serde_json::from_str(&format!("{}\"", start.get(..start.len().checked_sub(cut)?)?)).ok()
        })?,
        Value::Bytes(_) => start.into_owned(),
    };
    start.trim_start().starts_with('{').then_some(start)
}

/// Returns the status, if that is the field in the result of [`document_start`].
fn first_status(start: &str) -> Option<String> {
    serde_json::from_str::<Json>(&format!("{start}}}")).ok()?["status"].as_str().map(str::to_owned)
}

fn celery_call(message: &Value) -> Option<String> {
    let message = celery_document(message)?;
    let [task, id, args, kwargs] =
        ["task", "id", "argsrepr", "kwargsrepr"].map(|name| message["headers"][name].as_str());
    Some(format!("{}[{}] args={} kwargs={}", task?, id?, args?, kwargs?))
}

/// Prefers the message in the traceback, because an exception's arguments can lack details, such as a path.
fn celery_exception(result: &Json) -> Option<String> {
    let exception = &result["result"];
    let name = exception["exc_type"].as_str()?;
    let is_start =
        |line: &str| line.split(':').next().is_some_and(|it| it.ends_with(name) && !it.contains(' '));
    let lines = result["traceback"].as_str().unwrap_or_default().lines().skip_while(|line| !is_start(line));
    let message = lines.take_while(|line| !line.is_empty()).collect::<Vec<_>>().join("\n");
    Some(if message.is_empty() { format!("{name}: {}", exception["exc_message"]) } else { message })
}

/// Returns the beginning of a value's summary, or else that of the value.
fn preview(summary: Option<String>, value: &Value) -> String {
    let text = summary.unwrap_or_else(|| to_json(value, BytesAs::Base64));
    match text.char_indices().nth(MAX_CHARACTERS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}
