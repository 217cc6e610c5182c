//! Diagnoses why a leader lost its leadership.
//!
//! The dashboard's `causes.js` applies the same rules in the browser. Both are tested against the histories
//! in `raft-server/tests/outage-histories/`, so add a history there for each new rule.

use std::ops::RangeInclusive;

use raft_node::core::event_history::{EventCause, Heartbeat, HistoryEvent, HistoryRecord};
use raft_node::core::notice::Role;
use serde::Serialize;

use super::timeline::{Leadership, MemberEvent};

/// How long before an outage its cause may occur, and how long after its end evidence may still appear.
pub(super) const EVIDENCE_WINDOW_US: u64 = 2_000_000;
/// A heartbeat that was sent this long after the last one that arrived is a different heartbeat.
const HEARTBEAT_LATENCY_US: u64 = 5_000;

/// Why a leadership ended. The serialized names are those of the dashboard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum OutageCause {
    /// A planned leadership transfer.
    Transfer,
    /// A transfer as part of a graceful shutdown.
    Stopped,
    DiskFull,
    DataGone,
    DiskHangs,
    Failed,
    Died,
    /// The process died, and restarted with another data directory.
    LostDisk,
    /// The process died, and restarted on a disk that was rolled back.
    #[serde(rename = "went_back")]
    RolledBack,
    Paused,
    Removed,
    /// No quorum responded, although the heartbeats arrived or the followers were not running.
    Unanswered,
    /// A partition: the leader kept sending heartbeats that did not arrive.
    Cut,
    /// The heartbeats stopped, and no event shows why.
    Silent,
    /// No member remembers that the heartbeats stopped.
    Unknown,
}

impl OutageCause {
    /// Returns the predicate of a sentence about the leader. Scripts match it in the JSON field `cause`.
    pub(super) fn description(self) -> &'static str {
        match self {
            OutageCause::Transfer => "handed over",
            OutageCause::Stopped => "was stopped",
            OutageCause::DiskFull => "could not extend its log",
            OutageCause::DataGone => "lost its files",
            OutageCause::DiskHangs => "had a disk that did not answer",
            OutageCause::Failed => "failed",
            OutageCause::Died => "died",
            OutageCause::LostDisk => "died and lost its disk",
            OutageCause::RolledBack => "died and had its disk rolled back",
            OutageCause::Paused => "was paused",
            OutageCause::Removed => "was removed from the cluster",
            OutageCause::Unanswered | OutageCause::Cut => "lost contact with the majority",
            OutageCause::Silent => "fell silent",
            OutageCause::Unknown => "was replaced for an unknown reason",
        }
    }
}

/// Returns the last moment at which a leader and its followers made a quorum, given the last contact with
/// each follower.
pub(super) fn last_quorum_us(mut contacts_us: Vec<u64>, voters: usize) -> Option<u64> {
    contacts_us.sort_unstable_by(|one, other| other.cmp(one));
    // The leader is part of its own quorum.
    contacts_us.get((voters / 2).saturating_sub(1)).or(contacts_us.last()).copied()
}

/// What the members recorded about the end of a leadership. A killed process has lost its own events, so
/// those of the other members count too.
pub(super) struct OutageEvidence<'a> {
    pub(super) old: Leadership<'a>,
    /// When a quorum last heard the leader, or when it transferred leadership.
    pub(super) from_us: Option<u64>,
    /// When the next leadership began. `None` while the outage lasts.
    pub(super) until_us: Option<u64>,
    pub(super) events: &'a [MemberEvent<'a>],
}

impl<'a> OutageEvidence<'a> {
    /// Returns the most specific cause that the events support.
    pub(super) fn cause(&self) -> OutageCause {
        if let Some(transfer) = self.transfer() {
            let was_stopped =
                self.recorded(|event| *event == HistoryEvent::Stopping) || self.died_by(*self.window().end());
            let planned = if was_stopped { OutageCause::Stopped } else { OutageCause::Transfer };
            return self.disk_fault_at(transfer.at_us).unwrap_or(planned);
        }
        if self.recorded(|event| matches!(event, HistoryEvent::Failed { .. })) {
            OutageCause::Failed
        } else if self.last_heartbeats().is_none() && self.died_by(self.end_us()) {
            self.cause_of_death()
        } else if self.was_paused() {
            OutageCause::Paused
        } else {
            self.cause_of_step_down().unwrap_or_else(|| self.cause_of_silence())
        }
    }

    /// Returns when writes stopped. A leader works after its last heartbeat too, so the time of its fault
    /// is more exact, if that was recorded.
    pub(super) fn outage_start_us(&self, cause: OutageCause) -> Option<u64> {
        use OutageCause::{DataGone, Died, DiskFull, DiskHangs, Failed, LostDisk, Removed, RolledBack};
        let fault = match cause {
            // Heartbeats that arrive commit nothing unless the responses arrive too.
            OutageCause::Unanswered => return self.last_response_us(),
            _ if self.transfer().is_some() => None,
            Died | LostDisk | RolledBack => self.death(),
            Failed => self.leader_events().find(|event| {
                self.window().contains(&event.at_us)
                    && matches!(event.note.event, HistoryEvent::Failed { .. })
            }),
            DiskFull | DataGone | DiskHangs | Removed => self.last_heartbeats(),
            _ => None,
        };
        // A leader that was missed before its fault had stopped working earlier.
        let missed_us = self.first_attempt().map_or(u64::MAX, |attempt| attempt.at_us);
        fault.map(|fault| fault.at_us).filter(|at_us| *at_us <= missed_us).or(self.from_us)
    }

    fn transfer(&self) -> Option<&'a MemberEvent<'a>> {
        let window = self.window();
        self.events.iter().rfind(|event| window.contains(&event.at_us) && self.is_transfer(event.note))
    }

    /// Returns the first attempt to replace the leader.
    fn first_attempt(&self) -> Option<&'a MemberEvent<'a>> {
        self.events.iter().find(|event| {
            event.at_us >= self.start_us()
                && matches!(
                    event.note.event,
                    HistoryEvent::Role { role: Role::PreCandidate | Role::Candidate, .. }
                )
        })
    }

    /// Returns when a quorum last responded to the leader, if the leader has recorded that.
    fn last_response_us(&self) -> Option<u64> {
        let sent = self.last_heartbeats()?;
        let HistoryEvent::Sent { answered, .. } = &sent.note.event else { return None };
        let responses = answered.values().map(|at_us| sent.by.origin_us.saturating_add(*at_us));
        Some(last_quorum_us(responses.collect(), sent.by.voters.len()).unwrap_or(self.old.since_us))
    }

    fn end_us(&self) -> u64 {
        self.until_us.unwrap_or(u64::MAX)
    }

    fn start_us(&self) -> u64 {
        self.from_us.unwrap_or(self.end_us())
    }

    fn window(&self) -> RangeInclusive<u64> {
        let start_us = self.start_us().saturating_sub(EVIDENCE_WINDOW_US).max(self.old.since_us);
        start_us..=self.end_us().saturating_add(EVIDENCE_WINDOW_US)
    }

    fn leader_events(&self) -> impl DoubleEndedIterator<Item = &'a MemberEvent<'a>> {
        self.events.iter().filter(|event| event.by.node_id == *self.old.leader)
    }

    /// Whether the leader recorded such an event shortly before or during the outage.
    fn recorded(&self, is_match: impl Fn(&HistoryEvent) -> bool) -> bool {
        let period = *self.window().start()..=self.end_us();
        self.leader_events().any(|event| period.contains(&event.at_us) && is_match(&event.note.event))
    }

    /// Returns the event that a leader records when it stops leading.
    fn last_heartbeats(&self) -> Option<&'a MemberEvent<'a>> {
        self.leader_events().find(|event| {
            event.note.term == self.old.term && matches!(event.note.event, HistoryEvent::Sent { .. })
        })
    }

    /// After both leaders have restarted, only the vote requests that other members received show a transfer.
    fn is_transfer(&self, note: &HistoryRecord) -> bool {
        let next_term = self.old.term.0.saturating_add(1);
        match note.event {
            HistoryEvent::HandOver { .. } => note.term == self.old.term,
            HistoryEvent::Asked { transfer, for_term, .. } => transfer && for_term.0 == next_term,
            _ => false,
        }
    }

    fn died_by(&self, by_us: u64) -> bool {
        self.death().is_some_and(|death| death.at_us <= by_us)
    }

    /// Returns the first event that shows that the leader's process has ended.
    fn death(&self) -> Option<&'a MemberEvent<'a>> {
        let from_us = *self.window().start();
        self.events.iter().find(|event| match &event.note.event {
            HistoryEvent::Disconnected { peer, process_died: true } => {
                peer == self.old.leader && event.at_us >= from_us
            }
            _ => false,
        })
    }

    /// Returns the fault that the leader's disk had at this time. A full disk may hang too, so it comes
    /// first.
    fn disk_fault_at(&self, at_us: u64) -> Option<OutageCause> {
        let mut full = None;
        let mut hung = None;
        for MemberEvent { note, .. } in self.leader_events().take_while(|event| event.at_us <= at_us) {
            match note.event {
                HistoryEvent::DiskFull { .. } if note.cause() == Some(EventCause::DataGone) => {
                    full = Some(OutageCause::DataGone);
                }
                HistoryEvent::DiskFull { .. } => full = Some(OutageCause::DiskFull),
                HistoryEvent::DiskHasSpace => full = None,
                HistoryEvent::DiskHangs { .. } => hung = Some(OutageCause::DiskHangs),
                HistoryEvent::DiskAnswers { .. } => hung = None,
                _ => {}
            }
        }
        full.or(hung)
    }

    /// The leader's next run shows what happened to its disk.
    fn cause_of_death(&self) -> OutageCause {
        let leader = self.old.leader;
        let mut cause = OutageCause::Died;
        let mut has_restarted = false;
        for event in self.events.iter().filter(|event| event.at_us > self.start_us()) {
            let is_own = event.by.node_id == *leader;
            match &event.note.event {
                // A rolled-back node takes a new incarnation, which its peers report as a new disk.
                HistoryEvent::RolledBack { .. } if is_own => return OutageCause::RolledBack,
                HistoryEvent::Wiped { .. } if is_own => cause = OutageCause::LostDisk,
                HistoryEvent::NewDisk { peer } if peer == leader => cause = OutageCause::LostDisk,
                HistoryEvent::Connected { peer } if peer == leader => has_restarted = true,
                HistoryEvent::Disconnected { peer, process_died: true }
                    if peer == leader && has_restarted =>
                {
                    break;
                }
                _ => {}
            }
        }
        cause
    }

    fn was_paused(&self) -> bool {
        let mut of_term = self.leader_events().filter(|event| event.note.term == self.old.term);
        of_term.any(|event| self.is_long_pause(event))
    }

    /// Whether this is a pause that began before the outage ended, and lasted an election timeout into it.
    fn is_long_pause(&self, event: &MemberEvent<'_>) -> bool {
        let HistoryEvent::Paused { since_us } = event.note.event else { return false };
        event.at_us >= self.start_us().saturating_add(event.by.timing.timeout_min_us)
            && event.by.origin_us.saturating_add(since_us) < self.end_us()
    }

    /// Returns the cause if the leader stepped down for a reason that explains the outage.
    fn cause_of_step_down(&self) -> Option<OutageCause> {
        let ended_us = self.last_heartbeats()?.at_us;
        let step_down = self.leader_events().find(|event| {
            event.at_us >= ended_us
                && matches!(event.note.event, HistoryEvent::Role { role: Role::Follower | Role::Learner, .. })
        })?;
        match step_down.note.cause()? {
            EventCause::DiskHangs => self.disk_fault_at(step_down.at_us).or(Some(OutageCause::DiskHangs)),
            EventCause::Removed => Some(OutageCause::Removed),
            EventCause::QuorumLost => {
                let responded_us = self.last_response_us()?;
                // In a partition, heartbeats and responses stop at the same time.
                let tolerance_us = step_down.at_us.saturating_sub(responded_us) / 2;
                let is_one_way =
                    self.from_us.is_none_or(|heard_us| heard_us.abs_diff(responded_us) > tolerance_us);
                let is_unanswered = is_one_way || !self.was_missed() || self.was_follower_paused();
                is_unanswered.then_some(OutageCause::Unanswered)
            }
            _ => None,
        }
    }

    /// Whether a follower has recorded the last heartbeat that it received.
    fn was_missed(&self) -> bool {
        self.events.iter().any(|event| {
            event.note.term == self.old.term && matches!(event.note.event, HistoryEvent::Heard { .. })
        })
    }

    /// Whether the first member that tried to replace the leader was itself paused for most of the time in
    /// which it received no heartbeats.
    fn was_follower_paused(&self) -> bool {
        let start_us = self.start_us();
        let Some(first) = self.first_attempt() else { return false };
        let mut of_follower = self.events.iter().filter(|event| event.by.node_id == first.by.node_id);
        of_follower.any(|event| {
            let HistoryEvent::Paused { since_us } = event.note.event else { return false };
            let since_us = event.by.origin_us.saturating_add(since_us).max(start_us);
            event.at_us.min(first.at_us).saturating_sub(since_us) > (first.at_us - start_us) / 2
        })
    }

    fn cause_of_silence(&self) -> OutageCause {
        if self.kept_sending() && !self.was_follower_paused() {
            return OutageCause::Cut;
        }
        let window_end_us = *self.window().end();
        let has_election = self.events.iter().any(|event| match event.note.event {
            HistoryEvent::Asked { for_term, .. } => for_term > self.old.term && event.at_us <= window_end_us,
            _ => false,
        });
        let is_remembered = has_election && self.was_missed();
        if is_remembered || self.until_us.is_none() { OutageCause::Silent } else { OutageCause::Unknown }
    }

    /// Whether the leader sent several heartbeats after the last one that reached a quorum.
    fn kept_sending(&self) -> bool {
        let Some(sent) = self.last_heartbeats() else { return false };
        let HistoryEvent::Sent { beats, .. } = &sent.note.event else { return false };
        let lost_from_us = self.start_us().saturating_add(HEARTBEAT_LATENCY_US);
        let is_lost = |beat: &&Heartbeat| sent.by.origin_us.saturating_add(beat.at_us) > lost_from_us;
        beats.iter().filter(is_lost).count() > 1
    }
}
