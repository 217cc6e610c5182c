//! Parses the command line.

use std::ffi::OsString;

use clap::error::{ContextKind, ErrorKind};
use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use clap_complete::Shell;

use crate::arg_parsers::summarize_clap_error;
use crate::backup::BackupArgs;
use crate::certs::CertsArgs;
use crate::client::ClientArgs;
use crate::cluster::ClusterArgs;
use crate::dashboard::DashboardArgs;
use crate::demo::DemoArgs;
use crate::etcd::EtcdArgs;
use crate::failure::{EXIT_USAGE, Failure};
use crate::import::ImportArgs;
use crate::node::NodeArgs;
use crate::recover::RecoverArgs;
use crate::replay::ReplayArgs;
use crate::restore::RestoreArgs;

/// A distributed key-value store, replicated with Raft: its server and its client.
///
/// A cluster of three nodes tolerates one failure, and a cluster of five tolerates two. An acknowledged write
/// is durable on a quorum. Every node accepts every request.
#[derive(Debug, Parser)]
#[command(
    name = "raft-server",
    version,
    override_usage = "raft-server <NODE_ID> <PORT> [OPTIONS]\n       raft-server <COMMAND> …",
    after_help = SHORT_EXAMPLES,
    after_long_help = EXAMPLES,
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true,
    arg_required_else_help = true,
    max_term_width = 100
)]
pub(crate) struct Cli {
    /// What to do, if not to run one node.
    #[command(subcommand)]
    pub(crate) command: Option<Command>,
    #[command(flatten)]
    pub(crate) node: NodeArgs,
}

const SHORT_EXAMPLES: &str = "\
Start a local cluster with `raft-server cluster`, or one node with `raft-server solo 7300 --single`.
`raft-server --help` lists the settings of a node, such as --peers, --host and --data-dir.";

const EXAMPLES: &str = "\
Examples:
  Start a local cluster, then set and read a key:
    raft-server cluster
    raft-server client set name Raft
    raft-server client get name

  Start the same cluster with one terminal per node:
    raft-server node_0 12000
    raft-server node_1 12001
    raft-server node_2 12002

  See what happens when the leader is killed:
    raft-server demo failover

  Serve the dashboard of the same cluster on http://localhost:8080:
    raft-server dashboard

  Start a cluster of one node:
    raft-server solo 7300 --single

Settings:
  Each option of a node is also an environment variable (RAFT_DATA_DIR for
  --data-dir) and a key of raft.toml (data_dir or data-dir). Flags override the
  environment, which overrides the file, which overrides the defaults. In
  raft.toml, peers can be a table:
    [peers]
    node_0 = \"10.0.0.1:12000\"
    node_1 = \"10.0.0.2:12000\"
  A node cannot be named cluster, dashboard, client, demo, replay, recover,
  backup, restore, certs, completions or help. Avoid etcd, import and playground,
  too: they name a node only if a port follows.
  Options marked <MS> take milliseconds, or a duration such as 500ms, 5s or 2m.

Exit codes:
  0    success
  1    the key was not found, a node failed after its start, a demo did not
       observe what it expected, or a replay differed from the recording
  2    invalid usage or configuration
  3    the cluster could not be reached, or had no leader in time
  130  interrupted: a demo by Ctrl-C, a node or cluster by a second signal

Signals:
  SIGTERM and Ctrl-C stop a node cleanly. kill -9 loses no acknowledged write.
  SIGUSR1 makes a node save its recording in its data directory.";

const COMPLETIONS_EXAMPLE: &str = "\
Example: raft-server completions bash > ~/.local/share/bash-completion/completions/raft-server";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a local cluster, until Ctrl-C
    Cluster(ClusterArgs),
    /// Serve the dashboard of a cluster, until Ctrl-C
    Dashboard(DashboardArgs),
    /// Read and write keys, show the state of a cluster, and change its members
    Client(ClientArgs),
    /// Show how a temporary cluster survives a failure of its leader or network
    Demo(DemoArgs),
    /// Serve a simulator with guided tours of Raft, until Ctrl-C
    #[cfg(feature = "playground")]
    Playground(crate::playground::PlaygroundArgs),
    /// Replay a node's recording, and show every event
    Replay(ReplayArgs),
    /// Recover from permanent quorum loss, with the surviving data directories
    Recover(RecoverArgs),
    /// Save a backup of a running cluster
    Backup(BackupArgs),
    /// Restore a backup as the first member of a new cluster
    Restore(RestoreArgs),
    /// Run a single node in place of etcd, from etcd's flags and variables
    Etcd(EtcdArgs),
    /// Copy the keys and leases of a running etcd into a cluster
    Import(ImportArgs),
    /// Generate a certificate authority and TLS certificates
    Certs(CertsArgs),
    /// Print a completion script for a shell
    #[command(after_help = COMPLETIONS_EXAMPLE)]
    Completions {
        /// The shell
        shell: Shell,
    },
}

/// Parses the command line, without the program's name.
///
/// # Errors
/// A usage error in one line. If the user asked for help or the version, ends the command after printing it.
pub(crate) fn parse(arguments: impl IntoIterator<Item = OsString>) -> Result<Cli, Failure> {
    let words: Vec<OsString> = [OsString::from("raft-server")].into_iter().chain(arguments).collect();
    if let Some(node) = node_named_like_newer_command(&words) {
        return Ok(Cli { command: None, node });
    }
    let takes_free_text = words.get(1).is_some_and(|word| word == "client");
    let mut cli = Cli::try_parse_from(&words).map_err(|error| match error.kind() {
        ErrorKind::DisplayHelp
        | ErrorKind::DisplayVersion
        | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            let _ = error.print();
            Failure::silent(if error.use_stderr() { EXIT_USAGE } else { 0 })
        }
        _ => {
            let is_node = subcommand_path(&words) == "raft-server";
            let cause = crate::settings::etcd_flag(&words)
                .filter(|_| is_node)
                .or_else(|| mistyped_command(&words))
                .or_else(|| import_of_file(&words, &error))
                .or_else(|| crate::client::usage_hint(&error).filter(|_| takes_free_text))
                .unwrap_or_else(|| summarize_clap_error(&error.to_string(), takes_free_text));
            Failure::usage(format!("{cause} (see {} --help)", subcommand_path(&words)))
        }
    })?;
    if let Some(Command::Client(ClientArgs { command: Some(command), .. })) = &mut cli.command {
        command.mark_literal_value(&words);
    }
    Ok(cli)
}

/// Suggests a command for a first word that clap took for a node's name.
fn mistyped_command(words: &[OsString]) -> Option<String> {
    let word = words.get(1)?.to_str().filter(|word| !word.starts_with('-'))?;
    let mut root = Cli::command();
    root.build();
    let next = words.get(2).and_then(|next| next.to_str());
    let has_port = next.is_some_and(|next| next.parse::<u64>().is_ok());
    if has_port || root.find_subcommand(word).is_some() {
        return None;
    }
    let suggest = |command: &str| Some(format!("unknown command '{word}'; did you mean '{command}'?"));
    let lowercase = word.to_lowercase();
    match (lowercase.as_str(), next) {
        ("version", _) => return suggest("raft-server --version"),
        ("serve" | "server" | "start" | "run" | "agent", _) => {
            return suggest("raft-server solo 12000 --single");
        }
        ("snapshot", Some("save")) => return suggest("raft-server backup"),
        ("snapshot", Some("restore")) => return suggest("raft-server restore"),
        _ => {}
    }
    let client = root.find_subcommand("client")?;
    let names = root.get_subcommands().chain(client.get_subcommands()).map(clap::Command::get_name);
    let Some(name) =
        client.find_subcommand(&lowercase).map(|_| lowercase).or_else(|| most_similar(word, names))
    else {
        return (words.len() == 2).then(|| {
            format!("unknown command '{word}'; to start a node of that name, run 'raft-server {word} <PORT>'")
        });
    };
    let parent = if root.find_subcommand(&name).is_some() { "raft-server" } else { "raft-server client" };
    suggest(&format!("{parent} {name}"))
}

/// Points to `client import` if `import` is given a file.
fn import_of_file(words: &[OsString], error: &clap::Error) -> Option<String> {
    let file = error.get(ContextKind::InvalidArg)?.to_string();
    let is_file = error.kind() == ErrorKind::UnknownArgument && (file == "-" || !file.starts_with('-'));
    (is_file && words.get(1)? == "import").then(|| {
        let file = crate::start_advice::shell([file]);
        format!("this command copies from a running etcd; for a file, run: raft-server client import {file}")
    })
}

fn most_similar<'a>(word: &str, names: impl Iterator<Item = &'a str>) -> Option<String> {
    let distances = names.map(|name| (strsim::osa_distance(&word.to_lowercase(), name), name));
    let (_, name) = distances.filter(|(distance, name)| *distance <= name.len() / 3).min()?;
    Some(name.to_owned())
}

/// Reads a line such as `import 12000`. It starts a node, as it did before there was a command of that name.
fn node_named_like_newer_command(words: &[OsString]) -> Option<NodeArgs> {
    words.get(1).filter(|name| *name == "etcd" || *name == "import" || *name == "playground")?;
    let only_a_node = NodeArgs::augment_args(clap::Command::new("raft-server"));
    NodeArgs::from_arg_matches(&only_a_node.try_get_matches_from(words).ok()?).ok()
}

/// Returns the names of the command and its subcommands, without its arguments.
fn subcommand_path(words: &[OsString]) -> String {
    let mut command = Cli::command();
    let mut name = "raft-server".to_owned();
    for word in &words[1..] {
        if let Some(next) = command.find_subcommand(word) {
            name = format!("{name} {}", next.get_name());
            command = next.clone();
        }
    }
    name
}

/// Returns the completion script for a shell.
pub(crate) fn completions(shell: Shell) -> Vec<u8> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "raft-server", &mut script);
    script
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::client::args::ClientCommand;

    fn parse(line: &str) -> Result<Cli, clap::Error> {
        Cli::try_parse_from(["raft-server"].into_iter().chain(line.split_whitespace()))
    }

    #[test]
    fn a_node_keeps_the_name_of_a_later_command() {
        let is_node =
            |line: &str| super::parse(line.split(' ').map(OsString::from)).unwrap().command.is_none();
        assert!(is_node("import 12000"));
        assert!(is_node("etcd 2379 --single"));
        assert!(!is_node("etcd --heartbeat-interval 100"));
        assert!(is_node("playground --ephemeral 12000"));
        assert!(!is_node("import --from-etcd 127.0.0.1:2379"));
        assert!(!is_node("playground node_1.raftrec"));
    }

    #[test]
    fn the_clap_definition_is_valid() {
        Cli::command().debug_assert();
    }

    #[test]
    fn node_arguments_are_parsed() {
        let cli = parse("node_0 12000 --ephemeral --peers a=h:1").unwrap();
        assert_eq!((cli.node.node_id.unwrap().as_str(), cli.node.port), ("node_0", Some(12000)));
        let texts = cli.node.flags.texts();
        assert_eq!((texts["ephemeral"].as_str(), texts["peers"].as_str()), ("true", "a=h:1"));
    }

    #[test]
    fn a_first_word_that_is_a_command_is_the_command() {
        assert_matches!(parse("cluster").unwrap().command, Some(Command::Cluster(_)));
        assert!(parse("cluster 12000").is_err());
        assert!(parse("clusters 12000").is_ok());
    }

    #[test]
    fn invalid_arguments_are_refused() {
        for line in [
            "node_0",
            "node_0 0",
            "node_0 65536",
            "no/de 1",
            "node_0 1 --jion x",
            "cluster --nodes 0",
            "cluster --nodes 10",
            "cluster --peers a=h:1",
            "client set k",
            "client get k --output xml",
            "client get k --timeout 0",
            "demo",
            "demo nonsense",
            "demo failover --nodes 4",
            "demo failover --rounds 0",
            "dashboard --port 0",
            "dashboard 8080",
            "cluster --dashboard-port 1 --no-dashboard",
            "replay",
            "replay --previous",
            "replay a b",
            "recover",
            "restore",
            "restore file node_0",
            "restore file no/de h:1",
            "restore file node_0 h",
            "backup file",
            "import",
            "import --from-etcd h:1 --prefix=",
            "backup --timeout 0",
            "client snapshot now",
            "recover raft-data",
            "recover --data-dir a --yes",
        ] {
            assert!(parse(line).is_err(), "{line:?} was taken");
        }
    }

    #[test]
    fn refusals_name_the_help_of_the_command() {
        for (line, end) in [
            ("node_0", "(see raft-server --help)"),
            ("cluster --nodes 0", "(see raft-server cluster --help)"),
            ("client set k", "(see raft-server client set --help)"),
            ("client --timeout 5 get", "(see raft-server client get --help)"),
            ("client sett k v", "(see raft-server client --help)"),
            (
                "client set k two words",
                "found; quote a key or value with spaces (see raft-server client set --help)",
            ),
            ("client status now", "'now' found (see raft-server client status --help)"),
        ] {
            let failure = super::parse(line.split_whitespace().map(OsString::from)).unwrap_err();
            let message = failure.message().unwrap();
            assert!(message.ends_with(end), "{line}: {message}");
        }
    }

    #[test]
    fn client_options_are_accepted_anywhere_and_values_may_be_negative() {
        let cli = parse("client set k -5 --json --endpoints h:1").unwrap();
        let Some(Command::Client(client)) = cli.command else { panic!("not a client") };
        assert_eq!(client.target.endpoints.as_deref(), Some("h:1"));
        let Some(ClientCommand::Set { value, change, .. }) = client.command else { panic!("not set") };
        assert_eq!((value.to_str(), change.input.json), (Some("-5"), true));
        assert!(parse("client --endpoints h:1 get k").is_ok());
        assert!(parse("client set k -").is_ok());
        assert!(parse("client set -- -k -v").is_ok());
    }

    #[test]
    fn usage_errors_are_one_line() {
        let line = summarize_clap_error(&parse("node_0").unwrap_err().to_string(), false);
        assert_eq!(line, "the following required arguments were not provided: <PORT>");
        let line = summarize_clap_error(&parse("node_0 x").unwrap_err().to_string(), false);
        assert_eq!(line, "invalid value 'x' for '<PORT>': a port is a number from 1 to 65535");
    }
}
