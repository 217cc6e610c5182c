//! Merges the events of all members into one timeline, and finds the terms that had a leader.

use raft_node::core::event_history::{HistoryEvent, HistoryRecord, Report};
use raft_node::core::notice::Role;
use raft_node::core::types::{NodeId, Term};

/// An event of a member, at its Unix time.
#[derive(Clone, Copy, Debug)]
pub(super) struct MemberEvent<'a> {
    pub(super) at_us: u64,
    /// The history of the member that recorded the event.
    pub(super) by: &'a Report,
    pub(super) note: &'a HistoryRecord,
}

/// A term that had a leader.
#[derive(Clone, Copy, Debug)]
pub(super) struct Leadership<'a> {
    pub(super) leader: &'a NodeId,
    pub(super) term: Term,
    /// When it first committed an entry, or first reached a member that started later.
    pub(super) since_us: u64,
}

/// Returns the events of all members, oldest first.
pub(super) fn merge<'a>(reports: &[&'a Report]) -> Vec<MemberEvent<'a>> {
    let mut all = Vec::new();
    for &by in reports {
        for note in &by.events {
            all.push(MemberEvent { at_us: by.origin_us.saturating_add(note.at_us), by, note });
        }
    }
    all.sort_by_key(|event| event.at_us);
    all
}

/// Returns the leaderships in the order of their terms.
pub(super) fn leaderships<'a>(events: &[MemberEvent<'a>]) -> Vec<Leadership<'a>> {
    let mut all: Vec<Leadership<'a>> = Vec::new();
    for event in events {
        let term = event.note.term;
        let leader = match &event.note.event {
            HistoryEvent::Role { role: Role::Leader, .. } | HistoryEvent::Sent { .. } => &event.by.node_id,
            HistoryEvent::Following { leader } | HistoryEvent::Heard { leader, .. } => leader,
            _ => continue,
        };
        if all.iter().any(|known| known.term == term) {
            continue;
        }
        let mut of_term = events.iter().filter(|other| other.note.term == term);
        let committed = of_term.find(|other| matches!(other.note.event, HistoryEvent::Committed { .. }));
        // A leader that was elected and committed nothing did not end the outage.
        if committed.is_some() || all.is_empty() {
            all.push(Leadership { leader, term, since_us: committed.unwrap_or(event).at_us });
        }
    }
    all.sort_by_key(|leadership| leadership.term);
    all
}
