//! Describes an event in a sentence, whose subject is the member that recorded it.

use raft_node::core::event_history::{EventCause, HistoryEvent, HistoryRecord, SnapshotStep};
use raft_node::core::notice::Role;
use raft_node::core::types::NodeId;

/// Formats microseconds in the largest unit that is precise enough.
pub(super) fn duration(micros: u64) -> String {
    let seconds = micros / 1_000_000;
    match micros {
        0..10_000 => format!("{:.1} ms", micros as f64 / 1e3),
        10_000..1_000_000 => format!("{} ms", micros / 1000),
        1_000_000..120_000_000 => format!("{:.1} s", micros as f64 / 1e6),
        120_000_000..7_200_000_000 => format!("{} min", seconds / 60),
        _ => format!("{} h {} min", seconds / 3600, seconds / 60 % 60),
    }
}

/// Whether the sentence for an event also fits several members as its subject.
pub(super) fn is_mergeable(note: &HistoryRecord) -> bool {
    matches!(
        note.event,
        HistoryEvent::Started { .. }
            | HistoryEvent::Disconnected { .. }
            | HistoryEvent::NewDisk { .. }
            | HistoryEvent::Members { .. }
            | HistoryEvent::Snapshot { step: SnapshotStep::Taken | SnapshotStep::Installed, .. }
    )
}

/// Returns the sentence for an event that operators always see.
pub(super) fn describe_notable(note: &HistoryRecord) -> Option<String> {
    let lasted = |since_us: &u64| duration(note.at_us.saturating_sub(*since_us));
    Some(match &note.event {
        HistoryEvent::Started { empty: true, .. } => "started without data".to_owned(),
        HistoryEvent::Started { last_index, .. } => format!("started with a log up to entry {last_index}"),
        HistoryEvent::Disconnected { peer, process_died: true } => format!("saw the process of {peer} end"),
        HistoryEvent::Disconnected { peer, .. } => format!("lost the connection to {peer}"),
        HistoryEvent::Undone { from, to, writes, leader, .. } => {
            let entries =
                if from == to { format!("entry {from}") } else { format!("entries {from} to {to}") };
            let writes = if *writes == 1 { "1 write".to_owned() } else { format!("{writes} writes") };
            format!("replaced {entries} with those of {leader}: this undid {writes} (never acknowledged)")
        }
        HistoryEvent::Paused { since_us } => format!("was paused or busy for {}", lasted(since_us)),
        HistoryEvent::Stopping => "received a stop request".to_owned(),
        HistoryEvent::DiskFull { reason } if note.cause() == Some(EventCause::DataGone) => {
            format!("has lost its files: {reason}")
        }
        HistoryEvent::DiskFull { reason } => format!("cannot extend its log: {reason}"),
        HistoryEvent::DiskHasSpace => "can write to its disk again".to_owned(),
        HistoryEvent::DiskHangs { since_us } => format!("has waited {} for its disk", lasted(since_us)),
        HistoryEvent::DiskAnswers { since_us } => {
            format!("got a response from its disk after {}", lasted(since_us))
        }
        HistoryEvent::Failed { reason } => format!("failed: {reason}"),
        HistoryEvent::Wiped { peer } => {
            format!("has lost its data: {peer} knows it with another data directory")
        }
        HistoryEvent::RolledBack { peer } => format!("has a rolled-back disk: {peer} knows of later writes"),
        HistoryEvent::NewDisk { peer } => format!("met {peer} with another data directory"),
        HistoryEvent::Admitted if note.term.0 > 0 => "may vote with its new data directory".to_owned(),
        HistoryEvent::Members { index, voters, learners, joint: false } if index.0 > 1 => {
            let learn =
                if learners.is_empty() { String::new() } else { format!("; learners: {}", list(learners)) };
            format!("got new members from entry {index} on. Voters: {}{learn}", list(voters))
        }
        HistoryEvent::Deleted { keys, revision } => format!("deleted {keys} keys at revision {revision}"),
        HistoryEvent::Removed { peer } => format!("is not a member, according to {peer}"),
        HistoryEvent::HelloRejected { peer, reason } => format!("is incompatible with {peer}: {reason}"),
        HistoryEvent::Snapshot { step, index, peer, reason, .. } => {
            let index = index.unwrap_or_default();
            let peer = peer.as_ref().map_or("", NodeId::as_str);
            match step {
                SnapshotStep::Taken => format!("took a snapshot up to entry {index}"),
                SnapshotStep::Sending => format!("sends its snapshot to {peer}"),
                SnapshotStep::Receiving => return None,
                SnapshotStep::Installed => format!("installed a snapshot up to entry {index}"),
                SnapshotStep::Failed => format!("aborted a snapshot: {}", reason.as_deref().unwrap_or("")),
            }
        }
        _ => return None,
    })
}

/// Returns the sentence for a step of the protocol.
pub(super) fn describe_detail(note: &HistoryRecord) -> Option<String> {
    let term = note.term;
    let vote = |pre_vote: &bool| if *pre_vote { "pre-vote" } else { "vote" };
    Some(match &note.event {
        HistoryEvent::Heard { leader, .. } => format!("heard {leader} for the last time"),
        HistoryEvent::Role { role, reason, .. } => {
            let role = match role {
                Role::Follower | Role::Learner => "a follower",
                Role::PreCandidate => "a pre-candidate",
                Role::Candidate => "a candidate",
                Role::Leader => "the leader",
            };
            format!("became {role} in term {term}: {reason}")
        }
        HistoryEvent::Following { leader } => format!("follows {leader} in term {term}"),
        HistoryEvent::Asked { peer, sent: true, pre_vote, for_term, .. } => {
            format!("asked {peer} for its {} in term {for_term}", vote(pre_vote))
        }
        HistoryEvent::Answered { peer, sent: true, pre_vote, reason, .. } => match reason {
            None => format!("gave {peer} its {}", vote(pre_vote)),
            Some(reason) => format!("refused {peer} its {}: {reason}", vote(pre_vote)),
        },
        HistoryEvent::Saved { voted_for, since_us } => {
            let vote = voted_for.as_ref().map_or(String::new(), |id| format!(" and its vote for {id}"));
            format!("saved term {term}{vote} in {}", duration(note.at_us.saturating_sub(*since_us)))
        }
        HistoryEvent::HandOver { peer, sent: true } => format!("told {peer} to take over"),
        HistoryEvent::Connected { peer } => format!("connected to {peer}"),
        HistoryEvent::Level { level } => format!("runs at cluster version {level}"),
        _ => return None,
    })
}

pub(super) fn list(members: &[NodeId]) -> String {
    members.iter().map(NodeId::as_str).collect::<Vec<_>>().join(", ")
}
