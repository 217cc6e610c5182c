//! `client queue put`, `show`, `cancel` and `report`.

use std::ffi::OsString;
use std::time::Duration;

use clap::Args;
use raft_node::queue::steps::{RemoteClaim, check_name};
use raft_node::queue::{JobInfo, JobState, PutOptions, QueueOptions};
use raft_node::store::Store;
use raft_node::value::string_to_json;
use serde_json::json;

use super::args::OutputFormat;
use super::leased_job::TOKEN_VARIABLE;
use super::queue_worker::ID_VARIABLE;
use super::stdio::print;
use super::value_type::InputArgs;
use super::{escape, format};
use crate::arg_parsers;
use crate::failure::Failure;

#[derive(Args, Debug)]
pub(crate) struct ValueArgs {
    /// The queue's name
    queue: String,
    /// A string, unless a flag gives its type; - reads it from stdin, as for set
    #[arg(allow_negative_numbers = true)]
    pub(super) value: OsString,
    #[command(flatten)]
    pub(super) input: InputArgs,
}

#[derive(Args, Debug)]
pub(crate) struct PutArgs {
    #[command(flatten)]
    pub(super) job: ValueArgs,
    /// Deliver the job only after this time, as 5m or seconds
    #[arg(long, value_name = "DURATION", allow_hyphen_values = true, value_parser = arg_parsers::seconds)]
    delay: Option<Duration>,
    /// If a job with this key exists, print its ID and add none
    #[arg(long, value_name = "KEY")]
    unique: Option<String>,
    /// Add one job with that key for each period of Unix time
    #[arg(long, value_name = "DURATION", requires = "unique", value_parser = arg_parsers::seconds)]
    period: Option<Duration>,
}

#[derive(Args, Debug)]
pub(crate) struct JobName {
    /// The queue's name
    queue: String,
    /// The job's ID; leading zeros are optional
    id: String,
}

/// Names a job in a message.
pub(super) fn describe(queue: &str, id: &str) -> String {
    format!("job {} of the queue {}", escape::word(id), escape::word(queue))
}

pub(super) async fn put(store: &Store, arguments: PutArgs, output: OutputFormat) -> Result<(), Failure> {
    let ValueArgs { queue, value, input } = arguments.job;
    let value = input.read(value)?.parse("the value", input.value_type(), None)?;
    let mut options = PutOptions::default().delay(arguments.delay.unwrap_or_default());
    if let Some(key) = &arguments.unique {
        options = options.unique(key);
    }
    if let Some(period) = arguments.period {
        options = options.period(period);
    }
    let id = store.queue(&queue, QueueOptions::default()).put_with(value, options).await?;
    print(&format::either(output, escape::word(&id), json!({ "success": true, "queue": queue, "id": id })))
}

/// Prints a job. After a wait, it fails unless the job is done.
pub(super) async fn show(
    store: &Store,
    job: JobName,
    wait: Option<Duration>,
    output: OutputFormat,
) -> Result<(), Failure> {
    let name = describe(&job.queue, &job.id);
    let queue = store.queue(&job.queue, QueueOptions::default());
    // This also reports an unavailable cluster, which the wait would not.
    let mut info = queue.job(&job.id).await?;
    if let Some(timeout) = wait.filter(|_| info.as_ref().is_some_and(|info| !info.state.has_ended())) {
        info = queue.wait_for_job(&job.id, timeout).await?;
    }
    let info = info.ok_or_else(|| {
        Failure::general(format!("there is no {name}: only a job with a result remains after it has run"))
    })?;
    let printed = print(&format::either(output, text(&info), info.to_json()));
    // A closed stdout must not turn the exit code into 0.
    match info.state {
        JobState::Failed if wait.is_some() => Err(Failure::general(format!("{name} has failed"))),
        state if wait.is_some() && !state.has_ended() => {
            Err(Failure::general(format!("{name} is still {state}: wait for longer")))
        }
        _ => printed,
    }
}

/// Formats one line for each field. Texts are JSON strings, so that none can span lines.
fn text(info: &JobInfo) -> String {
    let mut lines = vec![format!("id: {}", escape::word(&info.id)), format!("state: {}", info.state)];
    lines.extend((info.attempt > 0).then(|| format!("attempt: {}", info.attempt)));
    let values = [("value", &info.value), ("progress", &info.progress), ("result", &info.result)];
    let values = values.map(|(name, value)| (name, value.as_ref().map(format::as_json)));
    for (name, json) in values.into_iter().chain([("error", info.error.as_deref().map(string_to_json))]) {
        lines.extend(json.map(|json| format!("{name}: {}", escape::json(&json))));
    }
    lines.join("\n")
}

pub(super) async fn cancel(
    store: &Store,
    job: JobName,
    running: bool,
    output: OutputFormat,
) -> Result<(), Failure> {
    let name = describe(&job.queue, &job.id);
    let queue = store.queue(&job.queue, QueueOptions::default());
    let is_cancelled =
        if running { queue.cancel_running(&job.id).await? } else { queue.cancel(&job.id).await? };
    if is_cancelled {
        let json = json!({ "success": true, "queue": job.queue, "id": job.id });
        return print(&format::either(output, format!("cancelled {name}"), json));
    }
    Err(Failure::general(match queue.job(&job.id).await?.map(|info| info.state) {
        None => format!("there is no {name}: queue jobs --state waiting lists them"),
        Some(JobState::Running) => format!("{name} is running: to stop it, give --running"),
        Some(JobState::Failed) => format!("{name} has failed: queue discard deletes it"),
        Some(state) => format!("{name} was not cancelled, and is {state}"),
    }))
}

/// Publishes the progress of the job for which `queue work` has started this process. Prints nothing, because
/// its stdout may be that job's result.
pub(super) async fn report(store: &Store, arguments: ValueArgs) -> Result<(), Failure> {
    let ValueArgs { queue, value, input } = arguments;
    let is_unset = |name| Failure::usage(format!("{name} is missing or invalid: run this under queue work"));
    let id = std::env::var(ID_VARIABLE).map_err(|_| is_unset(ID_VARIABLE))?;
    let token = std::env::var(TOKEN_VARIABLE).ok().and_then(|token| token.parse::<u64>().ok());
    let token = token.ok_or_else(|| is_unset(TOKEN_VARIABLE))?;
    let progress = input.read(value)?.parse("the progress", input.value_type(), None)?;
    check_name(&queue)?;
    let claim = RemoteClaim::new(store.queue(&queue, QueueOptions::default()), &id, token)?;
    if claim.report(progress).await? {
        return Ok(());
    }
    Err(Failure::general(format!("{} is no longer held: stop its work", describe(&queue, &id))))
}
