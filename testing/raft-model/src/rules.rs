//! The Raft invariants that the model checker verifies.

/// A rule that must never be broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Rule {
    /// Each term has at most one leader (paper §5.2).
    ElectionSafety,
    /// A leader only appends to its log (paper §5.3).
    LeaderAppendOnly,
    /// If two logs have an entry with the same index and term, they are identical up to there (paper §5.3).
    LogMatching,
    /// Leaders have all entries that were committed in earlier terms (paper §5.4).
    LeaderCompleteness,
    /// All servers apply the same entries at the same indexes, once and in order (paper §5.4.3).
    StateMachineSafety,
    /// Each server votes once in each term, even across crashes (paper §5.2).
    OneVote,
    /// The commit index of a process never decreases (paper Figure 2).
    CommitGrows,
    /// A server sends a message only after the state on which it depends is durable (paper Figure 2).
    DurableFirst,
    /// A majority has a write on disk before a client receives the acknowledgement.
    MajorityFirst,
    /// A read sees every command that was acknowledged before the read began (dissertation §6.4).
    FreshRead,
    /// A request for a pre-vote changes neither the receiver's term nor its vote (dissertation §9.6).
    HarmlessPreVote,
    /// A server that was told of its rollback never participates with that incarnation again.
    RollbackRemembered,
    /// The replica's own assertions hold.
    Assertions,
}

impl Rule {
    /// All rules.
    pub const ALL: [Rule; 13] = [
        Rule::ElectionSafety,
        Rule::LeaderAppendOnly,
        Rule::LogMatching,
        Rule::LeaderCompleteness,
        Rule::StateMachineSafety,
        Rule::OneVote,
        Rule::CommitGrows,
        Rule::DurableFirst,
        Rule::MajorityFirst,
        Rule::FreshRead,
        Rule::HarmlessPreVote,
        Rule::RollbackRemembered,
        Rule::Assertions,
    ];

    /// The rule's name in reports.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Rule::ElectionSafety => "Election Safety",
            Rule::LeaderAppendOnly => "Leader Append-Only",
            Rule::LogMatching => "Log Matching",
            Rule::LeaderCompleteness => "Leader Completeness",
            Rule::StateMachineSafety => "State Machine Safety",
            Rule::OneVote => "one vote a term",
            Rule::CommitGrows => "commit index only grows",
            Rule::DurableFirst => "durable before spoken",
            Rule::MajorityFirst => "on a majority's disks before acknowledged",
            Rule::FreshRead => "reads see what was acknowledged",
            Rule::HarmlessPreVote => "a pre-vote changes nothing",
            Rule::RollbackRemembered => "a rollback is remembered",
            Rule::Assertions => "the replica's own assertions",
        }
    }
}

/// A broken rule, with an explanation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The rule.
    pub rule: Rule,
    /// The explanation.
    pub how: String,
}
