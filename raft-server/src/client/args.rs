//! The arguments of `raft-server client`.

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand, ValueEnum};
use raft_node::client::Consistency;

use super::key_operations::KeyOperation;
use super::tokens::{TokenArgs, TokensCommand};
use crate::path_expansion;

/// `raft-server client`.
#[derive(Debug, Args)]
#[command(after_help = "\
Without a COMMAND, the client reads one command per line. On a terminal it has a
prompt, history and completion; type help there. From a pipe, it continues after a
failed command, and exits with the code of the first failure:
  printf 'set a 1\\nget a\\n' | raft-server client

A KEY or VALUE that begins with a dash goes after --:
  raft-server client set -- -key -value

Exit codes: 0 success; 1 key not found, or a condition does not hold; 2 invalid usage
or configuration, or the cluster rejected the request; 3 the cluster could not be
reached, had no leader, or timed out.")]
pub(crate) struct ClientArgs {
    #[command(flatten)]
    pub(crate) target: ConnectionArgs,
    #[command(flatten)]
    pub(crate) options: RequestOptions,
    #[command(subcommand)]
    pub(crate) command: Option<ClientCommand>,
}

/// The cluster that a command talks to.
#[derive(Args, Debug)]
pub(crate) struct ConnectionArgs {
    /// The nodes to connect to; one reachable node is enough [env: RAFT_ENDPOINTS] [default:
    /// 127.0.0.1:12000,127.0.0.1:12001,127.0.0.1:12002]
    #[arg(long, global = true, value_name = "HOST:PORT,…")]
    pub(crate) endpoints: Option<String>,
    #[command(flatten)]
    pub(crate) token: TokenArgs,
}

/// Options of a command. The shell accepts them again for a single line.
#[derive(Args, Clone, Copy, Debug, Default)]
pub(crate) struct RequestOptions {
    /// The timeout of a request, including retries, as 5s or milliseconds [default: 5s]
    #[arg(long, global = true, value_name = "DURATION",
          value_parser = crate::arg_parsers::timeout_ms)]
    timeout: Option<u64>,
    /// The format of results [default: text]
    #[arg(short, long, global = true, value_enum)]
    output: Option<OutputFormat>,
    /// The consistency level of reads [default: linearizable]
    #[arg(long, global = true, value_enum)]
    consistency: Option<ConsistencyArg>,
}

impl RequestOptions {
    /// Returns these options. Those that are missing come from `others`.
    pub(crate) fn or(self, others: RequestOptions) -> RequestOptions {
        RequestOptions {
            timeout: self.timeout.or(others.timeout),
            output: self.output.or(others.output),
            consistency: self.consistency.or(others.consistency),
        }
    }

    /// Returns the timeout of a request.
    pub(crate) fn timeout(self) -> Duration {
        Duration::from_millis(self.timeout.unwrap_or(5000))
    }

    /// Returns the timeout of a request whose default differs.
    pub(crate) fn timeout_or(self, default: Duration) -> Duration {
        self.timeout.map_or(default, Duration::from_millis)
    }

    /// Returns the output format.
    pub(crate) fn output(self) -> OutputFormat {
        self.output.unwrap_or_default()
    }

    /// Returns the consistency level of reads.
    pub(crate) fn consistency(self) -> Consistency {
        match self.consistency {
            None | Some(ConsistencyArg::Linearizable) => Consistency::Linearizable,
            Some(ConsistencyArg::Stale) => Consistency::Stale,
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum OutputFormat {
    /// Human-readable text
    #[default]
    Text,
    /// Machine-readable JSON
    Json,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum ConsistencyArg {
    /// A read sees every write that was acknowledged before it
    Linearizable,
    /// A read returns one node's local state, which may be out of date
    Stale,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ClientCommand {
    /// Set a key
    #[command(alias = "put")]
    Set {
        /// 1 to 4096 bytes of UTF-8
        key: String,
        /// The value, a string; - reads it from stdin: text loses a byte-order mark, other data is stored as
        /// bytes
        #[arg(allow_negative_numbers = true)]
        value: String,
        #[command(flatten)]
        change: SetOptions,
    },
    /// Print a value: strings without quotes, other JSON as JSON, bytes unchanged
    Get {
        /// The key
        key: String,
        /// Print the value with its revision, the revision that created the key, its version and its
        /// lease, as JSON
        #[arg(long)]
        details: bool,
        /// Print the value byte for byte, without adding a newline
        #[arg(long, conflicts_with = "details")]
        raw: bool,
        /// KEY is in Base64, as `keys` prints a key that is not UTF-8
        #[arg(long)]
        base64: bool,
    },
    /// Delete a key, or all keys with a prefix
    #[command(aliases = ["del", "rm"])]
    Delete {
        /// The key
        #[arg(required_unless_present_any = ["prefix", "all"], conflicts_with_all = ["prefix", "all"])]
        key: Option<String>,
        /// Delete all keys that start with this, at most 100,000
        #[arg(long, value_parser = prefix_to_delete)]
        prefix: Option<String>,
        /// Delete all keys, at most 100,000
        #[arg(long, conflicts_with = "prefix")]
        all: bool,
        /// KEY is in Base64, as `keys` prints a key that is not UTF-8
        #[arg(long, requires = "key")]
        base64: bool,
    },
    /// List keys in order, one per line
    #[command(aliases = ["ls", "list"])]
    Keys {
        /// Only keys that start with this
        #[arg(value_parser = prefix)]
        prefix: Option<String>,
    },
    #[command(flatten)]
    CoordinationCommand(CoordinationCommand),
    /// Propose a command to a custom state machine, and print the result
    Propose {
        /// JSON; - reads it from stdin
        #[arg(allow_negative_numbers = true)]
        command: String,
        /// The object's name; by default, the state machine that the cluster was bootstrapped with
        #[arg(long, value_name = "OBJECT")]
        on: Option<String>,
        /// COMMAND is bytes, sent unchanged
        #[arg(long)]
        bytes: bool,
    },
    /// Query a custom state machine, and print the result
    Query {
        /// JSON; - reads it from stdin
        #[arg(allow_negative_numbers = true)]
        query: String,
        /// The object's name; by default, the state machine that the cluster was bootstrapped with
        #[arg(long, value_name = "OBJECT")]
        on: Option<String>,
        /// QUERY is bytes, sent unchanged
        #[arg(long)]
        bytes: bool,
    },
    /// Show the state of every member; exits with code 3 without a quorum
    Status,
    /// Explain why there is no leader or what else is wrong, and what to do; exits with code 0 if any
    /// node responds
    Why,
    /// Check that the cluster keeps its quorum if these members stop; exits with code 1 if it may not
    SafeToStop {
        /// The members that would be down at the same time
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
    },
    /// Show the event history: elections with their causes, write downtime, and slow disks
    History {
        /// Also show each vote, role and connection
        #[arg(long)]
        all: bool,
    },
    /// Run a liveness or readiness probe (GET /livez, /readyz); exits with code 3 if the node is unhealthy
    Probe {
        /// The kind of probe
        health: ProbeKind,
    },
    /// Transfer leadership to another voter, and print the new leader
    Transfer {
        /// The new leader [default: the voter with the most complete log]
        node: Option<String>,
    },
    /// Make every node take a snapshot of everything acknowledged so far
    Snapshot,
    /// Permanently remove a shared object and its state; its name cannot be used again
    RemoveObject {
        /// The object's name
        name: String,
    },
    /// List the members of the cluster, or change them, one change at a time
    #[command(alias = "member")]
    Members {
        #[command(subcommand)]
        change: Option<MembersAction>,
    },
    /// Create, list and revoke access tokens, with a token that has the role admin
    Tokens {
        #[command(subcommand)]
        command: TokensCommand,
    },
    /// Save a node's recording, for raft-server replay; it contains keys and values
    Record {
        /// The file to write, or - for stdout [default: NODE_ID.raftrec, which must not exist yet]
        #[arg(value_parser = path_expansion::value_parser())]
        file: Option<PathBuf>,
    },
    /// Set, read and delete some keys (raft-demo/…) through each node, and show the results
    Demo,
}

/// The kinds of health probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ProbeKind {
    /// The node works, or may recover without a restart
    Live,
    /// The node knows the leader and has caught up
    Ready,
}

/// Parses a prefix. An empty one would match all keys, but usually comes from an unset shell variable.
pub(crate) fn prefix(text: &str) -> Result<String, String> {
    not_empty(text, "leave it out for all keys")
}

fn prefix_to_delete(text: &str) -> Result<String, String> {
    not_empty(text, "--all deletes all keys")
}

fn not_empty(text: &str, otherwise: &str) -> Result<String, String> {
    let error = || format!("the prefix is empty, perhaps from an unset variable: {otherwise}");
    if text.is_empty() { Err(error()) } else { Ok(text.to_owned()) }
}

/// Commands that coordinate clients: atomic updates, transactions, leases, locks and watches.
#[derive(Debug, Subcommand)]
pub(crate) enum CoordinationCommand {
    #[command(flatten)]
    KeyOperation(KeyOperation),
    /// Run a transaction: check conditions, and change or read keys accordingly
    Txn {
        /// JSON as for POST /api/txn; - reads it from stdin
        #[arg(value_parser = path_expansion::value_parser())]
        file: PathBuf,
    },
    /// Grant, renew, revoke and list leases; when a lease expires, its keys are deleted
    Lease {
        #[command(subcommand)]
        command: LeaseCommand,
    },
    /// Wait for a lock, and hold it until the command ends, or until Ctrl-C
    Lock {
        /// The name of the lock
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
        #[command(flatten)]
        hold: LockArgs,
    },
    /// Campaign in an election. Once elected, run a command, or lead until Ctrl-C
    Elect {
        /// The name of the election
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
        /// The value that the leader publishes, such as its address
        value: String,
        #[command(flatten)]
        hold: LockArgs,
    },
    /// Print each change of a key or of the keys with a prefix, or run a command for each
    Watch {
        /// Only keys that start with this
        #[arg(value_parser = prefix)]
        prefix: Option<String>,
        /// Only this key
        #[arg(long, conflicts_with = "prefix")]
        key: Option<String>,
        /// Begin after this revision [default: now]
        #[arg(long, value_name = "N")]
        since: Option<u64>,
        /// Run this for each change; RAFT_CHANGE has the change as JSON
        #[arg(last = true)]
        command: Vec<String>,
    },
}

/// How to read the values of a write, its conditions, and the key's TTL or lease.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct SetOptions {
    /// VALUE is JSON and keeps its type: 1.5, true, {"a":1}
    #[arg(long)]
    pub(crate) json: bool,
    /// VALUE is bytes, stored unchanged
    #[arg(long, conflicts_with = "json")]
    pub(super) bytes: bool,
    /// Set the key only if it does not exist
    #[arg(long)]
    pub(super) if_absent: bool,
    /// Set the key only if it last changed at this revision
    #[arg(long, value_name = "N")]
    pub(super) if_revision: Option<u64>,
    /// Compare-and-swap: set the key only if it has this value: a string, or what --json and --bytes say
    #[arg(long, value_name = "VALUE", allow_negative_numbers = true)]
    pub(super) if_value: Option<String>,
    /// Delete the key after this time, such as 10s or 5m, unless it is set again
    #[arg(long, value_parser = humantime::parse_duration, conflicts_with = "lease")]
    pub(super) ttl: Option<Duration>,
    /// Attach the key to this lease, so that it is deleted when the lease expires
    #[arg(long, value_name = "ID", value_parser = raft_node::text::lease_id)]
    pub(super) lease: Option<u64>,
}

/// How to hold a lock.
#[derive(Args, Clone, Debug)]
pub(crate) struct LockArgs {
    /// The TTL of the lock's lease: if the holder dies, the next one takes over after this time
    #[arg(long, default_value = "10s", value_parser = humantime::parse_duration)]
    pub(super) ttl: Duration,
    /// Run this while it is held, and stop it if it may be lost; RAFT_TOKEN_OF_LOCK has the fencing token
    #[arg(last = true)]
    pub(super) command: Vec<String>,
}

/// The subcommands of `client lease`.
#[derive(Debug, Subcommand)]
pub(crate) enum LeaseCommand {
    /// Create a lease, and print its id
    Grant {
        /// Its time to live, such as 10s
        #[arg(value_parser = humantime::parse_duration)]
        ttl: Duration,
        /// The id [default: a free one]
        #[arg(long)]
        id: Option<u64>,
    },
    /// Renew a lease for its full TTL (keep-alive)
    Keep {
        /// The lease
        #[arg(value_parser = raft_node::text::lease_id)]
        id: u64,
    },
    /// Revoke a lease, and delete its keys
    Revoke {
        /// The lease
        #[arg(value_parser = raft_node::text::lease_id)]
        id: u64,
    },
    /// List all leases, or show one with its keys
    List {
        /// The lease
        #[arg(value_parser = raft_node::text::lease_id)]
        id: Option<u64>,
    },
}

/// The subcommands of `client members`.
#[derive(Debug, Subcommand)]
pub(crate) enum MembersAction {
    #[command(flatten)]
    Change(MembersCommand),
    /// List the members, which is the default
    #[command(alias = "ls")]
    List,
}

/// Membership changes. Each waits until it is done, a minute by default.
#[derive(Debug, Subcommand)]
pub(crate) enum MembersCommand {
    /// Add a node, which you start with --join; it votes once it has caught up
    Add {
        /// Its name
        node: String,
        /// The address at which the members reach it
        #[arg(value_name = "HOST:PORT")]
        address: String,
        /// Add it as a learner, which has no vote until you promote it
        #[arg(long)]
        learner: bool,
        /// Of the nodes that could lead, the one with the highest priority leads [default: 0]
        #[arg(long)]
        priority: Option<u8>,
    },
    /// Remove a member
    Remove {
        /// Its name
        node: String,
        /// Remove it even if the remaining members have no quorum: the cluster then accepts no writes until
        /// enough of them are back
        #[arg(long)]
        force: bool,
    },
    /// Make a learner a voter, once it has caught up
    Promote {
        /// Its name
        node: String,
    },
    /// Replace a voter with a new node, which you start with --join, once the new one has caught up
    Replace {
        /// The voter to remove
        old: String,
        /// The new node's name
        new: String,
        /// The address at which the members reach it
        #[arg(value_name = "HOST:PORT")]
        address: String,
    },
    /// Set a member's priority: of the nodes that could lead, the one with the highest priority leads
    Priority {
        /// Its name
        node: String,
        /// 0 to 255
        priority: u8,
    },
}
