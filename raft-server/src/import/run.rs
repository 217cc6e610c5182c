//! Runs an import: its settings, progress and errors.

use std::time::Duration;

use raft_node::FailureReason;
use raft_node::client::{Client, ClientError, ClientTls};
use raft_node::{Failure, FailureCode};

use super::copier::Copier;
use super::leases::LeaseCopier;
use super::source::Source;
use super::target::Target;

/// What to import.
pub(super) struct Import {
    /// etcd's members, as `HOST:PORT` or as URLs.
    pub(super) endpoints: Vec<String>,
    /// The TLS settings for etcd.
    pub(super) tls: Option<ClientTls>,
    /// The name and password of etcd's user.
    pub(super) user: Option<(String, String)>,
    /// Only keys that start with this; empty for all.
    pub(super) prefix: String,
    /// Whether the cluster may have such keys already. Those that etcd lacks are deleted.
    pub(super) replace: bool,
    /// Whether to raise the cluster's revision above etcd's. If that is impossible, nothing is copied.
    pub(super) bump_revision: bool,
    /// How long to try each request to etcd.
    pub(super) timeout: Duration,
}

/// The result of an import.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Imported {
    /// The number of keys.
    pub(super) keys: usize,
    /// The number of leases.
    pub(super) leases: usize,
    /// The number of the cluster's earlier keys that were deleted, because etcd lacks them.
    pub(super) deleted: usize,
    /// The keys are as etcd had them at this revision.
    pub(super) revision: i64,
}

/// What an import reports while it runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// The progress of reading etcd's keys.
    Read {
        /// The keys so far.
        done: usize,
        /// All keys.
        of: usize,
    },
    /// The progress of writing a copy.
    Written {
        /// The changes so far.
        done: usize,
        /// All changes.
        of: usize,
    },
    /// The first copy is complete, and the import follows etcd from now on.
    Copied(Imported),
    /// It has applied etcd's changes up to this revision.
    Followed(i64),
    /// It waits for etcd or the cluster, for this reason.
    Waits(String),
    /// It waits no longer.
    Continues,
    /// It compares all keys again, for this reason.
    Compares(&'static str),
    /// etcd's keys have changed since the copy. An import that does not follow ends without these changes.
    Outdated,
}

/// Why an import failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ImportError {
    /// An argument is invalid, or etcd or the cluster refuses a request.
    #[error("{0}")]
    Refused(String),
    /// etcd has more than the cluster accepts. Each line names a key or a limit.
    #[error("{}", .0.join("; "))]
    BeyondLimits(Vec<String>),
    /// etcd or the cluster did not respond in time, or etcd's keys still changed when following ended.
    #[error("{0}")]
    Unavailable(String),
    /// The copy cannot continue from its revision, for this reason. A new one can succeed.
    #[error("{0}")]
    Overtaken(&'static str),
}

impl From<Failure> for ImportError {
    fn from(failure: Failure) -> ImportError {
        use FailureCode::{BadRequest, Compacted, Forbidden, LeaseNotFound, TooLarge, Unauthorized};
        let text = format!("the cluster: {failure}");
        match failure.code {
            _ if failure.reason == Some(FailureReason::TlsRequired) => ImportError::Refused(
                "the cluster speaks TLS only: name the certificate of its authority in RAFT_TLS_CA".into(),
            ),
            BadRequest | Compacted | Forbidden | LeaseNotFound | TooLarge | Unauthorized => {
                ImportError::Refused(text)
            }
            // This includes `Conflict`, with which a new cluster responds until it has its cluster version.
            _ => ImportError::Unavailable(text),
        }
    }
}

impl From<ClientError> for ImportError {
    fn from(error: ClientError) -> ImportError {
        Failure::from(error).into()
    }
}

impl Import {
    /// Copies etcd's keys and leases. With `follow_until`, it then copies each change, until that function
    /// returns true.
    ///
    /// # Errors
    /// See [`ImportError`]. The checks of the cluster's keys and limits come before the first write. While
    /// the import follows, it waits through outages.
    pub(super) async fn run(
        &self,
        cluster: &Client,
        follow_until: Option<&dyn Fn() -> bool>,
        report: &dyn Fn(Progress),
    ) -> Result<Imported, ImportError> {
        let source = Source::new(self)?;
        let target = Target { client: cluster };
        let leases = LeaseCopier::new(&source, &target, self.prefix.is_empty());
        let copying = async {
            let mut copier = Copier::begin(self, &source, &target, &leases, report).await?;
            if let Some(is_over) = follow_until {
                report(Progress::Copied(copier.imported()));
                copier.follow(is_over).await?;
            }
            copier.finish(follow_until.is_some()).await
        };
        tokio::select! {
            imported = copying => imported,
            never = leases.keep_alive() => match never {},
        }
    }
}
