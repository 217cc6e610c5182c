//! `client queue work`: runs a command for each job. The job's value goes to its stdin, and never into its
//! arguments or its environment.

use std::io::{self, ErrorKind};
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use raft_node::FailureReason;
use raft_node::config::MAX_VALUE_BYTES;
use raft_node::queue::{Job, Queue, QueueOptions, QueueWarning};
use raft_node::store::{Store, Value};
use raft_node::value::string_to_json;
use raft_platform::child::Command;
use raft_platform::process::is_output_closed;
use raft_platform::process_tree::reap_orphans;
use tokio::time::timeout;

use super::job::{FirstSignal, JobExit, reap_background_processes};
use super::leased_job::{LeasedJob, exit_code, exit_like};
use super::stdio::{undelivered_key, warn};
use super::{escape, format};
use crate::arg_parsers;
use crate::failure::{EXIT_INTERRUPTED, Failure, one_line, print_notice};
use crate::invocation::describe_exit;
use crate::signals::Signals;

/// The variable in which the command gets the job's ID.
pub(super) const ID_VARIABLE: &str = "RAFT_JOB_ID";
/// An outage is reported within this time.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause between attempts to store a result in a full store.
const FULL_STORE_DELAY: Duration = Duration::from_secs(1);
/// A shell reports a command that a signal has killed with a higher exit code.
const LAST_PLAIN_EXIT_CODE: u8 = 128;

#[derive(Args, Debug)]
pub(crate) struct WorkArgs {
    /// The queue's name
    queue: String,
    /// The TTL of a claim: if the worker dies, its job is redelivered after this time
    #[arg(long, default_value = "10s", value_parser = arg_parsers::seconds)]
    ttl: Duration,
    /// How often a job is claimed before it becomes a failed job, or unlimited
    #[arg(long, default_value = "5", value_name = "N", value_parser = max_attempts)]
    max_attempts: MaxAttempts,
    /// The time until a job whose command has failed is redelivered
    #[arg(long, default_value = "0s", value_name = "DURATION", allow_hyphen_values = true,
          value_parser = arg_parsers::seconds)]
    retry_delay: Duration,
    /// Store the command's stdout, without its last newline, as the job's result for this time
    #[arg(long, value_name = "DURATION", value_parser = arg_parsers::ttl)]
    keep_result: Option<Duration>,
    /// Wait for one job, and exit with the command's code
    #[arg(long)]
    once: bool,
    /// Gets the job's value on stdin, and RAFT_JOB_ID, RAFT_JOB_ATTEMPT and RAFT_FENCING_TOKEN. Exit code 0
    /// acknowledges the job
    #[arg(last = true, required = true)]
    command: Vec<String>,
}

#[derive(Clone, Copy, Debug)]
struct MaxAttempts(Option<u32>);

fn max_attempts(text: &str) -> Result<MaxAttempts, &'static str> {
    match (text, text.parse()) {
        ("unlimited", _) => Ok(MaxAttempts(None)),
        (_, Ok(limit @ 1..)) => Ok(MaxAttempts(Some(limit))),
        _ => Err("give a number of at least 1, or unlimited"),
    }
}

/// Why an attempt has not acknowledged its job.
enum Setback {
    /// The command has failed.
    Exit(ExitStatus),
    /// The worker was told to stop, and has ended the attempt because of that.
    Stopped,
    Other(Failure),
}

/// Works on jobs until a signal arrives.
///
/// # Errors
/// When the cluster is unavailable at first or refuses a claim, or the command cannot be run or has
/// nowhere to print.
pub(super) async fn run(store: &Store, arguments: &WorkArgs) -> Result<(), Failure> {
    let mut signals = Signals::install()?;
    let name = arguments.queue.clone();
    let options = QueueOptions::default()
        .ttl(arguments.ttl)
        .max_attempts(arguments.max_attempts.0)
        .retry_delay(arguments.retry_delay)
        .on_warning(Arc::new(move |warning| print_warning(&name, warning)));
    let done = work(&store.queue(&arguments.queue, options), arguments, &mut signals).await;
    // A cancelled claim may have taken a job. If this fails, that claim expires.
    let _ = store.release_all().await;
    if done.is_ok() && signals.was_ctrl_c() {
        return Err(Failure::signal(EXIT_INTERRUPTED));
    }
    done
}

async fn work(queue: &Queue, arguments: &WorkArgs, signals: &mut Signals) -> Result<(), Failure> {
    tokio::select! {
        () = signals.next() => {}
        // Unlike a claim, this does not wait for a cluster that is unavailable.
        counts = queue.counts() => { counts?; }
    }
    while !signals.has_received() {
        let job = tokio::select! {
            biased;
            () = signals.next() => break,
            job = claim(queue) => job?,
            never = reap_background_processes() => match never {},
        };
        let outcome = attempt(&job, arguments, signals).await?;
        if let Err(setback) = &outcome {
            release(&job, &arguments.command[0], setback).await;
        }
        match outcome {
            _ if !arguments.once => _ = reap_orphans(),
            Ok(()) => return Ok(()),
            Err(Setback::Exit(status)) => return exit_like(status, signals),
            Err(Setback::Stopped) => break,
            Err(Setback::Other(failure)) => return Err(Failure::silent(failure.code())),
        }
    }
    if arguments.once { Err(Failure::signal(signals.exit_code())) } else { Ok(()) }
}

/// Waits for a job, through outages of any length. Prints one notice for each outage.
async fn claim(queue: &Queue) -> Result<Job, raft_node::Failure> {
    let mut is_reported = false;
    loop {
        match queue.claim(CLAIM_TIMEOUT).await {
            Ok(Some(job)) => return Ok(job),
            Ok(None) => is_reported = false,
            Err(failure) if failure.code.is_outage() || failure.reason == Some(FailureReason::StoreFull) => {
                if !is_reported {
                    print_notice(format!("still waiting for a job: {}", one_line(&failure.to_string())));
                }
                is_reported = true;
            }
            Err(failure) => return Err(failure),
        }
    }
}

/// Runs the command, and acknowledges the job if that succeeds. The outer error ends the worker.
async fn attempt(
    job: &Job,
    arguments: &WorkArgs,
    signals: &mut Signals,
) -> Result<Result<(), Setback>, Failure> {
    let mut running = match spawn(job, arguments) {
        Ok(running) => running,
        Err(error) => {
            let failure = Failure::usage(format!("cannot run {}: {error}", arguments.command[0]));
            // The job is at fault: its ID has a NUL.
            if error.kind() == ErrorKind::InvalidInput {
                return Ok(Err(Setback::Other(failure)));
            }
            return Err(give_up(job, failure).await);
        }
    };
    let exit = running.run(|| job.remaining(), FirstSignal::LetsFinish, signals).await?;
    Ok(match exit {
        None => Err(Setback::Other(Failure::unavailable(
            "the command was stopped, because the job was cancelled or its claim was not renewed in time",
        ))),
        Some(JobExit { was_stopped: true, .. }) => Err(Setback::Stopped),
        Some(JobExit { status, .. }) if status.success() => {
            acknowledge(job, running.job.output(), arguments.keep_result, signals).await
        }
        // A terminal or a service manager sends its signal to the command too.
        Some(JobExit { status, .. })
            if signals.has_received() && exit_code(status) > LAST_PLAIN_EXIT_CODE =>
        {
            Err(Setback::Stopped)
        }
        // It would fail for every further job too.
        Some(_) if cannot_print(arguments) => {
            let failure = Failure::general("stdout or stderr is closed: the remaining jobs stay queued");
            return Err(give_up(job, failure).await);
        }
        Some(JobExit { status, .. }) => Err(Setback::Exit(status)),
    })
}

/// Whether an output that the command inherits is closed. The worker itself reads a result.
fn cannot_print(arguments: &WorkArgs) -> bool {
    let inherits_stdout = arguments.keep_result.is_none();
    is_output_closed(io::stderr()) || inherits_stdout && is_output_closed(io::stdout())
}

/// Returns a job to its queue without using an attempt, because the worker itself has failed.
async fn give_up(job: &Job, failure: Failure) -> Failure {
    // If this fails, the claim expires.
    let _ = job.postpone(Duration::ZERO).await;
    failure
}

fn spawn(job: &Job, arguments: &WorkArgs) -> io::Result<LeasedJob> {
    // The command may run `queue report`.
    job.expect_progress();
    let mut command = Command::new(&arguments.command[0]);
    command.args(&arguments.command[1..]).stdin(Stdio::piped());
    command.env(ID_VARIABLE, job.id()).env("RAFT_JOB_ATTEMPT", job.attempt().to_string());
    if arguments.keep_result.is_some() {
        command.stdout(Stdio::piped());
    }
    let mut running = LeasedJob::spawn(&mut command, job.token(), arguments.ttl)?;
    running.job.send_input(format::raw(job.value()));
    running.job.capture_output(MAX_VALUE_BYTES + 1);
    Ok(running)
}

async fn acknowledge(
    job: &Job,
    output: Option<&io::Result<Vec<u8>>>,
    keep: Option<Duration>,
    signals: &mut Signals,
) -> Result<(), Setback> {
    let is_done = match output.zip(keep) {
        Some((output, keep)) => {
            let result = result(output).map_err(Setback::Other)?;
            store_result(job, result, keep, signals).await.ok_or(Setback::Stopped)?
        }
        None => job.ack([]).await,
    };
    let failure = match is_done.map_err(Failure::from) {
        Ok(true) => return Ok(()),
        Ok(false) => Failure::unavailable("the job was cancelled or its claim was lost while it ran"),
        Err(failure) => {
            let cause = failure.message().unwrap_or_default();
            failure.with_message(format!("the acknowledgement has failed: {cause}"))
        }
    };
    Err(Setback::Other(failure))
}

/// Acknowledges a job with its result. In a full store, it keeps the claim and waits for space, because the
/// command would otherwise run again. Returns `None` if a signal ends that wait.
async fn store_result(
    job: &Job,
    result: Value,
    keep: Duration,
    signals: &mut Signals,
) -> Option<Result<bool, raft_node::Failure>> {
    let mut is_reported = false;
    loop {
        let failure = match job.ack_with([], result.clone(), keep).await {
            Err(failure) if failure.reason == Some(FailureReason::StoreFull) => failure,
            is_done => return Some(is_done),
        };
        if !job.is_held() {
            return Some(Ok(false));
        }
        if !is_reported {
            let id = escape::word(job.id());
            print_notice(format!(
                "the result of job {id} waits for space: {}",
                one_line(&failure.to_string())
            ));
        }
        is_reported = true;
        if signals.has_received() || timeout(FULL_STORE_DELAY, signals.next()).await.is_ok() {
            return None;
        }
    }
}

/// Converts the command's output to a string, or to bytes if it is not UTF-8.
fn result(output: &io::Result<Vec<u8>>) -> Result<Value, Failure> {
    let output = output.as_ref().map_err(|error| Failure::general(format!("cannot read stdout: {error}")))?;
    if output.len() > MAX_VALUE_BYTES {
        return Err(Failure::usage(format!("the result has more than {MAX_VALUE_BYTES} bytes: print less")));
    }
    Ok(match str::from_utf8(output) {
        Ok(text) => Value::Json(string_to_json(text.strip_suffix('\n').unwrap_or(text)).into()),
        Err(_) => Value::Bytes(output.clone().into()),
    })
}

/// Reports the setback, and returns the job to its queue.
async fn release(job: &Job, program: &str, setback: &Setback) {
    let name = format!("job {}, attempt {}", escape::word(job.id()), job.attempt());
    let error = match setback {
        Setback::Exit(status) => format!("{program} {}", describe_exit(*status)),
        Setback::Stopped => "the worker is stopping, so the attempt does not count".to_owned(),
        Setback::Other(failure) => failure.message().unwrap_or_default().to_owned(),
    };
    print_notice(format!("{name}: {}", one_line(&error)));
    let released = match setback {
        Setback::Stopped => job.postpone(Duration::ZERO).await,
        _ => job.release(Some(&error), None).await,
    };
    if let Err(failure) = released {
        warn(format!("{name} is not released yet: {failure}"));
    }
}

fn print_warning(queue: &str, warning: QueueWarning) {
    match warning {
        QueueWarning::IgnoredKey(key) => warn(undelivered_key(&key)),
        QueueWarning::Failed { id } => warn(format!(
            "job {} of the queue {} has reached --max-attempts: queue retry requeues it",
            escape::word(&id),
            escape::word(queue),
        )),
    }
}
