//! Serves the linearizable gets of the program that embeds this node.
//!
//! The gets of one iteration share a single empty query. Once the replica answers that, the store is current
//! and between two commands. So the keys are looked up directly, and nothing is encoded or copied.

use std::time::Duration;

use raft_core::access;
use raft_core::kv::{Key, Store};
use raft_core::parts::is_for_object;
use raft_core::replica::{Consistency, Event, Reply};
use raft_core::types::Time;

use super::waiters::{Gets, Waiter};
use super::{Driver, ResponseCache};
use crate::node::NodeReply;
use crate::node::reply_batcher::ReplySender;

/// Gets share a query only if their deadlines differ by at most this.
const DEADLINE_TOLERANCE: Duration = Duration::from_millis(10);

/// The gets that have no query yet. A get never joins a query that the replica has, because the read index of
/// that may be older than a write which the get must see.
#[derive(Default)]
pub(super) struct NewGets {
    gets: Gets,
    earliest_deadline: Time,
    latest_deadline: Time,
}

impl NewGets {
    fn can_share(&self, deadline: Time) -> bool {
        let spread = self.latest_deadline.max(deadline).since(self.earliest_deadline.min(deadline));
        spread <= DEADLINE_TOLERANCE
    }

    fn add(&mut self, key: Key, deadline: Time, respond: ReplySender) {
        let is_first = self.gets.is_empty();
        if is_first || deadline < self.earliest_deadline {
            self.earliest_deadline = deadline;
        }
        if is_first || deadline > self.latest_deadline {
            self.latest_deadline = deadline;
        }
        self.gets.push((key, respond));
    }
}

impl Driver {
    /// The number of open requests that share a limit with this command or query.
    pub(super) fn open_requests_for(&self, data: &[u8]) -> usize {
        let gets =
            if is_for_object(data) { 0 } else { self.waiters.uncounted_gets() + self.new_gets.gets.len() };
        self.replica.open_requests_for(data) + gets
    }

    pub(super) fn add_get(&mut self, now: Time, key: Key, deadline: Time, respond: ReplySender) {
        if let Some(refusal) = self.limiter.refuse(self.open_requests_for(&[])) {
            return respond.send(refusal);
        }
        if !self.new_gets.can_share(deadline) {
            self.query_for_gets(now);
        }
        self.new_gets.add(key, deadline, respond);
    }

    /// Passes the query of the new gets to the replica. It has the latest deadline, so none times out early.
    pub(super) fn query_for_gets(&mut self, now: Time) {
        if self.new_gets.gets.is_empty() {
            return;
        }
        let token = self.waiters.add(Waiter::Gets(std::mem::take(&mut self.new_gets.gets)));
        let deadline = self.new_gets.latest_deadline;
        let consistency = Consistency::Linearizable;
        self.step(now, Event::Query { token, deadline, consistency, query: access::nothing() });
    }

    /// Must be called before the replica applies more. It answers reads at the end of a drain.
    pub(super) fn answer_gets(&mut self, gets: Gets, reply: &Reply, cache: &mut ResponseCache) {
        if !matches!(reply, Reply::Found(_)) {
            return gets.into_iter().for_each(|(_, respond)| self.add_reply(respond, reply.clone(), cache));
        }
        let store = self.replica.machine::<Store>().expect("every node has a store");
        for (key, respond) in gets {
            self.replies.add(respond, NodeReply::of_item(store.item(&key)));
        }
    }
}
