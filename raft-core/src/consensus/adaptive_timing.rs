//! Lengthens the election timeouts on slow links and busy hosts (paper §5.6).
//!
//! An election takes two round trips, and a heartbeat is late whenever its sender or receiver stalls.
//! Timeouts that are short next to either replace a healthy leader. Safety never depends on the timeouts, so
//! each server adapts its own, without agreement.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Configuration, Consensus, DiskReport, Member, RoleState, Timing};
use crate::types::{NodeId, Term, Time};

/// A link's round-trip time is the shortest of this many measurements, so that one pause does not count.
const ROUND_TRIP_SAMPLES: usize = 5;

/// The minimum election timeout is at least this many round trips to the most distant voter.
const ROUND_TRIPS_PER_TIMEOUT: u32 = 3;
/// Longer round trips are a fault, for which a longer timeout would only delay the failover.
const MAX_ROUND_TRIP: Duration = Duration::from_secs(1);

/// Heartbeats that are less late than this are not recorded.
const MIN_STALL: Duration = Duration::from_millis(30);
/// Only the longest stall in each such interval is recorded, because one stall delays many messages.
const STALL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a stall counts.
const STALL_WINDOW: Duration = Duration::from_secs(60);
/// This many of the longest stalls are ignored: a single pause or partition does not indicate a busy host.
const IGNORED_STALLS: usize = 2;
/// The minimum election timeout is at least this many times the longest remaining stall, up to the limit.
const STALLS_PER_TIMEOUT: u32 = 5;
const MAX_TIMEOUT_FOR_STALLS: Duration = Duration::from_secs(1);

/// A finding about the network or the disk, for [`Replica::observe`](crate::replica::Replica::observe).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Observation {
    /// A peer has responded to a ping.
    RoundTrip {
        /// The peer.
        peer: NodeId,
        /// The time from the ping to the response.
        time: Duration,
    },
    /// A part of a large message has arrived. Heartbeats and their responses queue behind such a message, so
    /// report this about twice per heartbeat interval until the message is complete.
    Receiving {
        /// The sender.
        peer: NodeId,
    },
    /// The file of a snapshot seems corrupt or missing. The replica verifies it, and replaces it if so.
    CorruptSnapshot {
        /// The log index of the snapshot.
        index: crate::types::LogIndex,
    },
    /// The log cannot grow until `Event::DiskHasRoom`. Supersedes `Event::DiskFull`, which has no typed
    /// cause.
    DiskFault {
        /// The cause.
        fault: crate::disk::DiskFault,
        /// A message for the operator.
        reason: String,
    },
    /// A peer has responded to a handshake. `Event::Connected` follows.
    #[doc(hidden)]
    Handshake { peer: NodeId, address: String, report: Box<DiskReport> },
    /// An attempt to connect has failed. It is enough to report the first failure at each address.
    #[doc(hidden)]
    DialFailed { peer: NodeId, address: String },
    /// No other server is about to connect. One that has never had peers then skips its election timeout.
    #[doc(hidden)]
    NoPeersExpected,
}

/// Recent round trips and stalls.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Latency {
    /// The configured timing, if the timeouts may exceed it.
    floor: Option<Timing>,
    /// The latest measurements of each connected peer, oldest first.
    round_trips: BTreeMap<NodeId, VecDeque<Duration>>,
    /// The start of each recent interval with a stall, and its longest stall, oldest first.
    stalls: VecDeque<(Time, Duration)>,
    /// The last contact with a leader. Unlike `leader_heard`, it outlasts an election timeout.
    leader_contact: Option<(Term, Time)>,
}

impl Latency {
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

    /// The round-trip time to the most distant voter. After a failure, the quorum may need that voter. A
    /// learner that is to be promoted counts too, because it has to catch up within an election timeout.
    pub(super) fn voter_round_trip(&self, members: &Configuration) -> Duration {
        let is_to_vote = |peer| members.member(peer).is_some_and(Member::is_to_vote);
        let voters = self.round_trips.keys().filter(|peer| members.votes(peer) || is_to_vote(peer));
        voters.filter_map(|peer| self.round_trip(peer)).max().unwrap_or_default().min(MAX_ROUND_TRIP)
    }

    /// Derives the election timeouts from the measurements, unless they are fixed.
    #[cold]
    pub(super) fn adapt(&self, timing: &mut Timing, members: &Configuration) {
        let Some(floor) = self.floor else { return };
        let for_stalls = self.recurring_stall().saturating_mul(STALLS_PER_TIMEOUT);
        let min = (self.voter_round_trip(members) * ROUND_TRIPS_PER_TIMEOUT)
            .max(for_stalls.min(MAX_TIMEOUT_FOR_STALLS))
            .max(floor.election_timeout_min);
        // The random range grows too, so that split votes stay rare.
        let growth = min - floor.election_timeout_min;
        timing.election_timeout_min = min;
        timing.election_timeout_max = floor.election_timeout_max + growth * 2;
    }
}

impl Consensus {
    /// The measured round-trip time to a connected peer.
    #[must_use]
    pub fn round_trip(&self, peer: &NodeId) -> Option<Duration> {
        self.latency.round_trip(peer)
    }

    /// Whether the election timeouts adapt to the measured round trips and stalls.
    #[must_use]
    pub fn has_adaptive_timing(&self) -> bool {
        self.latency.floor.is_some()
    }

    pub(crate) fn enable_adaptive_timing(&mut self) {
        self.latency.floor.get_or_insert(self.timing);
    }

    pub(crate) fn observe(&mut self, observation: Observation) {
        match observation {
            Observation::RoundTrip { peer, time } if self.connected.contains(&peer) => {
                self.latency.add_round_trip(peer, time);
                self.adapt_timing();
            }
            Observation::RoundTrip { .. }
            | Observation::CorruptSnapshot { .. }
            | Observation::DiskFault { .. } => {}
            Observation::Receiving { peer } => self.count_as_contact(&peer),
            Observation::Handshake { peer, address, report } => {
                self.handle_disk_report(&peer, address, &report)
            }
            Observation::DialFailed { peer, address } => self.handshakes.failed(peer, address),
            Observation::NoPeersExpected => self.skip_election_timeout_if_alone(),
        }
    }

    /// Postpones the election or the quorum check. That confirms no read and acknowledges no entry, so it
    /// does not matter what the incomplete message turns out to be.
    fn count_as_contact(&mut self, peer: &NodeId) {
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
        if let Some((term, previous)) = self.latency.leader_contact.replace((self.term(), self.now))
            && term == self.term()
            && self.latency.record_gap(previous, self.now)
        {
            self.adapt_timing();
        }
        self.leader_heard = Some(self.now);
        self.reset_election_deadline();
    }

    pub(super) fn forget_round_trips(&mut self, peer: &NodeId) {
        self.latency.round_trips.remove(peer);
        self.adapt_timing();
    }

    fn adapt_timing(&mut self) {
        self.latency.adapt(&mut self.timing, self.configurations.current());
    }
}
