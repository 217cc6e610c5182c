//! The reasons that distinguish failures with the same code, in HTTP and in all libraries.

use std::fmt;

/// Defines [`FailureReason`] from a list of its variants with their names.
macro_rules! failure_reasons {
    ($($(#[$comment:meta])* $variant:ident = $name:literal,)*) => {
        /// Distinguishes failures with the same code. New reasons may be added, but none is renamed.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[non_exhaustive]
        pub enum FailureReason {
            $($(#[$comment])* $variant,)*
        }

        impl FailureReason {
            /// All reasons.
            pub const ALL: &[FailureReason] = &[$(FailureReason::$variant),*];

            /// Returns the stable name, which is the `reason` in HTTP.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                [$($name),*][self as usize]
            }
        }
    };
}

failure_reasons! {
    /// The store has reached its quota.
    StoreFull = "store_full",
    /// The request is small enough, but its result is not.
    ResultTooLarge = "result_too_large",
    /// The session of a numbered write is unknown.
    SessionExpired = "session_expired",
    /// The write was executed earlier, and its result is forgotten.
    SequenceReused = "sequence_reused",
    /// The idempotency key or sequence number was used for another write.
    CommandDiffers = "command_differs",
    /// The request needs a higher cluster version.
    ClusterVersionTooLow = "level_too_low",
    /// The member stays a learner until the only voter has restarted with other settings.
    StartedAsSingle = "started_as_single",
    /// The node is its cluster's only voter, and one of its peers has the data of another cluster.
    ConflictingData = "conflicting_data",
    /// The node has halted the object, and expects to heal it from a healthy replica.
    ObjectHealing = "object_healing",
    /// The node has halted the object, and does not expect to heal it.
    ObjectHalted = "object_halted",
    /// There is no such key.
    KeyNotSet = "key_not_set",
    /// The job whose result was requested has reached `max_attempts`.
    JobFailed = "job_failed",
    /// There is no such job, and no result of it.
    JobNotFound = "job_not_found",
    /// A watch was to begin at a revision that the cluster has not reached.
    FutureRevision = "future_revision",
    /// The request lacks a required token.
    NoToken = "no_token",
    /// No token has the common name of the client's certificate.
    UnknownCommonName = "unknown_common_name",
    /// A node that requires TLS got a plaintext request.
    TlsRequired = "tls_required",
    /// The request's body is compressed.
    Encoded = "encoded",
    /// A peer's data directory is a copy of one that is in use.
    Duplicate = "duplicate",
    /// Another node has locked the data directory.
    DirectoryInUse = "directory_in_use",
    /// The cluster has no such member.
    NoSuchMember = "no_such_member",
    /// The cluster has this member already.
    AlreadyMember = "already_member",
    /// The member does not vote.
    NotAVoter = "not_a_voter",
    /// The change would leave no voter.
    LastVoter = "last_voter",
    /// Too few of the remaining voters are reachable.
    WouldLoseQuorum = "would_lose_quorum",
    /// The cluster has as many members as it may have.
    TooManyMembers = "too_many_members",
    /// The member's address cannot be used.
    BadAddress = "bad_address",
    /// Another membership change is in progress.
    ChangeInProgress = "conflict",
    /// The new leader has not committed an entry yet.
    TermNotOpen = "term_not_open",
    /// The membership change was reverted.
    ChangeReverted = "taken_back",
    /// The leader does not reach the member that is to lead.
    NotConnected = "not_connected",
    /// The leader reaches no other voter that could lead.
    NoTransferTarget = "nobody_there",
    /// Another leadership transfer is in progress.
    TransferInProgress = "transfer_under_way",
    /// The member did not become the leader in time.
    NotTakenOver = "not_taken_over",
    /// Another member than the requested one became the leader.
    AnotherLeads = "another_leads",
    /// The state machine cannot take snapshots.
    NoSnapshots = "no_snapshots",
    /// The snapshot could not be written.
    SnapshotFailed = "snapshot_failed",
}

impl FailureReason {
    /// Returns the reason with this name, or `None` for one of a later release.
    #[must_use]
    pub fn named(name: &str) -> Option<FailureReason> {
        FailureReason::ALL.iter().copied().find(|reason| reason.as_str() == name)
    }
}

impl fmt::Display for FailureReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reason_has_a_unique_name() {
        for &reason in FailureReason::ALL {
            assert_eq!(FailureReason::named(reason.as_str()), Some(reason));
        }
        assert_eq!(FailureReason::named("of_tomorrow"), None);
    }
}
