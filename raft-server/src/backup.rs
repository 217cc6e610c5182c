//! `raft-server backup`: saves a snapshot of a running cluster in a file.

use std::io::{self, IsTerminal as _, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Args;
use raft_node::client::{Client, Consistency};
use raft_node::core::snapshot::Header;
use raft_node::offline::{VerifiedBackup, verify_backup};

use crate::atomic_file::AtomicFile;
use crate::client::ConnectionArgs;
use crate::client::format::key_count;
use crate::client::stdio::check_backup_source;
use crate::failure::{EXIT_INTERRUPTED, Failure, print_stderr};
use crate::path_expansion;
use crate::progress::copy_download;
use crate::signals::Signals;

/// The default timeout for taking the snapshot, and then for receiving each chunk of it.
const TIMEOUT: Duration = Duration::from_mins(1);

/// `raft-server backup`.
#[derive(Debug, Args)]
#[command(after_help = "\
A backup is the state of the cluster at one log index, with every write that was
acknowledged before the command began. It has the keys and values, and the client
sessions that deduplicate retried writes. Clients can write meanwhile. The backup
is complete only if the exit code is 0; raft-server restore rejects an incomplete
one.

Examples:
  raft-server backup --output backup
  raft-server backup --endpoints 10.0.0.1:12000,10.0.0.2:12000 | gzip > backup.gz
  raft-server backup --verify backup
  raft-server client export --from-backup backup users/
  raft-server restore backup new_0 10.0.0.7:12000

Exit codes: 0 success; 1 the backup could not be written, or failed verification;
2 invalid usage, or the cluster cannot take a backup; 3 the cluster could not be
reached, had no leader in time, or the connection was lost.")]
pub(crate) struct BackupArgs {
    /// The file to write; - is stdout, which must not be a terminal [default: -]
    #[arg(short, long, value_name = "FILE", value_parser = path_expansion::value_parser())]
    output: Option<PathBuf>,
    #[command(flatten)]
    target: ConnectionArgs,
    /// How long to wait for the snapshot, and then for each chunk of it, as 5s or milliseconds [default: 60s]
    #[arg(long, value_name = "DURATION", value_parser = crate::arg_parsers::timeout_ms)]
    timeout: Option<u64>,
    /// Fetch the newest snapshot that a node already has: this needs no leader, but lacks later writes
    #[arg(long)]
    stale: bool,
    /// Print nothing on success, for cron jobs
    #[arg(short, long)]
    quiet: bool,
    /// Check the format and checksums of this backup (- is stdin), instead of taking one; needs no cluster
    #[arg(long, value_name = "FILE", value_parser = path_expansion::value_parser(),
          conflicts_with_all = ["output", "stale", "timeout"])]
    verify: Option<PathBuf>,
}

/// Fetches a backup, and reports the result on stderr.
///
/// # Errors
/// When no node provides a backup, the backup is incomplete, or it cannot be written.
pub(crate) fn run(args: BackupArgs) -> Result<(), Failure> {
    let BackupArgs { output, target, timeout, stale, quiet, verify } = args;
    if let Some(path) = verify {
        return verify_file(&path, quiet);
    }
    let output = output.filter(|path| path != Path::new("-"));
    if output.is_none() && io::stdout().is_terminal() {
        return Err(Failure::usage(
            "a terminal cannot show a backup: give --output FILE, or redirect stdout to a file",
        ));
    }
    let consistency = if stale { Consistency::Stale } else { Consistency::Linearizable };
    let client = target.client(timeout.map_or(TIMEOUT, Duration::from_millis), consistency)?;
    crate::run_to_completion(async {
        let result = match output.as_deref() {
            // An incomplete file is deleted. A write to a pipe blocks, so the signal has to end the process.
            Some(path) if path.is_file() || !path.exists() => {
                let mut signals = Signals::install().map_err(Failure::usage)?;
                tokio::select! {
                    result = fetch(&client, Some(path)) => result?,
                    () = signals.next() => return Err(Failure::silent(EXIT_INTERRUPTED)),
                }
            }
            path => fetch(&client, path).await?,
        };
        if !quiet {
            print_stderr(&result);
        }
        Ok(())
    })
}

fn verify_file(path: &Path, quiet: bool) -> Result<(), Failure> {
    check_backup_source(path)?;
    let VerifiedBackup { header, keys } = verify_backup(path).map_err(Failure::general)?;
    let Header { cluster_id, index, state_hash, level, .. } = header;
    let keys = key_count(keys);
    if !quiet {
        writeln!(
            io::stdout(),
            "{} is intact: the state of cluster {cluster_id} at index {index}, hash {state_hash}; {keys}; \
             cluster version {level}.",
            if path == Path::new("-") { "The backup".into() } else { path.to_string_lossy() }
        )?;
    }
    Ok(())
}

/// Writes a backup to a file or to stdout. Returns the summary to print.
async fn fetch(client: &Client, path: Option<&Path>) -> Result<String, Failure> {
    let began = Instant::now();
    let mut part = path.map(AtomicFile::create).transpose()?;
    let mut backup = client.backup().await?;
    let endpoint = backup.endpoint().to_owned();
    let to: &mut dyn Write = if let Some(part) = &mut part { &mut part.file } else { &mut io::stdout() };
    let bytes = copy_download("the backup", to, async || backup.next().await).await?;
    let Header { cluster_id, index, state_hash, .. } = backup.finish()?;
    part.map(AtomicFile::finish).transpose()?;
    let took = began.elapsed().as_secs_f64();
    Ok(format!(
        "Backup from {endpoint}: the state of cluster {cluster_id} at index {index}, hash {state_hash}; \
         {bytes} bytes, in {took:.1} s."
    ))
}
