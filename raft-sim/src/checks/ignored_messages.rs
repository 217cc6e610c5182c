//! Checks that three kinds of messages change nothing: a request for a pre-vote (dissertation §9.6), and a
//! follower's response or a leader's snapshot from an earlier term (paper §5.1: "stale"). A violation rarely
//! causes visible harm, so this checks the rule itself.

use raft_core::consensus::Consensus;
use raft_core::message::{Message, Round};
use raft_core::replica::Event;
use raft_core::types::{LogIndex, NodeId, Term};

/// The state that an event must not change.
pub(crate) enum UnchangedState {
    PreVote { term: Term },
    OldAnswer { from: NodeId, reported: Term, known: (LogIndex, LogIndex, Round) },
    OldSnapshot { from: NodeId, leader: Option<NodeId> },
}

fn progress(consensus: &Consensus, of: &NodeId) -> Option<(LogIndex, LogIndex, Round)> {
    let progress = consensus.leadership()?.progress().get(of)?;
    Some((progress.match_index, progress.next_index, progress.round))
}

impl UnchangedState {
    /// Returns `None` if the event may change the state.
    pub(crate) fn of(consensus: &Consensus, event: &Event) -> Option<UnchangedState> {
        let Event::Received { from, message, .. } = event else { return None };
        match message {
            Message::RequestVote(request) if request.pre_vote => {
                Some(UnchangedState::PreVote { term: consensus.term() })
            }
            Message::AppendReply(reply) if reply.term < consensus.term() => {
                let known = progress(consensus, from)?;
                Some(UnchangedState::OldAnswer { from: from.clone(), reported: reply.term, known })
            }
            Message::InstallSnapshot(install) if install.term < consensus.term() => {
                Some(UnchangedState::OldSnapshot { from: from.clone(), leader: consensus.leader().cloned() })
            }
            _ => None,
        }
    }

    pub(crate) fn check(self, consensus: &Consensus) {
        let id = consensus.id();
        let now = consensus.term();
        match self {
            UnchangedState::PreVote { term } => {
                assert_eq!(term, now, "Pre-Vote Changes Nothing: it raised the term of {id}");
            }
            UnchangedState::OldAnswer { from, reported, known } => assert_eq!(
                Some(known),
                progress(consensus, &from),
                "An Old Answer Changes Nothing: {id} leads term {now} and took one of {from} from term {reported}"
            ),
            UnchangedState::OldSnapshot { from, leader } => assert_eq!(
                leader.as_ref(),
                consensus.leader(),
                "An Old Snapshot Changes Nothing: {id} is in term {now}, and took one from the deposed {from}"
            ),
        }
    }
}
