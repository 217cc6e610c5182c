//! `raft-server etcd`: runs a single node from etcd's flags and variables. `options` parses them, and
//! `translation` converts them to the node's settings.

mod options;
mod translation;

use clap::Args;

use crate::failure::{Failure, print_stdout};
use crate::settings::etcd_flags::{FLAG_GROUPS, Handling};
use crate::{logging, node};
use options::Invocation;

/// `raft-server etcd`.
#[derive(Debug, Args)]
#[command(after_help = help())]
pub(crate) struct EtcdArgs {
    /// etcd's flags, with one or two dashes; they override its ETCD_ variables
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    flags: Vec<String>,
}

fn help() -> String {
    let list = |is_listed: fn(Handling) -> bool| {
        let groups = FLAG_GROUPS.iter().filter(|group| is_listed(group.handling));
        groups.flat_map(|group| group.flags()).map(|flag| flag.name).collect::<Vec<_>>().join(", ")
    };
    format!(
        "A link to this program that is named etcd runs this command. RAFT_ variables set\n\
         what etcd has no flag for.\n\n\
         Mapped to settings:\n  {}\n\n\
         Ignored, with a line in the log:\n  {}\n\n\
         Refused, unless they have etcd's default value:\n  {}\n\n\
         Example:\n  raft-server etcd --data-dir data --listen-client-urls http://127.0.0.1:2379",
        list(|handling| handling == Handling::Mapped),
        list(|handling| handling == Handling::Ignored),
        list(|handling| matches!(handling, Handling::Refused(_))),
    )
}

/// Runs the node until a signal arrives.
///
/// # Errors
/// When a flag is invalid or refused, or the node fails.
pub(crate) fn run(args: &EtcdArgs) -> Result<(), Failure> {
    match Invocation::parse(&args.flags, std::env::vars_os()).map_err(Failure::usage)? {
        Invocation::Help => print_stdout(&help()),
        // Scripts parse the first line.
        Invocation::Version => print_stdout(&format!(
            "etcd Version: {}\nraft-server {}, which implements the API of that etcd",
            raft_etcd::VERSION,
            env!("CARGO_PKG_VERSION")
        )),
        Invocation::Run(options) => {
            let (settings, warnings) = translation::translate(options).map_err(Failure::usage)?;
            let _flush = logging::start(settings.log.clone());
            warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
            node::run_with(settings, node::Supervision { exit_with_parent: false, logs_readiness: true })?;
        }
    }
    Ok(())
}
