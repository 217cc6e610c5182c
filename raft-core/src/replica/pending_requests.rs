//! Pending client requests, and their deadlines.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::Replica;
use super::event::{Action, Refused, Reply, Token};
use crate::outcome::CommandResult;
use crate::parts::Part;
use crate::types::Time;

/// The maximum number of tokens that may be missing between two requests in the queue.
const MAX_TOKEN_GAP: usize = 64;

/// This node's client requests that have no response yet. Most arrive in the order of their tokens and of
/// their deadlines. These are in a queue, where finding them needs no search.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct PendingRequests {
    /// The requests with the tokens from `first` on. The queue never begins with a gap.
    queue: VecDeque<Option<PendingRequest>>,
    first: u64,
    /// The deadline of the request that entered the queue last.
    latest: Time,
    /// All other requests.
    others: BTreeMap<Token, PendingRequest>,
    deadlines: BTreeSet<(Time, Token)>,
    /// The number of requests for each part.
    counts: Vec<usize>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct PendingRequest {
    deadline: Time,
    pub(super) kind: RequestKind,
    part: Part,
}

/// What the client waits for. The response after a missed deadline depends on this.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum RequestKind {
    /// A command or task that has not left this replica. It has had no effect.
    Parked,
    /// A command or task that is in the log or was sent to the leader. It may take effect.
    Routed,
    /// A command or task that has to be sent again, because the outcome of an earlier attempt was lost. The
    /// earlier attempt may still take effect, whatever happens to the later one.
    Uncertain,
    /// A read.
    Read,
}

impl PendingRequests {
    /// The maximum number of requests that can be open for one part at one time.
    pub(super) const MAX: usize = 32_768;

    pub(super) fn deadline(&self) -> Option<Time> {
        if self.is_empty() { None } else { self.next_due().map(|(deadline, _)| deadline) }
    }

    /// The request whose deadline comes first.
    fn next_due(&self) -> Option<(Time, Token)> {
        let other = self.deadlines.first().copied();
        let Some(Some(open)) = self.queue.front() else { return other };
        let queued = (open.deadline, Token(self.first));
        Some(other.map_or(queued, |other| other.min(queued)))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty() && self.others.is_empty()
    }

    pub(super) fn is_full(&self, part: Part) -> bool {
        self.count(part) >= Self::MAX
    }

    fn count(&self, part: Part) -> usize {
        self.counts.get(part.number()).copied().unwrap_or(0)
    }

    /// All requests in the order of their tokens.
    pub(super) fn all(&self) -> BTreeMap<Token, PendingRequest> {
        let queued = self.queue.iter().zip(0..).filter_map(|(open, at)| open.map(|open| (at, open)));
        let mut all = self.others.clone();
        all.extend(queued.map(|(at, open)| (Token(self.first + at), open)));
        all
    }

    /// Where a token has its place, if the queue is long enough.
    fn place(&self, token: Token) -> Option<usize> {
        usize::try_from(token.0.checked_sub(self.first)?).ok()
    }

    fn get(&self, token: Token) -> Option<&PendingRequest> {
        let queued = self.place(token).and_then(|place| self.queue.get(place)?.as_ref());
        queued.or_else(|| self.others.get(&token))
    }

    pub(super) fn is_open(&self, token: Token) -> bool {
        self.get(token).is_some()
    }

    pub(super) fn deadline_of(&self, token: Token) -> Option<Time> {
        self.get(token).map(|open| open.deadline)
    }

    /// Whether an earlier attempt of this request may still take effect.
    pub(super) fn is_uncertain(&self, token: Token) -> bool {
        self.get(token).is_some_and(|open| open.kind == RequestKind::Uncertain)
    }

    pub(super) fn open(&mut self, token: Token, deadline: Time, kind: RequestKind, part: Part) {
        if self.counts.len() <= part.number() {
            self.counts.resize(part.number() + 1, 0);
        }
        self.counts[part.number()] += 1;
        if self.queue.is_empty() {
            self.first = token.0;
            self.latest = deadline;
        }
        let open = PendingRequest { deadline, kind, part };
        let gap = self.place(token).and_then(|place| place.checked_sub(self.queue.len()));
        let Some(gap) = gap.filter(|gap| *gap <= MAX_TOKEN_GAP && deadline >= self.latest) else {
            return self.insert_overflow(token, open);
        };
        (0..gap).for_each(|_| self.queue.push_back(None));
        self.queue.push_back(Some(open));
        self.latest = deadline;
        // A slow request must not retain the queue slots of all later ones.
        while self.queue.len() > Self::MAX
            && let Some(oldest) = self.queue[0].take()
        {
            self.insert_overflow(Token(self.first), oldest);
            self.drop_gap();
        }
    }

    fn insert_overflow(&mut self, token: Token, open: PendingRequest) {
        self.others.insert(token, open);
        self.deadlines.insert((open.deadline, token));
    }

    /// Lets the queue begin with a request again.
    fn drop_gap(&mut self) {
        while self.queue.pop_front_if(|open| open.is_none()).is_some() {
            self.first = self.first.wrapping_add(1);
        }
    }

    pub(super) fn set_kind(&mut self, token: Token, kind: RequestKind) {
        let queued = self.place(token).and_then(|place| self.queue.get_mut(place)?.as_mut());
        if let Some(open) = queued.or_else(|| self.others.get_mut(&token))
            && open.kind != RequestKind::Uncertain
        {
            open.kind = kind;
        }
    }

    fn close(&mut self, token: Token) -> Option<PendingRequest> {
        let open = match self.place(token).and_then(|place| self.queue.get_mut(place)?.take()) {
            Some(open) => {
                self.drop_gap();
                open
            }
            None => {
                let open = self.others.remove(&token)?;
                self.deadlines.remove(&(open.deadline, token));
                open
            }
        };
        self.counts[open.part.number()] -= 1;
        Some(open)
    }
}

impl Replica {
    /// The number of open requests for the part that this command or query is for.
    #[must_use]
    pub fn open_requests_for(&self, data: &[u8]) -> usize {
        self.clients.count(self.machine.part_of(data))
    }

    /// Answers a client, unless the client has a response already. After an attempt whose outcome was lost, a
    /// refusal proves nothing, so the client is told that the outcome is unknown.
    pub(super) fn respond(&mut self, token: Token, reply: Reply) {
        let Some(open) = self.clients.close(token) else { return };
        let is_unknown = open.kind == RequestKind::Uncertain && !holds_for_all_attempts(&reply);
        let reply = if is_unknown { Reply::Refused(Refused::Unknown) } else { reply };
        self.actions.push(Action::Answer { token, reply });
    }

    /// Answers the requests whose deadline has passed.
    pub(super) fn expire_clients(&mut self) {
        let has_expired = self.clients.deadline().is_some_and(|deadline| deadline <= self.now);
        while let Some((deadline, token)) = self.clients.next_due()
            && deadline <= self.now
        {
            self.expire(token);
        }
        if has_expired {
            // Without a leader, nothing else removes the expired requests from these queues.
            self.writes.evict_results(&self.clients);
            self.reads.evict_results(&self.clients);
            self.administration.evict_results(&self.clients);
        }
    }

    /// Ends a request as at its deadline. It is not sent again.
    pub(super) fn expire(&mut self, token: Token) {
        let refused = match self.clients.get(token).map(|open| open.kind) {
            Some(RequestKind::Routed | RequestKind::Uncertain) => Refused::Unknown,
            Some(RequestKind::Read) if self.consensus.leader().is_some() => Refused::ReadTimeout,
            _ => Refused::NoLeader,
        };
        self.respond(token, Reply::Refused(refused));
    }

    /// Refuses all open requests. A command that is in the log or with the leader may still take effect, and
    /// its client is told so.
    pub(super) fn refuse_all(&mut self, reason: Refused) {
        for (token, open) in core::mem::take(&mut self.clients).all() {
            let may_take_effect = matches!(open.kind, RequestKind::Routed | RequestKind::Uncertain);
            let refused = if may_take_effect { Refused::Unknown } else { reason };
            self.actions.push(Action::Answer { token, reply: Reply::Refused(refused) });
        }
    }
}

/// Whether the reply to the last attempt also holds for all earlier ones. An expired session or a reused
/// sequence number says nothing about an earlier attempt.
fn holds_for_all_attempts(reply: &Reply) -> bool {
    match reply {
        Reply::Done(outcome) => {
            !matches!(outcome.result, CommandResult::SessionExpired | CommandResult::SequenceReused)
        }
        Reply::Found(_) | Reply::Administered(_) | Reply::Declined(_) => true,
        Reply::Refused(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use alloc::boxed::Box;

    use proptest::prelude::*;

    use super::*;
    use crate::consensus::{Configuration, Timing};
    use crate::kv::Store;
    use crate::log::{Identity, LogOptions, create};
    use crate::replica::{Options, Outcome, RecoveredState, SnapshotEvery};
    use crate::types::{Incarnation, LogIndex, NodeId};

    fn replica() -> Replica {
        let id = NodeId::new("n1").unwrap();
        let identity = Identity::new(id.clone(), Incarnation(1));
        let (writer, _) = create(&identity, LogOptions::default());
        let options = Options {
            level: crate::types::Level::FIRST,
            configuration: Configuration::new([id]),
            timing: Timing::default(),
            seed: 1,
            snapshot_every: SnapshotEvery::default(),
            now: Time::from_micros(0),
        };
        Replica::new(RecoveredState::fresh(identity, writer), Box::new(Store::new()), options)
    }

    fn reported(kind: RequestKind, reply: Reply) -> Reply {
        let mut replica = replica();
        replica.clients.open(Token(1), Time::from_micros(1), kind, Part::STORE);
        replica.respond(Token(1), reply);
        let results: Vec<Action> = replica.actions;
        match results.into_iter().next() {
            Some(Action::Answer { reply, .. }) => reply,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_request_that_takes_long_keeps_the_queue_short() {
        let mut clients = PendingRequests::default();
        for token in 0..3 * PendingRequests::MAX as u64 {
            clients.open(Token(token), Time::from_micros(token), RequestKind::Read, Part::STORE);
            if token > 0 {
                clients.close(Token(token));
            }
            assert!(clients.queue.len() <= PendingRequests::MAX);
        }
        assert_eq!(clients.next_due(), Some((Time::ZERO, Token(0))));
        assert!(clients.close(Token(0)).is_some() && clients.is_empty());
    }

    proptest! {
        #[test]
        fn requests_are_found_and_expire_in_order_however_they_came(
            steps in proptest::collection::vec((0..100_u64, 0..8_u64), 0..200),
        ) {
            let mut clients = PendingRequests::default();
            let mut expected = BTreeMap::new();
            for (token, deadline) in steps {
                let token = Token(token);
                let deadline = Time::from_micros(deadline);
                match expected.remove(&token) {
                    Some(was) => prop_assert_eq!(clients.close(token).map(|open| open.deadline), Some(was)),
                    None => {
                        prop_assert!(!clients.is_open(token));
                        clients.open(token, deadline, RequestKind::Read, Part::STORE);
                        expected.insert(token, deadline);
                    }
                }
                prop_assert_eq!(clients.next_due(), expected.iter().map(|(token, at)| (*at, *token)).min());
                prop_assert!(clients.all().keys().eq(expected.keys()));
                prop_assert_eq!(clients.counts[0], expected.len());
            }
        }
    }

    #[test]
    fn after_a_lost_attempt_no_refusal_is_certain() {
        let done = |result| Reply::Done(Outcome { index: LogIndex(9), result });
        for refusal in [
            Reply::Refused(Refused::NoLeader),
            Reply::Refused(Refused::Overloaded),
            done(CommandResult::SessionExpired),
            done(CommandResult::SequenceReused),
        ] {
            assert_eq!(reported(RequestKind::Routed, refusal.clone()), refusal);
            assert_eq!(reported(RequestKind::Uncertain, refusal), Reply::Refused(Refused::Unknown));
        }
        let executed = done(CommandResult::Answer(bytes::Bytes::new()));
        assert_eq!(reported(RequestKind::Uncertain, executed.clone()), executed);
    }
}
