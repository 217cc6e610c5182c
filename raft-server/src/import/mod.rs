//! `raft-server import`: copies the keys and leases of a running etcd into a cluster.
//!
//! `source` reads etcd through its JSON gateway, in `pages`, and `target` writes to the cluster. `copier`
//! decides what to write, and `leases` keeps the copied leases alive meanwhile. The computations for each key
//! are in `raft_etcd::import`.

mod copier;
mod leases;
mod limits;
mod pages;
mod run;
mod source;
mod target;

use std::cell::Cell;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use raft_common::system::setting_text::variable;
use raft_node::client::{ClientTls, Consistency, split_endpoints};

use crate::client::{ConnectionArgs, args};
use crate::failure::{EXIT_INTERRUPTED, Failure, one_line, print_stderr, print_stdout};
use crate::path_expansion;
use crate::signals::Signals;
use run::{Import, ImportError, Imported, Progress};

/// How often the progress is shown.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// The maximum number of oversized keys that an error lists.
const MAX_LISTED_KEYS: usize = 100;

/// `raft-server import`.
#[derive(Debug, Args)]
#[command(after_help = "\
The import reads all keys at one revision, and holds them in memory. It changes
nothing if the cluster has such keys already, or would reject one. Leases keep their
ids, and have their full TTL when the import ends. Keys get new revisions and
versions. etcd's users and history are not copied.

To switch with --follow: stop etcd's clients, press Ctrl-C, and start the clients
with the cluster's addresses before their leases expire.

For a cluster with TLS, set RAFT_TLS_CA to its CA certificate, and
RAFT_TLS_CERT and RAFT_TLS_KEY if it requires mutual TLS. --cacert is for etcd only.

Examples:
  raft-server import --from-etcd 10.0.0.1:2379,10.0.0.2:2379 --follow
  raft-server import --from-etcd https://etcd:2379 --cacert ca.crt --prefix /service/

Exit codes: 0 success; 2 invalid usage, or etcd or the cluster rejected a request;
3 etcd or the cluster could not be reached in time, or the last check of --follow
found further changes; 130 interrupted before the copy was complete.")]
pub(crate) struct ImportArgs {
    /// etcd's endpoints; one reachable member is enough
    #[arg(long, value_name = "HOST:PORT,…")]
    from_etcd: String,
    /// Only keys that start with this, and their leases [default: all keys and leases]
    #[arg(long, value_parser = args::prefix)]
    prefix: Option<String>,
    /// Keep copying changes and keeping the leases alive, until Ctrl-C or SIGTERM
    #[arg(long)]
    follow: bool,
    /// Allow a cluster that has such keys already, and delete those that etcd lacks
    #[arg(long)]
    replace: bool,
    /// Do not raise the cluster's revision above etcd's, which needs the role admin
    #[arg(long)]
    no_revision_bump: bool,
    #[command(flatten)]
    target: ConnectionArgs,
    /// The timeout of each request, as 5s or milliseconds; --follow retries indefinitely [default: 10s]
    #[arg(long, value_name = "DURATION", value_parser = crate::arg_parsers::timeout_ms)]
    timeout: Option<u64>,
    #[command(flatten)]
    etcd: EtcdArgs,
}

/// How to log in to etcd. The names are those of etcdctl.
#[derive(Args)]
#[command(next_help_heading = "Access to etcd")]
struct EtcdArgs {
    /// The CA certificate of etcd [env: ETCDCTL_CACERT]
    #[arg(long, value_name = "FILE", value_parser = path_expansion::value_parser())]
    cacert: Option<PathBuf>,
    /// The client certificate for etcd [env: ETCDCTL_CERT]
    #[arg(long, value_name = "FILE", value_parser = path_expansion::value_parser())]
    cert: Option<PathBuf>,
    /// The client certificate's private key [env: ETCDCTL_KEY]
    #[arg(long, value_name = "FILE", value_parser = path_expansion::value_parser())]
    key: Option<PathBuf>,
    /// etcd's user [env: ETCDCTL_USER]
    #[arg(long, value_name = "NAME[:PASSWORD]")]
    user: Option<String>,
    /// The user's password; other users of this host can read arguments, so prefer the variable [env:
    /// ETCDCTL_PASSWORD]
    #[arg(long)]
    password: Option<String>,
}

impl std::fmt::Debug for EtcdArgs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("EtcdArgs").field("cacert", &self.cacert).finish_non_exhaustive()
    }
}

impl EtcdArgs {
    fn tls(&self) -> Result<Option<ClientTls>, Failure> {
        let file = |given: &Option<PathBuf>, name| given.clone().or_else(|| setting(name).map(PathBuf::from));
        let identity = match (file(&self.cert, "ETCDCTL_CERT"), file(&self.key, "ETCDCTL_KEY")) {
            (Some(cert), Some(key)) => Some((cert, key)),
            (None, None) => None,
            _ => return Err(Failure::usage("give --cert and --key together")),
        };
        match file(&self.cacert, "ETCDCTL_CACERT") {
            None if identity.is_some() => Err(Failure::usage("--cert needs --cacert, etcd's CA certificate")),
            ca => Ok(ca.map(|ca| ClientTls { ca, identity })),
        }
    }

    fn user(&self) -> Result<Option<(String, String)>, Failure> {
        let user = self.user.clone().or_else(|| setting("ETCDCTL_USER"));
        match (user, self.password.clone().or_else(|| setting("ETCDCTL_PASSWORD"))) {
            (Some(name), Some(password)) => Ok(Some((name, password))),
            (Some(user), None) => match user.split_once(':') {
                Some((name, password)) => Ok(Some((name.to_owned(), password.to_owned()))),
                None => Err(Failure::usage("--user needs a password: set ETCDCTL_PASSWORD")),
            },
            (None, _) if self.password.is_some() => Err(Failure::usage("--password needs --user")),
            (None, _) => Ok(None),
        }
    }
}

/// Returns an environment variable, unless it is empty.
fn setting(name: &str) -> Option<String> {
    variable(name).map(|value| value.to_string_lossy().into_owned()).filter(|value| !value.is_empty())
}

/// Runs the import. Its progress goes to stderr, its result to stdout.
///
/// # Errors
/// When etcd or the cluster refuses a request or does not respond.
pub(crate) fn run(args: ImportArgs) -> Result<(), Failure> {
    let ImportArgs { from_etcd, prefix, follow, replace, no_revision_bump, target, timeout, etcd } = args;
    let timeout = Duration::from_millis(timeout.unwrap_or(10_000));
    let import = Import {
        endpoints: split_endpoints(&from_etcd),
        tls: etcd.tls()?,
        user: etcd.user()?,
        prefix: prefix.unwrap_or_default(),
        replace,
        bump_revision: !no_revision_bump,
        timeout,
    };
    let client = target.client(timeout, Consistency::Linearizable)?;
    let report = ProgressReporter::new();
    let should_stop = Cell::new(false);
    let imported = crate::run_to_completion(async {
        let mut signals = Signals::install().map_err(Failure::usage)?;
        let interrupted = async {
            signals.next().await;
            if report.follows.get() {
                should_stop.set(true);
                print_stderr("Copying the last changes.");
                signals.next().await;
            }
        };
        let until: &dyn Fn() -> bool = &|| should_stop.get();
        let on_progress = |progress| report.on_progress(progress);
        tokio::select! {
            imported = import.run(&client, follow.then_some(until), &on_progress) => {
                imported.map_err(|error| report.failure(error))
            }
            () = interrupted => {
                Err(Failure::new(EXIT_INTERRUPTED, format!("interrupted{}", report.incomplete_copy_note())))
            }
        }
    })?;
    print_stdout(&summary(imported));
    Ok(())
}

fn summary(Imported { keys, leases, revision, deleted }: Imported) -> String {
    let counted = |count, noun| format!("{count} {noun}{}", if count == 1 { "" } else { "s" });
    let deletions = match deleted {
        0 => String::new(),
        _ => format!(" Deleted {} that etcd lacks.", counted(deleted, "key")),
    };
    format!(
        "Copied {} and {}, as etcd had them at revision {revision}.{deletions}",
        counted(keys, "key"),
        counted(leases, "lease")
    )
}

/// Reports the import's progress on stderr.
struct ProgressReporter {
    last_shown: Cell<Instant>,
    has_written: Cell<bool>,
    follows: Cell<bool>,
}

impl ProgressReporter {
    fn new() -> ProgressReporter {
        ProgressReporter {
            last_shown: Cell::new(Instant::now()),
            has_written: Cell::new(false),
            follows: Cell::new(false),
        }
    }

    fn on_progress(&self, progress: Progress) {
        match progress {
            Progress::Read { done, of } if done == of => {}
            Progress::Read { done, of } => self.print_throttled(&format!("Read {done} of {of} keys.")),
            Progress::Written { done, of } => {
                self.has_written.set(true);
                if done < of {
                    self.print_throttled(&format!("Wrote {done} of {of} keys."));
                }
            }
            Progress::Copied(imported) => {
                self.follows.set(true);
                self.has_written.set(true);
                print_stderr(&summary(imported));
                print_stderr("Following etcd. To switch, stop its clients and press Ctrl-C.");
            }
            Progress::Followed(revision) => self.print_throttled(&format!("At etcd's revision {revision}.")),
            Progress::Waits(reason) => print_stderr(&format!("Waiting: {}", one_line(&reason))),
            Progress::Continues => print_stderr("Following again."),
            Progress::Compares(reason) => print_stderr(&format!("Comparing all keys, because {reason}.")),
            Progress::Outdated => {
                print_stderr("etcd's keys have changed since, and the cluster lacks these changes.")
            }
        }
    }

    fn print_throttled(&self, line: &str) {
        if self.last_shown.get().elapsed() >= PROGRESS_INTERVAL {
            self.last_shown.set(Instant::now());
            print_stderr(line);
        }
    }

    /// Returns the end of a message about a failure.
    fn incomplete_copy_note(&self) -> &'static str {
        match self.has_written.get() {
            true => ". The cluster may lack keys: to complete it, run the import again with --replace",
            false => "",
        }
    }

    fn failure(&self, error: ImportError) -> Failure {
        let rest = self.incomplete_copy_note();
        match error {
            ImportError::BeyondLimits(found) => {
                found.iter().take(MAX_LISTED_KEYS).for_each(|line| print_stderr(&one_line(line)));
                if found.len() > MAX_LISTED_KEYS {
                    print_stderr(&format!("and {} more", found.len() - MAX_LISTED_KEYS));
                }
                let rest = if rest.is_empty() { ". Nothing was changed" } else { rest };
                Failure::usage(format!("etcd has more than the cluster accepts{rest}"))
            }
            ImportError::Refused(_) => Failure::usage(format!("{error}{rest}")),
            ImportError::Unavailable(_) | ImportError::Overtaken(_) => {
                Failure::unavailable(format!("{error}{rest}"))
            }
        }
    }
}
