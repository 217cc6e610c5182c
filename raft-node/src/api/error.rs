//! The errors of requests and of starting a node, shared by all interfaces.

use std::fmt::{self, Display};

use raft_client::{Failure, FailureReason};
use raft_common::api::protocol::previous_release::{FUTURE_REVISION, PROMOTION_HELD};
use raft_common::network::tls::TlsError;
use raft_common::system::secrets::shown_path;
use raft_core::kv::{KeyValue, Refusal};
use raft_core::message::LevelTooLow;
use raft_core::replica::TaskRefused;
use raft_core::types::{LogIndex, NodeId};

use crate::settings::config::ConfigError;

const NODE_FAILED: &str = "this node has stopped working";

/// Why a request failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RequestError {
    /// No leader was known until the deadline. The request had no effect.
    #[error("{reason}")]
    #[non_exhaustive]
    NoLeader {
        /// The message, with the reason as far as this node knows it.
        reason: String,
        /// See [`RequestError::reason`].
        cause: Option<FailureReason>,
    },
    /// The deadline passed, or the leader changed, after a write was sent. The write may have happened, or
    /// may still happen.
    #[error(
        "the leader changed, the node stopped or the time ran out before an answer came: the write may or \
         may not have happened, or may still happen; read the state before you repeat it"
    )]
    Unknown,
    /// The node failed after a write was sent. The write may have happened, or may still happen.
    #[error("the write may or may not have happened, because {reason}")]
    FailedMeanwhile {
        /// The reason of the failure.
        reason: String,
    },
    /// The deadline passed before a read was answered. Nothing was changed.
    #[error("the read was not answered in time")]
    ReadTimeout,
    /// Too many requests are waiting. The request had no effect.
    #[error("too many requests are waiting on this node: try again later")]
    Overloaded,
    /// The session of a numbered write is unknown. This attempt had no effect, but an earlier attempt with
    /// the same number may have had.
    #[error("the session of this write is unknown: it was never opened, or was unused for too long")]
    SessionExpired,
    /// The write was executed, and its answer is forgotten: the client had reported its number as
    /// answered, or many large answers came after it. This attempt had no effect.
    #[error(
        "this write was executed earlier, and the cluster has forgotten the answer: its number was reported \
         as answered, or too many answers came since. Use a new number for every write"
    )]
    SequenceReused,
    /// The key or number was used for another write. This attempt had no effect.
    #[error(
        "this Idempotency-Key or number was already used for another write: use a new one for every write"
    )]
    CommandDiffers,
    /// The leader's disk is full, and no other node can lead. The request had no effect.
    #[error("the leader cannot extend its log, and no other node can lead: {reason}")]
    DiskFull {
        /// The reason, as far as this node knows it.
        reason: String,
    },
    /// Some members run a release that does not understand the request. It had no effect.
    #[error(transparent)]
    LevelTooLow(#[from] LevelTooLow),
    /// The node is stopping. The request had no effect.
    #[error("this node is shutting down")]
    ShuttingDown,
    /// The node, or the object that the request is for, has failed.
    #[error("{reason}")]
    Failed {
        /// The reason.
        reason: String,
    },
    /// The request is invalid. It had no effect.
    #[error("{0}")]
    Invalid(String),
    /// A key, value or command is too large. The request had no effect.
    #[error("{what} has {size} bytes: at most {limit} are accepted")]
    TooLarge {
        /// What is too large.
        what: &'static str,
        /// Its size in bytes.
        size: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// The store is as large as it may be. The write had no effect.
    #[error("{reason}")]
    StoreFull {
        /// Which limit was reached, and what to do.
        reason: String,
    },
    /// The leader refused an operator's task, and says why.
    #[error(transparent)]
    Declined(#[from] TaskRefused),
    /// The only voter runs as a single node. The member is a learner, and gets its vote once that node has
    /// restarted with other settings.
    #[error("{PROMOTION_HELD}. {reason}")]
    PromotionHeld {
        /// Which restart is needed.
        reason: String,
    },
    /// The deadline passed after an operator's task was sent. The task may have been done, or may still be
    /// done.
    #[error(
        "no answer in time: the change may or may not have happened, or may still happen; see the status"
    )]
    TaskUnknown,
    /// A stale backup was requested, but there is no snapshot.
    #[error("this node has no snapshot yet: make a backup that is not stale")]
    NoSnapshot,
    /// The node has as many watchers as it allows.
    #[error(
        "{limit} watchers use this node already: watch at another node, or let one watcher serve several keys"
    )]
    TooManyWatchers {
        /// The limit.
        limit: usize,
    },
    /// The cluster does not run the object or the store that the request is for. The request had no effect.
    #[error("the request is for {wanted}, and this cluster runs {running}")]
    OtherStateMachine {
        /// What the cluster runs, with the calls that it understands.
        running: String,
        /// What the request is for.
        wanted: &'static str,
    },
    /// The store's state does not allow the change. It had no effect.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The condition of a write does not hold. It had no effect.
    #[error("the condition does not hold: see the current state of the key")]
    ConditionFailed {
        /// The key as it is; `None` if it does not exist.
        current: Option<Box<KeyValue>>,
    },
    /// The node does not know the state at the requested revision, or not all changes since.
    #[error(
        "this node has forgotten what was before revision {oldest}: list the keys without a revision, and \
         watch them since the revision of that answer"
    )]
    Compacted {
        /// The oldest revision that it knows.
        oldest: LogIndex,
    },
    /// A watch was to begin at a revision that the cluster has not reached.
    #[error(
        "{FUTURE_REVISION} {since} yet: the log has reached {reached}. If the cluster was recovered without \
         its last writes, read the keys again, and watch them since the revision of that answer"
    )]
    FutureRevision {
        /// The requested revision.
        since: LogIndex,
        /// The latest revision.
        reached: LogIndex,
    },
    /// Callers need an access token, and this one has none that is valid. The request had no effect.
    #[error("{reason}")]
    #[non_exhaustive]
    Unauthorized {
        /// What is missing.
        reason: String,
        /// See [`RequestError::reason`].
        cause: Option<FailureReason>,
    },
    /// The caller's access token does not allow the request. It had no effect.
    #[error("{reason}")]
    Forbidden {
        /// What it lacks.
        reason: String,
    },
    /// There is another access token of this name. Nothing was changed.
    #[error("there is a token {name} already: choose another name, or revoke that one first")]
    TokenExists {
        /// The name.
        name: String,
    },
    /// A step of a job queue has failed, which the HTTP API shares with the libraries.
    #[error(transparent)]
    #[doc(hidden)]
    Queue(Box<Failure>),
    /// RequestVote or AppendEntries over HTTP names a server that is not a member.
    #[error("{node_id} is not a member of this cluster")]
    NotAMember {
        /// The server.
        node_id: NodeId,
    },
}

impl RequestError {
    pub(crate) fn of_queue(failure: Failure) -> RequestError {
        RequestError::Queue(Box::new(failure))
    }

    /// `NoLeader`, for a request that this node could not serve for another cause than an election.
    pub(crate) fn no_leader(why: impl Display) -> RequestError {
        RequestError::NoLeader { reason: format!("no leader: {why}"), cause: None }
    }

    /// `Failed`, if the whole node has failed.
    pub(crate) fn node_failed(cause: impl Display) -> RequestError {
        RequestError::Failed { reason: format!("{NODE_FAILED}: {cause}") }
    }

    /// `FailedMeanwhile`, if the whole node has failed.
    pub(crate) fn node_failed_meanwhile(cause: impl Display) -> RequestError {
        RequestError::FailedMeanwhile { reason: format!("{NODE_FAILED}: {cause}") }
    }
}

/// Why a node did not start. Each message is one line and says what to do.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The configuration is invalid.
    Config(ConfigError),
    /// A certificate or key cannot be used.
    Tls(TlsError),
    /// The token file cannot be used.
    TokenFile {
        /// The file.
        file: std::path::PathBuf,
        /// The reason, with what to do.
        reason: String,
    },
    /// The state machine has an invalid name or version.
    Machine(String),
    /// The node cannot listen on the address.
    Listen {
        /// `HOST:PORT`.
        address: String,
        /// The reason, with what to do.
        reason: String,
    },
    /// The data directory cannot be used.
    DataDirectory(DataDirectoryError),
    /// The log is corrupt.
    Damaged(String),
    /// The operating system refused a thread or another resource.
    System(#[from] std::io::Error),
}

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct DataDirectoryError {
    pub(crate) message: String,
    pub(crate) reason: Option<FailureReason>,
}

impl StartError {
    /// Returns what distinguishes this error from others with the same code.
    #[must_use]
    pub fn reason(&self) -> Option<FailureReason> {
        match self {
            StartError::DataDirectory(error) => error.reason,
            _ => None,
        }
    }
}

impl Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StartError::Config(error) => error.fmt(f),
            StartError::Tls(error) => error.fmt(f),
            StartError::TokenFile { file, reason } => {
                write!(f, "the token file {} {reason}", shown_path(file))
            }
            StartError::Machine(text) | StartError::Damaged(text) => f.write_str(text),
            StartError::DataDirectory(error) => error.fmt(f),
            StartError::Listen { address, reason } => write!(f, "cannot listen on {address}: {reason}"),
            StartError::System(error) => write!(f, "cannot start: {error}"),
        }
    }
}

// `#[from]` would make these errors the source, so that reports repeat their message.
impl From<ConfigError> for StartError {
    fn from(error: ConfigError) -> StartError {
        StartError::Config(error)
    }
}

impl From<TlsError> for StartError {
    fn from(error: TlsError) -> StartError {
        StartError::Tls(error)
    }
}
