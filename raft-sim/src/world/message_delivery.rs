//! Delivers messages between servers, and breaks the connections that carry them.

use std::time::Duration;

use bytes::Bytes;
use raft_core::describe;
use raft_core::message::Message;
use raft_core::replica::Event;
use raft_core::types::{Level, NodeId};

use super::World;
use super::events::SimEvent;
use super::network::Packet;
use crate::disk::CrashKind;
use crate::fault::Fault;

/// A connection ends after this time without a response from the other side.
pub(super) const CONNECTION_TIMEOUT: Duration = Duration::from_secs(2);

impl World {
    pub(super) fn way(&mut self) -> Duration {
        let (low, high) = self.plan.latency;
        Duration::from_micros(self.traffic_rng.between(low, high))
    }

    /// Sends a message in its encoded form, as real nodes do.
    pub(super) fn transmit(&mut self, from: usize, to: &NodeId, message: &Message) {
        let to = self.host_of(from, to);
        let bytes = Bytes::from(postcard::to_vec(message).expect("a message that can be written"));
        self.trace.note_bytes(&bytes);
        self.counts.messages += 1;
        self.capture(|timeline| timeline.sends(from, to, message));
        let is_open = self.network.link(from, to).is_open;
        let is_dead = self.network.link(from, to).is_dead;
        if !is_open || self.skips_pre_vote(from, to, message) {
            return;
        }
        let is_cut = self.network.link(from, to).cuts > 0;
        if is_cut || is_dead || self.faults.strikes(Fault::Drop) {
            self.trace
                .log(self.now, || format!("n{} -x n{} {}", from + 1, to + 1, describe::message(message)));
            return;
        }
        let (_, level) = self.network.link(from, to).leads_to;
        let release_known = self.nodes[from].reported_levels.get(&to) == Some(&level);
        let packet = Packet { incarnation: self.nodes[from].incarnation, message: bytes, release_known };
        let may_repeat = !is_at_most_once(message);
        if may_repeat && self.faults.strikes(Fault::Duplicate) {
            let rng = self.faults.dice(Fault::Duplicate);
            let max = [5000, 500_000, 5_000_000][rng.index(3)];
            let arrival = self.now + Duration::from_micros(rng.between(1, max));
            let stream = self.network.link(from, to).stream;
            let packet = packet.clone();
            self.queue.put(arrival, SimEvent::Arrival { from, to, stream, is_late: true, packet });
        }
        self.schedule_arrival(from, to, packet);
    }

    fn schedule_arrival(&mut self, from: usize, to: usize, packet: Packet) {
        let mut arrival = self.now + self.way() + self.network.delay_between(from, to);
        if self.faults.strikes(Fault::Delay) {
            let rng = self.faults.dice(Fault::Delay);
            let max = if rng.one_in(8) { 5_000_000 } else { 600_000 };
            arrival = arrival + Duration::from_micros(rng.between(5000, max));
        }
        arrival = self.limit_bandwidth(from, to, packet.message.len(), arrival);
        let overtaken = self.faults.strikes(Fault::Overtake);
        let link = self.network.link(from, to);
        if overtaken {
            arrival = arrival + Duration::from_micros(self.faults.dice(Fault::Overtake).between(100, 40_000));
        } else if self.plan.in_order {
            arrival = arrival.max(link.last_arrival);
            link.last_arrival = arrival;
        }
        let stream = link.stream;
        let is_late = self.faults.strikes(Fault::Late);
        self.capture(|timeline| timeline.under_way(arrival));
        self.queue.put(arrival, SimEvent::Arrival { from, to, stream, is_late, packet });
    }

    /// Delivers a message if its connection still exists. With `is_late`, a message also arrives without the
    /// connection, unless it must not arrive twice.
    pub(super) fn arrive(&mut self, from: usize, to: usize, stream: u64, is_late: bool, packet: &Packet) {
        let link = self.network.link(from, to);
        let is_current = link.stream == stream && !link.is_dead && link.cuts == 0;
        if !self.nodes[to].is_up() || !(is_current || is_late) {
            return self.capture(|timeline| timeline.record_drop(from, to));
        }
        let mut message = packet.read();
        if !is_current && is_at_most_once(&message) {
            return;
        }
        if self.nodes[to].release == Level::FIRST && !self.checks.first_release_can_read(&message) {
            let what = describe::message(&message);
            let is_its_process = self.network.link(from, to).leads_to.0 == self.nodes[to].generation;
            let is_addressed = is_current && is_its_process && packet.release_known;
            assert!(!is_addressed, "First Release: {} cannot read what {} sends: {what}", to + 1, from + 1);
            // The first release closes a connection when it receives a message that it cannot read.
            if is_current {
                self.break_stream(from, to, Duration::ZERO, true);
            }
            return;
        }
        if matches!(message, Message::Forward { .. }) {
            self.leases_since = self.now;
        }
        self.corrupt_on_arrival(to, &mut message);
        self.trace.log(self.now, || format!("n{} -> n{} {}", from + 1, to + 1, describe::message(&message)));
        let from = self.nodes[from].id.clone();
        let incarnation = packet.incarnation;
        self.enqueue_event(to, Event::Received { from, incarnation, message });
    }

    /// Closes all connections of a process whose incarnation has changed. It then opens new ones.
    pub(super) fn redial(&mut self, from: usize) {
        for to in (0..self.nodes.len()).filter(|to| *to != from) {
            self.break_stream(from, to, Duration::ZERO, false);
        }
    }

    /// Ends a connection. The sender learns of it after the time `after`.
    pub(super) fn break_stream(&mut self, from: usize, to: usize, after: Duration, process_died: bool) {
        let link = self.network.link(from, to);
        if !link.is_open {
            return;
        }
        link.is_dead = true;
        let stream = link.stream;
        self.queue.put(self.now + after, SimEvent::Ended { from, to, stream, process_died });
    }

    /// Ends all connections of a process that is gone. If only the process died, its kernel closes the
    /// connections, and reachable servers learn of it soon. A host without power sends nothing.
    pub(super) fn end_streams(&mut self, at: usize, death: CrashKind) {
        for peer in (0..self.nodes.len()).filter(|peer| *peer != at) {
            let silent = death == CrashKind::Power || !self.network.is_whole(at, peer);
            let after = if silent { CONNECTION_TIMEOUT } else { self.way() };
            self.break_stream(peer, at, after, !silent);
            let link = self.network.link(at, peer);
            link.is_open = false;
            // Messages of a dead process still arrive. Messages of a host without power may be lost.
            link.is_dead = death == CrashKind::Power;
        }
    }

    /// Heals a partition, or starts it again.
    pub(super) fn toggle_partition(&mut self, number: u64) {
        let Some(cut) = self.network.switch(number) else { return };
        let state = if cut.is_on { "cut" } else { "mended" };
        self.log_story(|| format!("the network is {state}: cut {number} {}", cut.period));
        if cut.is_on || cut.returns > 0 {
            self.queue.put(self.now + Duration::from_millis(cut.period), SimEvent::Cut { number });
        }
    }
}

/// Whether a message must not arrive twice. Forwarded writes and operators' requests rely on the connection
/// to deliver them only once.
fn is_at_most_once(message: &Message) -> bool {
    matches!(message, Message::Forward { .. } | Message::Administer { .. })
}
