//! Describes jobs, and the results of failed Celery tasks, in a bounded size.

use raft_client::api::job_queue::{ERRORS, FAILED};
use raft_core::kv::Value;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value as Json;
use utoipa::ToSchema;

use super::scan::Reader;
use crate::api::error::RequestError;
use crate::api::value::{BytesAs, to_json};

const MAX_CHARACTERS: usize = 1000;
const MAX_TRACEBACK_BYTES: usize = 8192;

/// A job of a queue.
#[derive(Serialize, ToSchema)]
#[schema(as = QueueJob)]
pub(super) struct Job {
    queue: String,
    id: String,
    /// The key with the whole value.
    key: String,
    revision: u64,
    /// The first 1,000 characters of the value as JSON, or of a Celery task's name and arguments.
    preview: String,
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
        let error = error.filter(|it| it.revision == value.revision).and_then(|it| parse(&it.start));
        Ok(Some(Job {
            queue: queue.to_owned(),
            id: id.to_owned(),
            key,
            revision: value.revision.0,
            preview: preview(celery_call(&value.start), &value.start),
            error,
        }))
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
    /// Returns the ID and the status, if a key and the beginning of its value are those of such a result.
    pub(super) fn identify<'a>(key: &'a str, start: &Value) -> Option<(&'a str, &'static str)> {
        let Value::Json(text) = start else { return None };
        let rest = text.strip_prefix(br#""{\"status\": \""#)?;
        let status = ["FAILURE", "RETRY"].into_iter().find(|status| {
            rest.strip_prefix(status.as_bytes()).is_some_and(|end| end.starts_with(b"\\\""))
        })?;
        Some((key.split_once("celery-task-meta-")?.1, status))
    }

    pub(super) async fn read(reader: Reader<'_>, key: &str) -> Result<Option<FailedTask>, RequestError> {
        let Some(value) = reader.get(key).await? else { return Ok(None) };
        let Some((id, status)) = FailedTask::identify(key, &value.start) else { return Ok(None) };
        let result = celery_document(&value.start).unwrap_or_default();
        let text = |field: &str| result[field].as_str().map(str::to_owned);
        let end = |mut all: String| {
            all.split_off(all.ceil_char_boundary(all.len().saturating_sub(MAX_TRACEBACK_BYTES)))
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

/// Celery's messages and results are strings that contain JSON.
fn celery_document(value: &Value) -> Option<Json> {
    serde_json::from_str(&parse::<String>(value)?).ok()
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
