//! Lengthens the election timeouts on slow links, slow disks and busy hosts (paper §5.6).
//!
//! An election takes two round trips and two syncs, the candidate's and a voter's. A heartbeat is late
//! whenever its sender or receiver stalls. Timeouts that are short next to any of these replace a healthy
//! leader, or never elect one. Safety never depends on the timeouts, so each server adapts its own, without
//! agreement.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Configuration, Consensus, Member, RoleState, Timing};
use crate::extension::Extension;
use crate::types::{Level, NodeId, Term, Time};

/// A link's round-trip time is the shortest of this many measurements, so that one pause does not count.
const ROUND_TRIP_SAMPLES: usize = 5;

/// A disk's sync time is the shortest of this many syncs, for the same reason.
const SYNC_SAMPLES: usize = 3;
/// Sync times are rounded down to a multiple of this, so that fast disks cause no reports.
const SYNC_STEP_MILLIS: u32 = 25;

/// The minimum election timeout is at least this many times the longest round trip or sync of an election.
const DELAYS_PER_TIMEOUT: u32 = 3;
/// Longer round trips and syncs are a fault, for which a longer timeout would only delay the failover.
const MAX_DELAY: Duration = Duration::from_secs(1);

/// Heartbeats that are less late than this are not recorded.
const MIN_STALL: Duration = Duration::from_millis(30);
/// Only the longest stall in each such interval is recorded, because one stall delays many messages.
const STALL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a stall counts.
const STALL_WINDOW: Duration = Duration::from_mins(1);
/// This many of the longest stalls are ignored: a single pause or partition does not indicate a busy host.
const IGNORED_STALLS: usize = 2;
/// The minimum election timeout is at least this many times the longest remaining stall, up to the limit.
const STALLS_PER_TIMEOUT: u32 = 5;
const MAX_TIMEOUT_FOR_STALLS: Duration = Duration::from_secs(1);

/// Recent round trips, syncs and stalls.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Latency {
    /// The configured timing, if the timeouts may exceed it.
    floor: Option<Timing>,
    /// The latest measurements of each connected peer, oldest first.
    round_trips: BTreeMap<NodeId, VecDeque<Duration>>,
    /// The durations of this server's latest syncs, oldest first.
    syncs: [Duration; SYNC_SAMPLES],
    /// The sync times in milliseconds of this server and its connected peers, if they have ever been slow.
    sync_millis: BTreeMap<NodeId, u32>,
    /// The start of each recent interval with a stall, and its longest stall, oldest first.
    stalls: VecDeque<(Time, Duration)>,
    /// The last contact with a leader. Unlike `leader_heard`, it outlasts an election timeout.
    leader_contact: Option<(Term, Time)>,
}

impl Latency {
    /// The timing from which `current` was adapted.
    pub(super) fn configured(&self, current: Timing) -> Timing {
        self.floor.unwrap_or(current)
    }

    fn round_trip(&self, peer: &NodeId) -> Option<Duration> {
        self.round_trips.get(peer)?.iter().min().copied()
    }

    fn add_round_trip(&mut self, peer: NodeId, time: Duration) {
        let samples = self.round_trips.entry(peer).or_default();
        if samples.len() == ROUND_TRIP_SAMPLES {
            samples.pop_front();
        }
        samples.push_back(time);
    }

    fn add_stall(&mut self, now: Time, stall: Duration) {
        match self.stalls.back_mut() {
            Some((since, longest)) if now.since(*since) < STALL_INTERVAL => *longest = stall.max(*longest),
            _ => self.stalls.push_back((now, stall)),
        }
    }

    /// Records the gap between two contacts of a leader and a follower. Returns whether the stalls changed.
    #[inline]
    pub(super) fn record_gap(&mut self, previous: Time, now: Time) -> bool {
        let Some(floor) = &self.floor else { return false };
        let late = now.since(previous + floor.heartbeat_interval);
        if late >= MIN_STALL {
            self.add_stall(now, late);
        }
        let expired = self.stalls.pop_front_if(|(since, _)| now.since(*since) >= STALL_WINDOW);
        late >= MIN_STALL || expired.is_some()
    }

    fn recurring_stall(&self) -> Duration {
        let mut stalls: Vec<Duration> = self.stalls.iter().map(|(_, stall)| *stall).collect();
        stalls.sort_unstable();
        stalls.into_iter().rev().nth(IGNORED_STALLS).unwrap_or_default()
    }

    /// The round-trip time to the most distant voter.
    pub(super) fn voter_round_trip(&self, members: &Configuration) -> Duration {
        longest_of_voters(members, self.round_trips.keys().filter_map(|id| Some((id, self.round_trip(id)?))))
    }

    /// The sync time of the voter with the slowest disk.
    fn voter_sync_time(&self, members: &Configuration) -> Duration {
        let times = self.sync_millis.iter().map(|(id, millis)| (id, Duration::from_millis((*millis).into())));
        longest_of_voters(members, times)
    }

    /// The sync time that an election may have to wait for. The slowest voters do not count while the faster
    /// ones that respond have a quorum even without the leader. This server's own time always counts, so that
    /// it campaigns last if it is slow. So does that of a learner that is to be promoted.
    fn election_sync_time(&self, members: &Configuration, own: &NodeId) -> Duration {
        let time = |id: &NodeId| Duration::from_millis(self.sync_millis.get(id).copied().unwrap_or(0).into());
        let responding = members.voters().filter(|id| *id == own || self.round_trips.contains_key(*id));
        let mut times: Vec<Duration> = responding.map(time).collect();
        times.sort_unstable();
        let quorum = members.voter_count() / 2 + 1;
        let Some(needed) = times.get(quorum).filter(|_| !members.is_joint()) else {
            return self.voter_sync_time(members);
        };
        let always = self.sync_millis.keys().filter(|id| *id == own || !members.votes(id));
        longest_of_voters(members, always.map(|id| (id, time(id)))).max(*needed).min(MAX_DELAY)
    }

    /// Derives the election timeouts from the measurements, unless they are fixed.
    #[cold]
    pub(super) fn adapt(&self, timing: &mut Timing, members: &Configuration, own: &NodeId) {
        let Some(floor) = self.floor else { return };
        let for_stalls = self.recurring_stall().saturating_mul(STALLS_PER_TIMEOUT);
        let delay = self.voter_round_trip(members).max(self.election_sync_time(members, own));
        let min = (delay * DELAYS_PER_TIMEOUT)
            .max(for_stalls.min(MAX_TIMEOUT_FOR_STALLS))
            .max(floor.election_timeout_min);
        // The random range grows too, so that split votes stay rare.
        let growth = min - floor.election_timeout_min;
        timing.election_timeout_min = min;
        timing.election_timeout_max = floor.election_timeout_max + growth * 2;
    }
}

/// The longest of the voters' delays: after a failure, the quorum may need any voter. A learner that is to be
/// promoted counts too, because it has to catch up within an election timeout.
fn longest_of_voters<'a>(
    members: &Configuration,
    delays: impl Iterator<Item = (&'a NodeId, Duration)>,
) -> Duration {
    let counts = |id| members.votes(id) || members.member(id).is_some_and(Member::is_to_vote);
    delays.filter(|(id, _)| counts(*id)).map(|(_, delay)| delay).max().unwrap_or_default().min(MAX_DELAY)
}

impl Consensus {
    /// The measured round-trip time to a connected peer.
    #[must_use]
    pub fn round_trip(&self, peer: &NodeId) -> Option<Duration> {
        self.latency.round_trip(peer)
    }

    /// Whether the election timeouts adapt to the measured round trips, syncs and stalls.
    #[must_use]
    pub fn has_adaptive_timing(&self) -> bool {
        self.latency.floor.is_some()
    }

    pub(crate) fn enable_adaptive_timing(&mut self) {
        self.latency.floor.get_or_insert(self.timing);
    }

    pub(crate) fn note_round_trip(&mut self, peer: NodeId, time: Duration) {
        if self.connected.contains(&peer) {
            self.latency.add_round_trip(peer, time);
            self.adapt_timing();
        }
    }

    /// Postpones the election or the quorum check. That confirms no read and acknowledges no entry, so it
    /// does not matter what the incomplete message turns out to be.
    pub(crate) fn count_as_contact(&mut self, peer: &NodeId) {
        match &mut self.role {
            RoleState::Follower(following) if following.leader.as_ref() == Some(peer) => {
                // The leader needs a response too, or its quorum check fails.
                following.reply_due = true;
                self.restart_election_timer();
            }
            RoleState::Leader(leadership) => {
                if let Some(progress) = leadership.progress.get_mut(peer) {
                    progress.last_contact = self.now;
                }
            }
            _ => {}
        }
    }

    /// Records a contact with the leader of the current term.
    #[inline]
    pub(super) fn restart_election_timer(&mut self) {
        let last_contact = self.latency.leader_contact.replace((self.term(), self.now));
        if let Some((term, previous)) = last_contact
            && term == self.term()
        {
            let have_stalls_changed = self.latency.record_gap(previous, self.now);
            if have_stalls_changed {
                self.adapt_timing();
            }
        }
        self.leader_heard = Some(self.now);
        self.reset_election_deadline();
    }

    /// Records how long a synced batch took. A slow disk is reported after each sync, because a peer forgets
    /// the report when its connection ends.
    pub(crate) fn record_sync(&mut self, time: Duration) {
        let Latency { syncs, sync_millis, .. } = &mut self.latency;
        syncs.rotate_left(1);
        syncs[SYNC_SAMPLES - 1] = time;
        let shortest = syncs.iter().copied().fold(MAX_DELAY, Duration::min).as_millis() as u32;
        let millis = shortest - shortest % SYNC_STEP_MILLIS;
        if millis > 0 || sync_millis.get(&self.id).is_some_and(|before| *before > 0) {
            sync_millis.insert(self.id.clone(), millis);
            self.adapt_timing();
            self.others().iter().for_each(|peer| self.report_sync_time_to(peer));
        }
    }

    /// Sends a peer this server's sync time, if that has ever been slow. A peer with a fast disk would
    /// otherwise time out before this server has stored its vote or its entries.
    pub(super) fn report_sync_time_to(&mut self, peer: &NodeId) {
        if let Some(&millis) = self.latency.sync_millis.get(&self.id)
            && self.levels.may_send(peer, Level::SYNC_TIMES)
        {
            self.send_extension(peer, Extension::SyncTime(millis));
        }
    }

    pub(crate) fn handle_sync_time(&mut self, peer: &NodeId, millis: u32) {
        if self.connected.contains(peer) {
            self.latency.sync_millis.insert(peer.clone(), millis);
            self.adapt_timing();
        }
    }

    /// After how long an uncommitted entry indicates an outage, also with fixed timeouts. An entry waits for
    /// the sync in progress, and then for its own.
    pub(crate) fn commit_timeout(&self) -> Duration {
        self.timing.election_timeout_max + self.latency.voter_sync_time(self.configuration()) * 2
    }

    pub(super) fn forget_latency_of(&mut self, peer: &NodeId) {
        self.latency.round_trips.remove(peer);
        self.latency.sync_millis.remove(peer);
        self.adapt_timing();
    }

    fn adapt_timing(&mut self) {
        self.latency.adapt(&mut self.timing, self.configurations.current(), &self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::super::admission::tests::{named, start};
    use super::super::{MemberRole, Promotion, Start};
    use super::*;
    use crate::message::Message;

    /// `n2`, connected to the voters `n1` and, at a lower level, `n3`, and to the learner `n4`.
    fn connected() -> Consensus {
        let learner = Member { role: MemberRole::Learner, ..Member::default() };
        let members = Configuration::new(["n1", "n2", "n3"].map(named)).with(&named("n4"), learner);
        let mut server = Consensus::new(Start { supported: Level::LATEST, ..start(members) });
        for (peer, level) in [("n1", Level::LATEST), ("n3", Level::LEASE_CLOCK), ("n4", Level::FIRST)] {
            server.peer_connected(&named(peer));
            server.peer_understands(&named(peer), level);
        }
        server
    }

    /// Takes the queued reports, all of which must be for `n1`.
    fn reports(server: &mut Consensus) -> Vec<u32> {
        let report = |(to, message): (NodeId, Message)| {
            let Message::Disks { disks, .. } = message else { return None };
            let Extension::SyncTime(millis) = *disks.extension? else { return None };
            assert_eq!(to, named("n1"));
            Some(millis)
        };
        core::iter::from_fn(|| server.next_message()).filter_map(report).collect()
    }

    #[test]
    fn three_slow_syncs_in_a_row_lengthen_the_timeouts_and_are_reported() {
        for (syncs, min_timeout, reported) in [
            (&[24, 24, 24][..], 150, &[][..]),
            (&[5000, 5000], 150, &[]),
            (&[900, 424, 900], 1200, &[400]),
            (&[400, 400, 400, 400], 1200, &[400, 400]),
            (&[5000, 5000, 5000], 3000, &[1000]),
            (&[400, 400, 400, 1, 1], 150, &[400, 0]),
        ] {
            let mut server = connected();
            server.enable_adaptive_timing();
            syncs.iter().for_each(|millis| server.record_sync(Duration::from_millis(*millis)));
            assert_eq!(server.timing.election_timeout_min.as_millis(), min_timeout, "{syncs:?}");
            assert_eq!(reports(&mut server), reported, "{syncs:?}");
            server.peer_understands(&named("n1"), Level::LATEST);
            assert_eq!(reports(&mut server).last(), reported.last(), "{syncs:?}, on a new connection");
        }
    }

    #[test]
    fn a_queued_report_is_dropped_if_its_peer_restarts_with_the_previous_release() {
        let mut server = connected();
        (0..SYNC_SAMPLES).for_each(|_| server.record_sync(Duration::from_millis(400)));
        let (peer, report) = core::iter::from_fn(|| server.next_message()).last().unwrap();
        assert!(server.levels.can_read(&peer, &report));
        server.peer_understands(&peer, Level::LEASE_CLOCK);
        assert!(!server.levels.can_read(&peer, &report));
    }

    #[test]
    fn a_reported_sync_time_counts_while_its_voter_is_connected() {
        let mut server = connected();
        server.enable_adaptive_timing();
        server.handle_sync_time(&named("n4"), 900);
        server.handle_sync_time(&named("n1"), 400);
        assert_eq!(server.timing.election_timeout_min, Duration::from_millis(1200));
        server.peer_disconnected(&named("n1"), false);
        server.handle_sync_time(&named("n1"), 400);
        assert_eq!(server.timing, Timing::default());
    }

    #[test]
    fn the_delay_of_a_learner_counts_if_it_is_to_be_promoted() {
        let learner = Member { role: MemberRole::Learner, promotion: Promotion::Voter, ..Member::default() };
        let members = Configuration::new([named("n2")]).with(&named("n4"), learner);
        assert_eq!(longest_of_voters(&members, [(&named("n4"), MAX_DELAY)].into_iter()), MAX_DELAY);
    }

    #[test]
    fn a_slow_commit_is_no_outage_with_fixed_timeouts() {
        let mut server = connected();
        (0..SYNC_SAMPLES).for_each(|_| server.record_sync(Duration::from_millis(400)));
        assert_eq!(server.timing, Timing::default());
        assert_eq!(server.commit_timeout(), Duration::from_millis(1100));
    }
}
