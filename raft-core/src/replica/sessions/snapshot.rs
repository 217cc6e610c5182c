//! Writes the session table to snapshots and restores it, in the same way as the store: freezing the table
//! copies nothing, and commands continue while it is written in pieces.
//!
//! ```text
//! piece    version u8 · sessions in the order of their clients (postcard)
//! ```

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::Bytes;

use super::{Session, SessionByLastUse, Sessions};
use crate::encoding;
use crate::entry::ClientId;
use crate::outcome::Outcome;
use crate::snapshot::{DiscardedMaps, FrozenMap, PIECE_BYTES, ScanControl};
use crate::state_machine::RestoreError;
use crate::types::LogIndex;

/// The encoding's version: the first byte of every piece.
const VERSION: u8 = 1;

/// The maximum number of sessions that one call scans, and that one call frees.
const MAX_SCANNED_SESSIONS: usize = 4096;
const MAX_FREED_SESSIONS: usize = 1024;

/// The snapshots of sessions that are being taken or restored.
#[derive(Clone, Debug, Default)]
pub(super) struct SessionSnapshots {
    taking: Option<FrozenMap<ClientId, SessionByLastUse>>,
    /// The piece that is being filled; empty between two pieces.
    piece: Vec<u8>,
    restoring: Option<SnapshotRestorer>,
    discarded: DiscardedMaps<BTreeMap<ClientId, SessionByLastUse>>,
    discarded_uses: DiscardedMaps<BTreeMap<LogIndex, ClientId>>,
}

/// Sessions that are being restored.
#[derive(Clone, Debug, Default)]
struct SnapshotRestorer {
    sessions: BTreeMap<ClientId, SessionByLastUse>,
    by_use: BTreeMap<LogIndex, ClientId>,
    answer_bytes: usize,
}

impl Sessions {
    /// Freezes the sessions: the following pieces hold their current state. Call this between two batches of
    /// commands. Read the pieces only once the objects have answered all commands up to here.
    pub(crate) fn freeze(&mut self) {
        self.snapshots.taking = Some(FrozenMap::new(&self.sessions));
        self.snapshots.piece.clear();
    }

    /// The next piece of the frozen sessions. An empty piece means that this call has looked at enough
    /// sessions, and the next call continues. `None` follows the last piece.
    pub(crate) fn next_piece(&mut self) -> Option<Bytes> {
        let SessionSnapshots { taking, piece, .. } = &mut self.snapshots;
        let is_more = taking.as_mut()?.read(&self.sessions, MAX_SCANNED_SESSIONS, |client, used| {
            if piece.is_empty() {
                piece.push(VERSION);
            }
            *piece = encoding::append(&(client, used), core::mem::take(piece));
            if piece.len() >= PIECE_BYTES { ScanControl::Enough } else { ScanControl::More }
        });
        match (is_more, piece.len()) {
            (false, 0) => None,
            (true, length) if length < PIECE_BYTES => Some(Bytes::new()),
            _ => Some(core::mem::take(piece).into()),
        }
    }

    /// Drops the frozen sessions. There are few enough to free them all at once.
    pub(crate) fn thaw(&mut self) {
        self.snapshots.taking = None;
        self.snapshots.piece = Vec::new();
    }

    /// Frees some of the unneeded sessions. Called with every event.
    pub(crate) fn free_some(&mut self) {
        self.snapshots.discarded.free(MAX_FREED_SESSIONS);
        self.snapshots.discarded_uses.free(MAX_FREED_SESSIONS);
    }

    /// Saves a session that is about to change, in case a snapshot still needs its frozen state.
    pub(super) fn save(&mut self, client: &ClientId) {
        if let Some(taking) = &mut self.snapshots.taking {
            taking.save(client, self.sessions.get(client));
        }
    }

    /// The frozen state of a session, if it has changed since.
    pub(super) fn saved(&mut self, client: &ClientId) -> Option<&mut SessionByLastUse> {
        self.snapshots.taking.as_mut()?.saved_mut(client)
    }

    /// Adds a piece of the sessions that will replace the current ones.
    pub(crate) fn restore_piece(&mut self, piece: &[u8]) -> Result<(), RestoreError> {
        let result = self.snapshots.restoring.get_or_insert_default().piece(piece, self.capacity);
        if result.is_err() {
            self.abandon_restore();
        }
        result
    }

    /// Replaces the current sessions by the restored ones, after the last piece.
    pub(crate) fn restored(&mut self) {
        self.thaw();
        let SnapshotRestorer { sessions, by_use, answer_bytes } =
            self.snapshots.restoring.take().unwrap_or_default();
        self.answer_bytes = answer_bytes;
        self.forgotten_to = LogIndex::ZERO;
        self.snapshots.discarded.add(core::mem::replace(&mut self.sessions, sessions));
        self.snapshots.discarded_uses.add(core::mem::replace(&mut self.by_use, by_use));
    }

    /// Keeps the current sessions, which are newer than the restored ones, but copies the responses of those.
    /// Returns these responses by the index of their command.
    pub(crate) fn merge_restored_responses(&mut self) -> BTreeMap<LogIndex, Outcome> {
        let restored =
            self.snapshots.restoring.iter_mut().flat_map(|restored| restored.sessions.values_mut());
        let responses = restored.flat_map(|(_, session)| session.responses());
        let responses: BTreeMap<_, _> = responses.map(|outcome| (outcome.index, outcome.clone())).collect();
        self.abandon_restore();
        for (_, session) in self.sessions.values_mut() {
            self.answer_bytes -= session.cost();
            for outcome in session.responses() {
                if let Some(restored) = responses.get(&outcome.index) {
                    *outcome = restored.clone();
                }
            }
            self.answer_bytes += session.cost();
        }
        responses
    }

    /// Drops the pieces that were restored so far.
    pub(crate) fn abandon_restore(&mut self) {
        if let Some(SnapshotRestorer { sessions, by_use, .. }) = self.snapshots.restoring.take() {
            self.snapshots.discarded.add(sessions);
            self.snapshots.discarded_uses.add(by_use);
        }
    }
}

impl SnapshotRestorer {
    fn piece(&mut self, piece: &[u8], capacity: usize) -> Result<(), RestoreError> {
        let [VERSION, sessions @ ..] = piece else {
            return Err(RestoreError::new("a piece of the sessions is of another version"));
        };
        let mut left = sessions;
        while !left.is_empty() {
            let unreadable = |_| RestoreError::new("a piece of the sessions cannot be read");
            let (session, rest) = postcard::take_from_bytes(left).map_err(unreadable)?;
            self.session(session, capacity)?;
            left = rest;
        }
        Ok(())
    }

    fn session(
        &mut self,
        (client, used): (ClientId, SessionByLastUse),
        capacity: usize,
    ) -> Result<(), RestoreError> {
        if self.sessions.last_key_value().is_some_and(|(last, _)| *last >= client) {
            return Err(RestoreError::new("the sessions are not in order"));
        }
        if self.sessions.len() == capacity || matches!(used.1, Session::Only(None)) {
            return Err(RestoreError::new("there are sessions that no server has"));
        }
        if self.by_use.insert(used.0, client.clone()).is_some() {
            return Err(RestoreError::new("two sessions were used at one log index"));
        }
        self.answer_bytes += used.1.cost();
        self.sessions.insert(client, used);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use alloc::format;
    use alloc::string::ToString;
    use alloc::vec;

    use proptest::prelude::*;

    use super::super::{DedupDecision, MAX_ANSWER_BYTES};
    use super::*;
    use crate::entry::{Sequence, SessionStep};
    use crate::replica::CommandResult;

    fn run(sessions: &mut Sessions, index: u64, client: u8, sequence: Sequence) {
        let client = ClientId::new(format!("client {client}").as_bytes()).unwrap();
        let step = SessionStep { client, sequence };
        let command = Bytes::from_static(b"command");
        if sessions.deduplicate(LogIndex(index), &step, &command) == DedupDecision::Execute {
            let result = CommandResult::Answer(Bytes::from(vec![index as u8; 3]));
            sessions.executed(&step, &command, &Outcome { index: LogIndex(index), result });
        }
    }

    fn pieces(sessions: &mut Sessions) -> Vec<Bytes> {
        core::iter::from_fn(|| sessions.next_piece()).filter(|piece| !piece.is_empty()).collect()
    }

    fn restored(sessions: &mut Sessions, pieces: &[Bytes]) {
        pieces.iter().for_each(|piece| sessions.restore_piece(piece).unwrap());
        sessions.restored();
    }

    type Content = (BTreeMap<ClientId, SessionByLastUse>, BTreeMap<LogIndex, ClientId>);

    fn content(sessions: &Sessions) -> Content {
        (sessions.sessions.clone(), sessions.by_use.clone())
    }

    #[test]
    fn many_sessions_come_in_several_pieces() {
        let mut sessions = Sessions::new();
        for n in 0..9000_u64 {
            let client = ClientId::new(format!("{n:06}").as_bytes()).unwrap();
            let step = SessionStep { client, sequence: Sequence::Open };
            sessions.deduplicate(LogIndex(n + 1), &step, &Bytes::new());
        }
        sessions.freeze();
        let reported = pieces(&mut sessions);
        assert!(reported.len() > 1 && reported.iter().all(|piece| piece.len() < PIECE_BYTES + 4096));
        let mut other = Sessions::new();
        restored(&mut other, &reported);
        assert_eq!(content(&other), content(&sessions));
        let (_, full) = reported.split_last().unwrap();
        assert!(full.iter().all(|piece| piece.len() >= PIECE_BYTES), "however few are looked at in a call");
        // Nothing of the frozen sessions is left after a thaw.
        sessions.freeze();
        sessions.next_piece();
        sessions.thaw();
        assert_eq!(sessions.next_piece(), None);
    }

    #[test]
    fn a_piece_ends_with_the_session_that_makes_it_long_enough() {
        let first = |reply: usize| {
            let mut sessions = Sessions::new();
            for index in 1..3 {
                let client = ClientId::new(format!("{index}").as_bytes()).unwrap();
                let step = SessionStep { client, sequence: Sequence::Only };
                let command = Bytes::new();
                sessions.deduplicate(LogIndex(index), &step, &command);
                let result = CommandResult::Answer(vec![7; reply].into());
                sessions.executed(&step, &command, &Outcome { index: LogIndex(index), result });
            }
            sessions.freeze();
            pieces(&mut sessions)[0].len()
        };
        let lengths: Vec<usize> = (PIECE_BYTES - 60..PIECE_BYTES).map(first).collect();
        assert!(lengths.iter().all(|length| *length >= PIECE_BYTES), "{lengths:?}");
        assert!(lengths.contains(&PIECE_BYTES), "one session was just enough: {lengths:?}");
    }

    #[test]
    fn invalid_session_pieces_are_refused_and_discarded() {
        let mut sessions = Sessions::new();
        (1..9).for_each(|n| run(&mut sessions, n, n as u8, Sequence::Only));
        sessions.freeze();
        let reported = pieces(&mut sessions);
        let client = |name: &str| ClientId::new(name.as_bytes()).unwrap();
        let piece = |sessions: &[(ClientId, SessionByLastUse)]| {
            let encoded = sessions.iter().flat_map(|session| postcard::to_vec(session).unwrap());
            Bytes::from([VERSION].into_iter().chain(encoded).collect::<Vec<u8>>())
        };
        let open = |index| (LogIndex(index), Session::Numbered { floor: 1, executed: Default::default() });
        let cases = [
            (Bytes::new(), "a piece of the sessions is of another version"),
            (Bytes::from_static(&[2]), "a piece of the sessions is of another version"),
            (reported[0].slice(..9), "a piece of the sessions cannot be read"),
            (piece(&[(client("b"), open(1)), (client("a"), open(2))]), "the sessions are not in order"),
            (
                piece(&[(client("a"), open(1)), (client("b"), open(1))]),
                "two sessions were used at one log index",
            ),
            (
                piece(&[(client("a"), (LogIndex(1), Session::Only(None)))]),
                "there are sessions that no server has",
            ),
            (
                piece(&[(client("a"), open(1)), (client("b"), open(2)), (client("c"), open(3))]),
                "there are sessions that no server has",
            ),
        ];
        for (bad, expected) in cases {
            let mut other = Sessions::with_limits(2, MAX_ANSWER_BYTES);
            run(&mut other, 1, 1, Sequence::Open);
            let before = content(&other);
            assert_eq!(other.restore_piece(&bad).unwrap_err().to_string(), expected);
            assert_eq!(content(&other), before);
            restored(&mut other, &[]);
            assert_eq!(other.sessions.len(), 0);
        }
    }

    fn step() -> impl Strategy<Value = (u8, Sequence)> {
        let sequence = prop_oneof![
            Just(Sequence::Only),
            Just(Sequence::Open),
            (1..9_u64, 1..9_u64)
                .prop_map(|(number, answered_below)| Sequence::Number { number, answered_below }),
        ];
        (0..8_u8, sequence)
    }

    proptest! {
        #[test]
        fn the_pieces_are_those_of_the_freeze_whatever_is_executed_meanwhile(
            before in proptest::collection::vec(step(), 0..40),
            after in proptest::collection::vec(step(), 0..40),
        ) {
            // A small capacity, so that some sessions are removed on the way.
            let mut sessions = Sessions::with_limits(5, MAX_ANSWER_BYTES);
            for (index, (client, sequence)) in (1..).zip(before) {
                run(&mut sessions, index, client, sequence);
            }
            let at_freeze = content(&sessions);
            sessions.freeze();
            for (index, (client, sequence)) in (100..).zip(after.clone()) {
                run(&mut sessions, index, client, sequence);
            }
            let reported = pieces(&mut sessions);
            let later = content(&sessions);
            restored(&mut sessions, &reported);
            prop_assert_eq!(content(&sessions), at_freeze);
            for (index, (client, sequence)) in (100..).zip(after) {
                run(&mut sessions, index, client, sequence);
            }
            prop_assert_eq!(content(&sessions), later);
        }
    }
}
