//! Finds out from all members' events when the cluster had no working leader, and why.

use raft_node::core::chronicle::{Happening, Note, Report};
use raft_node::core::notice::Role;
use raft_node::core::types::{NodeId, Term};

use super::sentences::is_data_gone;

/// How long before an outage its cause may lie, and how long after its end a sign of the cause may come.
const NEAR_US: u64 = 2_000_000;

/// An event of a member, at its Unix time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Told<'a> {
    pub(super) at_us: u64,
    pub(super) by: &'a Report,
    pub(super) note: &'a Note,
}

/// The time between two leaderships.
#[derive(Debug)]
pub(super) struct Outage<'a> {
    /// The last leader before it. `None` if no member remembers one.
    pub(super) old: Option<&'a NodeId>,
    /// When a majority last heard that leader.
    pub(super) from_us: Option<u64>,
    /// What happened to that leader, as the rest of a sentence.
    pub(super) cause: &'static str,
    /// Whether writes were down, but no member remembers since when.
    pub(super) is_start_forgotten: bool,
    /// `None` while the outage lasts.
    pub(super) new: Option<Leadership<'a>>,
}

/// A term that had a leader.
#[derive(Clone, Copy, Debug)]
pub(super) struct Leadership<'a> {
    pub(super) leader: &'a NodeId,
    pub(super) term: Term,
    /// When it first committed an entry, or was first heard by a member that started later.
    pub(super) since_us: u64,
}

/// Returns the events of all members, in the order of their times.
pub(super) fn merged<'a>(reports: &[&'a Report]) -> Vec<Told<'a>> {
    let of = |by: &'a Report| {
        by.events.iter().map(move |note| Told { at_us: by.origin_us.saturating_add(note.at_us), by, note })
    };
    let mut all: Vec<Told<'a>> = reports.iter().copied().flat_map(of).collect();
    all.sort_by_key(|told| told.at_us);
    all
}

/// Returns the outages, oldest first.
pub(super) fn find<'a>(reports: &[&'a Report], events: &[Told<'a>]) -> Vec<Outage<'a>> {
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

fn leaderships<'a>(events: &[Told<'a>]) -> Vec<Leadership<'a>> {
    let mut all: Vec<Leadership<'a>> = Vec::new();
    for told in events {
        let term = told.note.term;
        let leader = match &told.note.happening {
            Happening::Role { role: Role::Leader, .. } | Happening::Sent { .. } => &told.by.node_id,
            Happening::Following { leader } | Happening::Heard { leader, .. } => leader,
            _ => continue,
        };
        if all.iter().any(|known| known.term == term) {
            continue;
        }
        let mut of_term = events.iter().filter(|other| other.note.term == term);
        let committed = of_term.find(|other| matches!(other.note.happening, Happening::Committed { .. }));
        // A leader that was elected and committed nothing did not end the outage.
        if committed.is_some() || all.is_empty() {
            all.push(Leadership { leader, term, since_us: committed.unwrap_or(told).at_us });
        }
    }
    all.sort_by_key(|leadership| leadership.term);
    all
}

fn between<'a>(old: Option<Leadership<'a>>, new: Option<Leadership<'a>>, events: &[Told<'a>]) -> Outage<'a> {
    let until_us = new.map_or(u64::MAX, |new| new.since_us);
    let from_us = old.and_then(|old| last_confirmed(old, until_us, events));
    let cause = old.map_or("", |old| cause(old, from_us.unwrap_or(until_us), until_us, events));
    let is_start_forgotten =
        from_us.is_none() && (old.is_some() || new.is_some_and(|new| is_later_election(new, events)));
    Outage { old: old.map(|old| old.leader), from_us, cause, is_start_forgotten, new }
}

/// Whether a member remembers the election of this leader, and it was not the first one of a new cluster.
fn is_later_election(new: Leadership<'_>, events: &[Told<'_>]) -> bool {
    let is_vote = |told: &Told<'_>| match told.note.happening {
        Happening::Asked { for_term, .. } => for_term == new.term,
        _ => false,
    };
    let is_new_winner = |told: &Told<'_>| {
        let is_empty = matches!(told.note.happening, Happening::Started { empty: true, .. });
        is_empty && told.by.node_id == *new.leader && told.at_us <= new.since_us
    };
    new.term.0 > 1 && events.iter().any(is_vote) && !events.iter().any(is_new_winner)
}

/// Returns the last time at which a majority heard a leader, or at which it handed over.
fn last_confirmed(old: Leadership<'_>, until_us: u64, events: &[Told<'_>]) -> Option<u64> {
    let mut heard = std::collections::BTreeMap::new();
    let mut handed_over = None;
    let mut voters = 0;
    for told in events.iter().filter(|told| told.note.term == old.term) {
        match &told.note.happening {
            Happening::Heard { .. } => drop(heard.insert(&told.by.node_id, told.at_us)),
            Happening::Sent { answered, .. } => {
                for (peer, at_us) in answered {
                    heard.entry(peer).or_insert(told.by.origin_us.saturating_add(*at_us));
                }
            }
            Happening::HandOver { .. } => handed_over = Some(told.at_us),
            _ => continue,
        }
        voters = told.by.voters.len();
    }
    let mut times: Vec<u64> = heard.into_values().filter(|at_us| *at_us <= until_us).collect();
    times.sort_unstable_by(|one, other| other.cmp(one));
    // The leader is one of its majority.
    let by_majority = times.get((voters / 2).saturating_sub(1)).or(times.last()).copied();
    let is_last = |at_us: &u64| by_majority.is_none_or(|heard_us| heard_us < at_us.saturating_add(NEAR_US));
    handed_over.filter(is_last).or(by_majority)
}

/// Tells what happened to a leader. A killed process has lost its own events, so the others' count too.
fn cause(old: Leadership<'_>, from_us: u64, until_us: u64, events: &[Told<'_>]) -> &'static str {
    let near = from_us.saturating_sub(NEAR_US).max(old.since_us)..=until_us.saturating_add(NEAR_US);
    let is_own = |told: &&Told<'_>| told.by.node_id == *old.leader;
    let own = |is: fn(&Happening) -> bool| {
        let is_then = |told: &&Told<'_>| near.contains(&told.at_us) && told.at_us <= until_us;
        events.iter().filter(is_own).filter(is_then).any(|told| is(&told.note.happening))
    };
    let of_term = || events.iter().filter(|told| told.note.term == old.term);
    let died = |by_us: u64| {
        let is_end = |told: &Told<'_>| match &told.note.happening {
            Happening::Disconnected { peer, process_died } => *process_died && peer == old.leader,
            _ => false,
        };
        events.iter().any(|told| (*near.start()..=by_us).contains(&told.at_us) && is_end(told))
    };
    let handed_over =
        events.iter().any(|told| near.contains(&told.at_us) && is_transfer(told.note, old.term));
    let was_paused = of_term().filter(is_own).any(|told| match told.note.happening {
        Happening::Paused { since_us } => {
            let is_long = told.at_us >= from_us.saturating_add(told.by.timing.timeout_min_us);
            is_long && told.by.origin_us.saturating_add(since_us) < until_us
        }
        _ => false,
    });
    let last_words =
        of_term().filter(is_own).any(|told| matches!(told.note.happening, Happening::Sent { .. }));
    let is_vote_request = |told: &Told<'_>| match told.note.happening {
        Happening::Asked { for_term, .. } => for_term > old.term && told.at_us <= *near.end(),
        _ => false,
    };
    let mut room = events.iter().filter(is_own).filter(|told| told.at_us <= until_us).map(|told| told.note);
    let disk =
        room.rfind(|note| matches!(note.happening, Happening::DiskFull { .. } | Happening::DiskHasRoom));
    if let Some(Happening::DiskFull { reason }) = disk.map(|note| &note.happening) {
        if is_data_gone(reason) { "lost its files" } else { "had a full disk" }
    } else if own(|event| matches!(event, Happening::DiskHangs { .. })) {
        "had a disk that did not answer"
    } else if own(|event| matches!(event, Happening::Failed { .. })) {
        "failed"
    } else if handed_over {
        if died(*near.end()) { "was stopped" } else { "handed over" }
    } else if !last_words && died(until_us) {
        if lost_disk(old.leader, from_us, events) { "died and lost its disk" } else { "died" }
    } else if was_paused {
        "was paused"
    } else if last_words {
        "lost contact with the majority"
    } else if until_us != u64::MAX && !events.iter().any(is_vote_request) {
        "was replaced for an unknown reason"
    } else {
        "fell silent"
    }
}

/// Whether an event shows that the leader of this term transferred leadership. After both leaders have
/// restarted, only the vote requests that the other members received remain.
fn is_transfer(note: &Note, term: Term) -> bool {
    match note.happening {
        Happening::HandOver { .. } => note.term == term,
        Happening::Asked { transfer, for_term, .. } => transfer && for_term.0 == term.0.saturating_add(1),
        _ => false,
    }
}

/// Whether a member had another disk when it first came back after this time.
fn lost_disk(member: &NodeId, after_us: u64, events: &[Told<'_>]) -> bool {
    let mut is_back = false;
    for told in events.iter().filter(|told| told.at_us > after_us) {
        match &told.note.happening {
            Happening::NewDisk { peer } if peer == member => return true,
            Happening::Connected { peer } if peer == member => is_back = true,
            Happening::Disconnected { peer, process_died: true } if peer == member && is_back => break,
            _ => {}
        }
    }
    false
}
