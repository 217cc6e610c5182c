//! Finds the periods in which the cluster had no working leader.

use raft_node::core::event_history::{HistoryEvent, Report};
use raft_node::core::types::NodeId;

use super::causes::{EVIDENCE_WINDOW_US, OutageCause, OutageEvidence, last_quorum_us};
use super::timeline::{Leadership, MemberEvent, leaderships};

/// The time between two leaderships.
#[derive(Debug)]
pub(super) struct Outage<'a> {
    /// The last leader before it. `None` if no member remembers one.
    pub(super) old: Option<&'a NodeId>,
    /// When writes stopped.
    pub(super) from_us: Option<u64>,
    /// What happened to that leader.
    pub(super) cause: OutageCause,
    /// Whether writes were down, but no member remembers since when.
    pub(super) is_start_forgotten: bool,
    /// `None` while the outage lasts.
    pub(super) new: Option<Leadership<'a>>,
}

/// Returns the outages, oldest first.
pub(super) fn find<'a>(reports: &[&'a Report], events: &[MemberEvent<'a>]) -> Vec<Outage<'a>> {
    let mut outages = Vec::new();
    let mut old = None;
    for new in leaderships(events) {
        outages.push(between(old, Some(new), events));
        old = Some(new);
    }
    let is_led = |old: Leadership<'_>| reports.iter().any(|now| now.term >= old.term && now.leader.is_some());
    if old.is_some_and(|old| !is_led(old)) {
        outages.push(between(old, None, events));
    }
    outages
}

fn between<'a>(
    old: Option<Leadership<'a>>,
    new: Option<Leadership<'a>>,
    events: &[MemberEvent<'a>],
) -> Outage<'a> {
    let until_us = new.map(|new| new.since_us);
    let from_us = old.and_then(|old| last_confirmed(old, until_us.unwrap_or(u64::MAX), events));
    let evidence = old.map(|old| OutageEvidence { old, from_us, until_us, events });
    let cause = evidence.as_ref().map_or(OutageCause::Unknown, OutageEvidence::cause);
    let from_us = evidence.and_then(|evidence| evidence.outage_start_us(cause));
    let is_start_forgotten =
        from_us.is_none() && (old.is_some() || new.is_some_and(|new| is_later_election(new, events)));
    Outage { old: old.map(|old| old.leader), from_us, cause, is_start_forgotten, new }
}

/// Whether a member remembers the election of this leader, and it was not the first one of a new cluster.
fn is_later_election(new: Leadership<'_>, events: &[MemberEvent<'_>]) -> bool {
    let is_vote = |event: &MemberEvent<'_>| match event.note.event {
        HistoryEvent::Asked { for_term, .. } => for_term == new.term,
        _ => false,
    };
    let is_new_winner = |event: &MemberEvent<'_>| {
        let is_empty = matches!(event.note.event, HistoryEvent::Started { empty: true, .. });
        is_empty && event.by.node_id == *new.leader && event.at_us <= new.since_us
    };
    new.term.0 > 1 && events.iter().any(is_vote) && !events.iter().any(is_new_winner)
}

/// Returns the last time at which a quorum heard a leader, or at which it transferred leadership.
fn last_confirmed(old: Leadership<'_>, until_us: u64, events: &[MemberEvent<'_>]) -> Option<u64> {
    let mut heard = std::collections::BTreeMap::new();
    let mut handed_over = None;
    let mut voters = 0;
    for event in events.iter().filter(|event| event.note.term == old.term) {
        match &event.note.event {
            HistoryEvent::Heard { .. } => drop(heard.insert(&event.by.node_id, event.at_us)),
            HistoryEvent::Sent { answered, .. } => {
                for (peer, at_us) in answered {
                    heard.entry(peer).or_insert(event.by.origin_us.saturating_add(*at_us));
                }
            }
            HistoryEvent::HandOver { .. } => handed_over = Some(event.at_us),
            _ => continue,
        }
        voters = event.by.voters.len();
    }
    let by_majority =
        last_quorum_us(heard.into_values().filter(|at_us| *at_us <= until_us).collect(), voters);
    let is_last =
        |at_us: &u64| by_majority.is_none_or(|heard_us| heard_us < at_us.saturating_add(EVIDENCE_WINDOW_US));
    handed_over.filter(is_last).or(by_majority)
}
