//! Faults in the commands of objects that the clients' load rarely causes: large batches, a leader that
//! crashes between two fragments of a record, a command that times out, and the removal of a busy object.

use std::time::Duration;

use raft_core::message::Message;
use raft_core::replica::{Action, Event, Task};

use super::World;
use crate::disk::CrashKind;
use crate::objects::counting_object;
use crate::objects::recorded_outcomes::is_later_fragment;

/// The number of bursts for each object with outcome records.
const BURSTS: usize = 4;

impl World {
    /// Sends bursts of commands to each object with outcome records, and interrupts most of them.
    pub(super) fn interrupt_bursts(&mut self) {
        for object in 0..self.objects.all.len() {
            for _ in 0..if self.objects.all[object].has_records { BURSTS } else { 0 } {
                self.objects.interrupts_fragments = self.objects.rng.one_in(2);
                if self.objects.rng.one_in(2) {
                    self.time_out_command(object);
                } else {
                    self.send_burst(object);
                }
                self.pass_a_while();
                self.pass_until("agrees after a burst of commands", World::has_converged);
            }
        }
        self.objects.interrupts_fragments = false;
    }

    /// Shortens a leader's messages so that they end within a split record. Returns whether it must crash.
    pub(super) fn interrupt_fragments(&mut self, actions: &mut [Action]) -> bool {
        if !self.objects.interrupts_fragments {
            return false;
        }
        for action in actions {
            if let Action::Send { message: Message::AppendEntries(append), .. } = action
                && let Some(end) = append.entries.iter().rposition(is_later_fragment)
            {
                append.entries.truncate(end);
                self.objects.interrupts_fragments = false;
            }
        }
        !self.objects.interrupts_fragments
    }

    /// Lets the leader hang in a batch, and reject one of its commands. Leadership may change meanwhile.
    fn time_out_command(&mut self, object: usize) {
        let Some(at) = self.latest_leader().map(|leader| leader.at) else { return };
        self.nodes[at].block_object(object);
        self.send_burst(object);
        self.pass_a_while();
        let node = &mut self.nodes[at];
        if let Some(replica) = &mut node.replica
            && let Some(copy) = node.copies.iter().find(|copy| copy.object == object)
            && let Some(index) = { self.objects.rng.pick(&copy.thread.speed().preparing) }
        {
            replica.time_out_command(self.objects.all[object].address.name(), index, b"timeout");
            self.log_story(|| format!("the command at {index} times out on n{}", at + 1));
            self.enqueue_event(at, Event::Tick);
            self.maybe_replace_leader();
        }
        self.resume_objects(at, self.nodes[at].generation);
    }

    /// Removes a shared object while some servers are behind with its commands.
    pub(super) fn remove_busy_object(&mut self) {
        let object = self.objects.rng.index(self.objects.all.len());
        let address = self.objects.all[object].address.clone();
        if address.is_default() || self.objects.rng.one_in(2) {
            return;
        }
        self.log_story(|| format!("object {object} is removed"));
        self.checks.expect_removal();
        for at in 0..self.nodes.len() {
            if self.objects.rng.one_in(2) {
                self.nodes[at].block_object(object);
            }
        }
        self.send_burst(object);
        self.propose_unawaited(address.removal());
        self.send_burst(object);
        self.pass_a_while();
        self.maybe_replace_leader();
        (0..self.nodes.len()).for_each(|at| self.resume_objects(at, self.nodes[at].generation));
        self.pass_a_while();
        self.pass_until("agrees after a removal", World::has_converged);
    }

    pub(super) fn send_burst(&mut self, object: usize) {
        for _ in 0..self.objects.rng.between(2, 8) {
            // The clients number their operations from 0.
            let command = counting_object::command(self.objects.rng.next() | 1 << 63);
            self.propose_unawaited(self.objects.all[object].address.command(&command));
        }
    }

    fn maybe_replace_leader(&mut self) {
        let Some(leader) = self.latest_leader().map(|leader| leader.at) else { return };
        let delay = self.objects.rng.between(1, self.plan.latency.1 * 2);
        self.pass(self.now + Duration::from_micros(delay));
        match self.objects.rng.index(3) {
            0 => self.crash(leader, CrashKind::Process),
            1 => self.order(leader, Task::Transfer { to: None }, 2000),
            _ => {}
        }
    }

    fn pass_a_while(&mut self) {
        self.pass(self.now + self.plan.timing.heartbeat_interval);
    }
}
