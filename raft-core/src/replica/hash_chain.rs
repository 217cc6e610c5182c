//! The state hash: a single number that covers everything applied so far. Servers compare their states by
//! comparing this number.
//!
//! Each applied entry is hashed together with its outcome, whether the outcome comes from the state machine
//! or from the session table. Outcomes do not reveal the whole state, for example a value that nobody reads.
//! So after every [`DIGEST_EVERY`]th log index, the state machine's own digest is hashed as well. Every batch
//! ends at such an index (`apply.rs`), so the division into batches makes no difference.
//!
//! The hash depends on the log alone and is not stored: a restart applies the log again and gets the same
//! hashes. Each hash includes the one before, so once two servers differ, all their later hashes differ too.
//! `divergence.rs` compares the hashes and reacts to a difference.

use alloc::vec::Vec;

use crate::consensus::Configuration;
use crate::entry::{Entry, Payload, Sequence};
use crate::hash;
use crate::outcome::{CommandResult, Outcome};
use crate::types::{Applied, LogIndex, StateHash};

/// The state machine's digest is included after every log index that is a multiple of this.
pub const DIGEST_EVERY: u64 = 64;

/// The number of latest hashes that are remembered. Two servers can be compared only if one is at most this
/// many entries ahead of the other.
const RETAINED_HASHES: usize = 16_384;

/// The hash of an entry that was not settled when an object was removed. It is never compared.
pub(super) const UNKNOWN_HASH: StateHash = StateHash(0);

/// The hashes up to the last applied entry.
#[derive(Clone, Debug)]
pub(super) struct HashChain {
    applied: Applied,
    /// A ring with the hashes of the latest indexes.
    remembered: Vec<StateHash>,
    /// The number of hashes that were put into the ring.
    count: u64,
    /// The last entry that removed an object. The hash there does not depend on earlier entries.
    pub(super) restart: LogIndex,
}

impl Default for HashChain {
    fn default() -> HashChain {
        HashChain {
            applied: Applied::default(),
            remembered: Vec::with_capacity(RETAINED_HASHES),
            count: 0,
            restart: LogIndex::ZERO,
        }
    }
}

impl HashChain {
    /// Continues after a snapshot. The hashes before it are unknown.
    pub(super) fn after(applied: Applied) -> HashChain {
        let mut chain = HashChain::default();
        chain.remember(applied);
        chain
    }

    /// Restarts the chain at an entry, unless it is past that.
    pub(super) fn restart_at(&mut self, index: LogIndex) {
        self.restart = index;
        if self.applied.index < index {
            self.applied.hash = UNKNOWN_HASH;
        }
    }

    /// Whether the state machine's digest is due after this index.
    pub(super) fn is_digest_due(index: LogIndex) -> bool {
        index.0.is_multiple_of(DIGEST_EVERY)
    }

    /// Adds the next entry and its outcome. `digest` computes the state machine's digest and is called only
    /// when that is due.
    #[inline]
    pub(super) fn fold(&mut self, entry: &Entry, outcome: Option<&Outcome>, digest: impl FnOnce() -> u64) {
        let mut hash = link(self.applied.hash, entry, outcome);
        if Self::is_digest_due(entry.index) {
            hash = hash::of_words([hash, digest()]);
        }
        let hash = if entry.index < self.restart { UNKNOWN_HASH } else { StateHash(hash) };
        self.remember(Applied { index: entry.index, hash });
    }

    #[inline]
    fn remember(&mut self, applied: Applied) {
        match self.remembered.get_mut(place(self.count)) {
            Some(oldest) => *oldest = applied.hash,
            None => self.remembered.push(applied.hash),
        }
        self.count += 1;
        self.applied = applied;
    }

    /// The index of the last applied entry, and the hash after it.
    pub(super) fn applied(&self) -> Applied {
        self.applied
    }

    /// The hash after an index, if it is still remembered.
    pub(super) fn at(&self, index: LogIndex) -> Option<StateHash> {
        let back = self.applied.index.0.checked_sub(index.0)?;
        (back < self.remembered.len() as u64).then(|| self.remembered[place(self.count - 1 - back)])
    }
}

/// Where the ring keeps the hash that was inserted after `count` others.
fn place(count: u64) -> usize {
    (count % RETAINED_HASHES as u64) as usize
}

/// The hash after an entry. All servers have to compute the same hash, and during an upgrade they run
/// different releases. So never change the result for an existing kind of entry or outcome: servers of the
/// old and the new release would consider each other diverged. Give a new kind a new number.
#[inline(never)]
fn link(before: StateHash, entry: &Entry, outcome: Option<&Outcome>) -> u64 {
    let [kind, payload, client, sequence, number, below] = payload_words(&entry.payload);
    let [result, reply, took_effect_at] = outcome_words(outcome);
    let index = entry.index.0;
    let term = entry.term.0;
    hash::of_words([
        before.0,
        index,
        term,
        kind,
        payload,
        client,
        sequence,
        number,
        below,
        result,
        reply,
        took_effect_at,
    ])
}

#[inline]
fn payload_words(payload: &Payload) -> [u64; 6] {
    match payload {
        Payload::Noop => [0; 6],
        Payload::Genesis(genesis) => {
            let id = genesis.cluster_id.0;
            [1, members_word(&genesis.configuration), id as u64, (id >> 64) as u64, 0, 0]
        }
        Payload::Configuration(configuration) => [3, members_word(configuration), 0, 0, 0, 0],
        Payload::Snapshot => [4, 0, 0, 0, 0, 0],
        Payload::Level(level) => [5, level.0.into(), 0, 0, 0, 0],
        Payload::Command(command) => {
            let data = hash::of_bytes(&command.data);
            let Some(step) = &command.session else { return [2, data, 0, 0, 0, 0] };
            let client = hash::of_bytes(step.client.as_bytes());
            match step.sequence {
                Sequence::Only => [2, data, client, 1, 0, 0],
                Sequence::Open => [2, data, client, 2, 0, 0],
                Sequence::Number { number, answered_below } => [2, data, client, 3, number, answered_below],
            }
        }
    }
}

/// The hash of a configuration in the encoding that the log uses.
fn members_word(configuration: &Configuration) -> u64 {
    // Invariant: postcard fails only on a full buffer or a sequence of unknown length, and neither occurs.
    hash::of_bytes(&postcard::to_vec(configuration).expect("a configuration can always be encoded"))
}

#[inline]
fn outcome_words(outcome: Option<&Outcome>) -> [u64; 3] {
    let Some(Outcome { index, result }) = outcome else { return [0; 3] };
    let (kind, reply) = match result {
        CommandResult::Answer(reply) => (1, hash::of_bytes(reply)),
        CommandResult::SessionOpen => (2, 0),
        CommandResult::SessionExpired => (3, 0),
        CommandResult::SequenceReused => (4, 0),
        CommandResult::CommandDiffers => (5, 0),
    };
    [kind, reply, index.0]
}

#[cfg(test)]
mod tests {
    use alloc::boxed::Box;
    use alloc::collections::BTreeSet;
    use alloc::vec;
    use alloc::vec::Vec;

    use bytes::Bytes;

    use super::*;
    use crate::entry::{ClientId, Command, Genesis, SessionStep};
    use crate::types::{ClusterId, NodeId, Term};

    fn noop(index: u64) -> Entry {
        Entry { index: LogIndex(index), term: Term(1), payload: Payload::Noop }
    }

    fn payloads() -> Vec<Payload> {
        let members =
            |names: &[&str]| Configuration::new(names.iter().map(|name| NodeId::new(name).unwrap()));
        let genesis = |id, names| {
            Payload::Genesis(Box::new(Genesis { cluster_id: ClusterId(id), configuration: members(names) }))
        };
        let command = |client: Option<(&str, Sequence)>, data: &'static [u8]| {
            let named = |name: &str| ClientId::new(name.as_bytes()).unwrap();
            let session =
                client.map(|(name, sequence)| Box::new(SessionStep { client: named(name), sequence }));
            Payload::Command(Command { session, data: Bytes::from_static(data) })
        };
        vec![
            Payload::Noop,
            genesis(7, &["a", "b"]),
            genesis(7 << 64, &["a", "b"]),
            genesis(7, &["ab"]),
            Payload::Configuration(Box::new(members(&["a", "b"]))),
            Payload::Configuration(Box::new(members(&["ab"]))),
            command(None, b""),
            command(None, b"x"),
            command(None, b"y"),
            command(Some(("c", Sequence::Only)), b"x"),
            command(Some(("d", Sequence::Only)), b"x"),
            command(Some(("c", Sequence::Open)), b""),
            command(Some(("c", Sequence::Number { number: 1, answered_below: 1 })), b"x"),
            command(Some(("c", Sequence::Number { number: 2, answered_below: 1 })), b"x"),
            command(Some(("c", Sequence::Number { number: 2, answered_below: 2 })), b"x"),
        ]
    }

    fn outcomes() -> Vec<Option<Outcome>> {
        let at = |index, result| Some(Outcome { index: LogIndex(index), result });
        let answer = |text: &'static [u8]| CommandResult::Answer(Bytes::from_static(text));
        vec![
            None,
            at(1, answer(b"a")),
            at(2, answer(b"a")),
            at(1, answer(b"b")),
            at(1, CommandResult::SessionOpen),
            at(1, CommandResult::SessionExpired),
            at(1, CommandResult::SequenceReused),
            at(1, CommandResult::CommandDiffers),
        ]
    }

    #[test]
    fn any_difference_changes_the_hash() {
        let mut seen = BTreeSet::new();
        let mut links = 0;
        for payload in payloads() {
            for outcome in outcomes() {
                for (before, index, term) in [(0, 1, 1), (1, 1, 1), (0, 2, 1), (0, 1, 2)] {
                    let entry = Entry { index: LogIndex(index), term: Term(term), payload: payload.clone() };
                    seen.insert(link(StateHash(before), &entry, outcome.as_ref()));
                    links += 1;
                }
            }
        }
        assert_eq!(seen.len(), links);
    }

    /// Servers of different releases compare this hash. If this test fails, undo the change that made it
    /// fail.
    #[test]
    fn the_hash_is_stable() {
        let mut chain = HashChain::default();
        let payloads = payloads();
        let outcomes = outcomes();
        for index in 1..=130 {
            let payload = payloads[index % payloads.len()].clone();
            let entry = Entry { index: LogIndex(index as u64), term: Term(3), payload };
            chain.fold(&entry, outcomes[index % outcomes.len()].as_ref(), || 5);
        }
        assert_eq!(alloc::format!("{}", chain.applied().hash), "a18393f7a61a1cf7");
    }

    #[test]
    fn the_digest_is_included_at_its_interval() {
        let run = |digest: u64| {
            let mut chain = HashChain::default();
            let hashes = (1..=3 * DIGEST_EVERY).map(|index| {
                chain.fold(&noop(index), None, || digest);
                chain.applied().hash
            });
            hashes.collect::<Vec<_>>()
        };
        let one = run(1);
        let other = run(2);
        let due = DIGEST_EVERY as usize - 1;
        assert_eq!(one[..due], other[..due]);
        assert!(one[due..].iter().zip(&other[due..]).all(|(one, other)| one != other), "from then on");
    }

    #[test]
    fn the_latest_hashes_are_remembered() {
        let mut chain = HashChain::default();
        assert_eq!(chain.at(LogIndex(0)), None);
        let mut all = vec![StateHash::default()];
        let last = RETAINED_HASHES as u64 + 100;
        for index in 1..=last {
            chain.fold(&noop(index), None, || 0);
            all.push(chain.applied().hash);
        }
        for (index, hash) in (0..).zip(all) {
            let expected = (index > 100).then_some(hash);
            assert_eq!(chain.at(LogIndex(index)), expected, "at {index}");
        }
        assert_eq!(chain.at(LogIndex(last + 1)), None);
    }
}
