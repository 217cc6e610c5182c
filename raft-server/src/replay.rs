//! `raft-server replay`: replays a node's recording deterministically, and prints its events. Also shows a
//! node's log.

use std::io::{self, BufWriter, ErrorKind, Write};
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use clap::Args;
use raft_node::core::types::{EntryId, LogIndex, Time};
use raft_node::record::{RecordingSelector, ReplayError, ReplayStep, StoredLog, Summary, read_log, replay};

use crate::failure::Failure;

/// `raft-server replay`.
#[derive(Debug, Args)]
#[command(after_help = "\
To get a recording, run raft-server client record, or send SIGUSR1 to a node. A
node that fails saves one, and the data directory of a killed node contains one.
The replay must match the recording at every step. Times are seconds since the
node started.

With --log, no recording is needed. The node may run, and may have a custom state
machine. The last entries need not be committed.

Exit codes: 0 the replay equals the recording, even if the node crashed in it; 1
the replay differs; 2 the recording cannot be used.")]
pub(crate) struct ReplayArgs {
    /// A recording, or a data directory, which is only read
    #[arg(value_name = "FILE|DATA_DIR")]
    path: PathBuf,
    /// Print only the summary
    #[arg(long)]
    quiet: bool,
    /// From a data directory, replay the recording of the run before the last one
    #[arg(long)]
    previous: bool,
    /// Show the log in a data directory instead: index, term and content of each entry
    #[arg(long, conflicts_with_all = ["quiet", "previous"])]
    log: bool,
}

/// Replays a recording, and prints the events and a summary on stdout. Or prints a log.
///
/// # Errors
/// When the recording cannot be replayed, or the result differs.
pub(crate) fn run(args: &ReplayArgs) -> Result<(), Failure> {
    if args.previous && args.path.is_file() {
        return Err(Failure::usage("--previous is for a data directory: a file holds one recording"));
    }
    if args.log && args.path.is_file() {
        return Err(Failure::usage("--log is for a data directory: a file holds a recording"));
    }
    if args.log {
        return show(&read_log(&args.path).map_err(Failure::usage)?).map_err(Failure::from);
    }
    let which = if args.previous { RecordingSelector::Previous } else { RecordingSelector::Current };
    let mut out = BufWriter::new(io::stdout().lock());
    let mut written = Ok(());
    let mut print_event = |time, step: ReplayStep<'_>| {
        if !args.quiet && written.is_ok() {
            written = writeln!(out, "{} {step}", seconds(time));
        }
    };
    let replayed = replay(&args.path, which, &mut print_event);
    if written.is_ok() {
        written = match &replayed {
            Ok(summary) => out.write_all(format_summary(summary).as_bytes()),
            Err(again @ ReplayError::BrokeDown { as_recorded: true, .. }) => {
                writeln!(out, "as in the recording, {again}")
            }
            Err(_) => Ok(()),
        };
    }
    match written.and_then(|()| out.flush()) {
        // If stdout is closed, still return the exit code of the replay.
        Err(error) if error.kind() != ErrorKind::BrokenPipe => return Err(error.into()),
        _ => {}
    }
    replayed.map(drop).or_else(|error| match error {
        ReplayError::BrokeDown { as_recorded: true, .. } => Ok(()),
        ReplayError::Differs(_) | ReplayError::BrokeDown { .. } => Err(Failure::general(error)),
        _ => Err(Failure::usage(error)),
    })
}

/// Prints a log, one entry a line.
fn show(log: &StoredLog) -> io::Result<()> {
    let mut out = BufWriter::new(io::stdout().lock());
    writeln!(out, "{:>8}  {:>5}  ENTRY", "INDEX", "TERM")?;
    if log.base.index > LogIndex::ZERO {
        let EntryId { index, term } = log.base;
        writeln!(out, "{index:>8}  {term:>5}  a snapshot replaces the entries up to this one")?;
    }
    for (index, term, content) in log.described() {
        writeln!(out, "{index:>8}  {term:>5}  {content}")?;
    }
    out.flush()
}

fn seconds(time: Time) -> String {
    format!("{:>13.6}", time.as_micros() as f64 / 1e6)
}

fn format_summary(summary: &Summary) -> String {
    let Summary { header, events, turns, compared, role, term, commit_index, last_applied, .. } = summary;
    let began = UNIX_EPOCH + Duration::from_millis(header.began_unix_ms);
    let torn = match summary.torn_bytes {
        0 => String::new(),
        bytes => format!("torn end      {bytes} bytes: the process ended while it wrote them\n"),
    };
    let passed_over = match summary.passed_over {
        0 => String::new(),
        files => {
            format!("skipped       files: {files}; a snapshot has replaced log entries that they need\n")
        }
    };
    format!(
        "node          {}, version {}, started {}\n\
         recorded      {} s to {} s\n\
         {passed_over}\
         events        {events} in {turns} turns\n\
         compared      {compared} times, and the same each time\n\
         role          {role:?} in term {term}\n\
         commit index  {commit_index}\n\
         last applied  {last_applied}\n\
         state hash    {}\n\
         {torn}",
        header.node_id,
        header.program,
        humantime::format_rfc3339_millis(began),
        seconds(summary.from).trim_start(),
        seconds(summary.to).trim_start(),
        summary.applied_hash,
    )
}
