//! Leader-executed commands: the leader decides each outcome, and the log records it (from level 5).
//!
//! Plain Raft relies on every replica computing the same outcome. That fails if the code or a library such as
//! SQLite differs between replicas, or changes before a replay. An object that can roll back avoids this:
//!
//! 1. Once a batch is committed, the leader's object *prepares* it: it executes the commands without making
//!    their changes visible, and returns one opaque record for each.
//! 2. The leader appends the records to the log.
//! 3. Once the records are committed, every replica's object *commits* the commands, each with its record.
//!    Only this step answers a client. An object that cannot reproduce a record has to fail.
//!
//! A new leader prepares the commands that have no record when its term begins. An object that has prepared
//! other records than the committed ones rolls back.
//!
//! A migration is such a command too. The leader raises the version only after it has succeeded.
//!
//! From level 6, a record can hold the command's writes, and so be large. The object can defer the rest of a
//! batch by returning empty records. The leader splits long records into fragments, which take effect only
//! together. A new leader prepares the commands again if its log has only some of the fragments.
//!
//! ```text
//! records in the log   for each: log index u64 · length u32 · record
//! fragment of these    offset u64 · total length u64 · bytes
//! request to object    step u8 · is_upgrade u8 · length u32 · record · command, or version u32
//! ```
//!
//! The answer to an upgrade is empty, or the reason why it was rolled back.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use super::object_address::Address;
use crate::state_machine::Committed;
use crate::types::{Level, LogIndex, Term, Time};

/// The steps of a request. `DIRECT` is for commands from before level 5, which have no record.
const DIRECT: u8 = 0;
const PREPARE: u8 = 1;
const COMMIT: u8 = 2;
/// Replaces `PREPARE` from level 6, where all members can read records with statements.
const PREPARE_STATEMENTS: u8 = 3;

/// The maximum bytes of records in one log entry, from level 6.
pub(super) const MAX_FRAGMENT_BYTES: usize = 1 << 20;

/// The backoff between attempts of a failing upgrade.
const FIRST_RETRY: Duration = Duration::from_secs(2);
const MAX_RETRY: Duration = Duration::from_mins(1);

/// Returns the command in a request to an object, unless the log records its outcome.
#[must_use]
pub fn unrecorded_command(request: &[u8]) -> Option<&[u8]> {
    request.strip_prefix(&[DIRECT, 0, 0, 0, 0, 0])
}

/// Encodes records as commands for the log, each with at most `limit` bytes of them.
pub(super) fn split(address: &Address, records: &[u8], limit: usize) -> Vec<Bytes> {
    if records.len() <= limit {
        return [address.outcomes(records)].into();
    }
    let total = (records.len() as u64).to_le_bytes();
    let encode = |(offset, bytes): (u64, &[u8])| {
        address.outcomes_fragment(&[&offset.to_le_bytes(), &total, bytes].concat())
    };
    (0..).step_by(limit).zip(records.chunks(limit)).map(encode).collect()
}

/// A dispatched command that needs a record.
#[derive(Debug)]
struct PendingCommand {
    /// The target version, if it is an upgrade.
    upgrade: Option<u32>,
    prepare_step: u8,
    record: Option<Bytes>,
}

/// How far this server, as the leader of a term, is with the records of the next batch.
#[derive(Debug, Default)]
enum Preparation {
    #[default]
    Idle,
    Running(Term),
    /// Still running, but its records will be ignored.
    Abandoned,
    Ready(Term, Vec<u8>),
    Appended(Term),
}

/// When the leader of a term tries a failed upgrade again.
#[derive(Debug)]
struct UpgradeRetry {
    term: Term,
    backoff: Duration,
    /// `None` until the last attempt has failed.
    due: Option<Time>,
}

/// The records of one object's pending commands.
#[derive(Debug, Default)]
pub(crate) struct OutcomeRecords {
    pending: BTreeMap<LogIndex, PendingCommand>,
    preparation: Preparation,
    /// The fragments so far of an incomplete batch.
    fragments: Vec<u8>,
    /// The version of the last successful upgrade since the start or the last snapshot.
    pub(crate) upgraded: u32,
    /// The log index, the version and the reason, if the last upgrade has failed.
    pub(crate) upgrade_error: Option<(LogIndex, u32, String)>,
    retry: Option<UpgradeRetry>,
}

impl OutcomeRecords {
    /// Notes that the command at this index needs a record.
    pub(super) fn expect(&mut self, index: LogIndex, upgrade: Option<u32>, level: Level) {
        let prepare_step = if level >= Level::STATEMENT_RECORDS { PREPARE_STATEMENTS } else { PREPARE };
        self.pending.insert(index, PendingCommand { upgrade, prepare_step, record: None });
    }

    /// Takes a fragment. It is ignored if a snapshot has replaced the earlier ones, and so their commands.
    pub(super) fn add_fragment(&mut self, fragment: &[u8]) {
        let Some((offset, rest)) = fragment.split_first_chunk() else { return };
        let Some((total, bytes)) = rest.split_first_chunk() else { return };
        match u64::from_le_bytes(*offset) {
            0 => self.fragments = bytes.to_vec(),
            offset if offset == self.fragments.len() as u64 => self.fragments.extend_from_slice(bytes),
            _ => return,
        }
        if self.fragments.len() as u64 == u64::from_le_bytes(*total) {
            let records = core::mem::take(&mut self.fragments);
            self.add(&records);
        }
    }

    /// Takes the records of a log entry. Those of commands that a snapshot has replaced are ignored.
    pub(super) fn add(&mut self, mut records: &[u8]) {
        self.fragments = Vec::new();
        while let Some((index, rest)) = records.split_first_chunk()
            && let Some((length, rest)) = rest.split_first_chunk()
            && let Some((record, rest)) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)
        {
            if let Some(command) = self.pending.get_mut(&LogIndex(u64::from_le_bytes(*index))) {
                command.record.get_or_insert_with(|| Bytes::copy_from_slice(record));
            }
            records = rest;
        }
    }

    /// Whether the command at this index cannot be applied before a later entry is dispatched.
    pub(crate) fn lacks_record(&self, index: LogIndex) -> bool {
        self.pending.get(&index).is_some_and(|command| command.record.is_none())
    }

    /// Returns the requests for the first of these commands, all with the same step. Returns none if they
    /// must wait for their records. `leads` is the term if this server may prepare.
    pub(super) fn next_requests(&mut self, commands: &[Committed<'_>], leads: Option<Term>) -> Vec<Bytes> {
        let Some(first) = commands.first() else { return Vec::new() };
        let kind @ (step, is_upgrade) = self.kind_of(first.index);
        self.preparation = match (step, leads, &self.preparation) {
            (DIRECT | COMMIT, ..) => Preparation::Idle,
            (_, Some(term), Preparation::Ready(of, _) | Preparation::Appended(of)) if term == *of => {
                return Vec::new();
            }
            (_, Some(term), _) => Preparation::Running(term),
            (_, None, _) => return Vec::new(),
        };
        let batch = commands.iter().take(if is_upgrade { 1 } else { usize::MAX });
        let request = |committed: &Committed<'_>| {
            let record = self.pending.get(&committed.index).and_then(|command| command.record.as_deref());
            let record = record.unwrap_or_default();
            let length = (record.len() as u32).to_le_bytes();
            [&[step, u8::from(is_upgrade)], &length[..], record, committed.command].concat().into()
        };
        batch.take_while(|committed| self.kind_of(committed.index) == kind).map(request).collect()
    }

    /// The next step of a command, and whether it is an upgrade.
    fn kind_of(&self, index: LogIndex) -> (u8, bool) {
        self.pending.get(&index).map_or((DIRECT, false), |command| {
            (if command.record.is_some() { COMMIT } else { command.prepare_step }, command.upgrade.is_some())
        })
    }

    pub(super) fn is_preparing(&self) -> bool {
        matches!(self.preparation, Preparation::Running(_) | Preparation::Abandoned)
    }

    /// Whether the object prepares records that the leader of this term will ignore.
    pub(super) fn is_discarded(&self, term: Term) -> bool {
        self.is_preparing() && !matches!(self.preparation, Preparation::Running(of) if of == term)
    }

    pub(super) fn abandon_preparation(&mut self) {
        if self.is_preparing() {
            self.preparation = Preparation::Abandoned;
        }
    }

    /// Takes the records that the object has prepared, up to the first deferred command.
    pub(super) fn prepared(&mut self, records: impl Iterator<Item = (LogIndex, Bytes)>) {
        let Preparation::Running(term) = core::mem::take(&mut self.preparation) else { return };
        let mut encoded = Vec::new();
        for (index, record) in records {
            if record.is_empty() && !encoded.is_empty() {
                break;
            }
            encoded.extend(index.0.to_le_bytes());
            encoded.extend((record.len() as u32).to_le_bytes());
            encoded.extend_from_slice(&record);
        }
        self.preparation = Preparation::Ready(term, encoded);
    }

    /// Whether the leader of this term has records to append. Those of an earlier term are void: another
    /// leader may have decided these commands.
    pub(crate) fn is_ready(&self, term: Term) -> bool {
        matches!(self.preparation, Preparation::Ready(of, _) if of == term)
    }

    /// Returns the records to append, once.
    pub(super) fn take_ready(&mut self, term: Term) -> Option<Vec<u8>> {
        let Preparation::Ready(of, records) = &mut self.preparation else { return None };
        let records = (*of == term).then(|| core::mem::take(records))?;
        self.preparation = Preparation::Appended(term);
        Some(records)
    }

    /// Drops the commands that a snapshot at this index includes, and what the object had prepared.
    pub(super) fn skip_to(&mut self, index: LogIndex) {
        self.pending = self.pending.split_off(&index.next());
        self.preparation = Preparation::Idle;
        self.upgrade_error = None;
    }

    /// Notes the final answer to a command.
    pub(super) fn completed(&mut self, index: LogIndex, result: &[u8]) {
        let Some(version) = self.pending.remove(&index).and_then(|command| command.upgrade) else { return };
        self.upgrade_error =
            (!result.is_empty()).then(|| (index, version, String::from_utf8_lossy(result).into()));
        if result.is_empty() {
            self.upgraded = version;
            self.retry = None;
        }
    }

    /// The log index of the upgrade that the object has yet to complete.
    pub(crate) fn pending_upgrade(&self) -> Option<LogIndex> {
        self.pending.iter().find_map(|(index, command)| command.upgrade.map(|_| *index))
    }

    /// Whether the leader of this term appends an upgrade now. Each leader tries at once: its code may be
    /// new.
    pub(crate) fn begin_upgrade(&mut self, term: Term, now: Time) -> bool {
        if self.pending_upgrade().is_some() {
            return false;
        }
        let backoff = match &mut self.retry {
            Some(retry) if retry.term == term => {
                if now < *retry.due.get_or_insert(now + retry.backoff) {
                    return false;
                }
                MAX_RETRY.min(retry.backoff * 2)
            }
            _ => FIRST_RETRY,
        };
        self.retry = Some(UpgradeRetry { term, backoff, due: None });
        true
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;

    static COMMAND: Bytes = Bytes::from_static(b"c");

    fn requests(records: &mut OutcomeRecords, indexes: &[u64], leads: Option<u64>) -> Vec<Bytes> {
        let committed = |index: &u64| Committed { index: LogIndex(*index), command: &COMMAND };
        records.next_requests(&indexes.iter().map(committed).collect::<Vec<_>>(), leads.map(Term))
    }

    fn prepare(records: &mut OutcomeRecords, index: u64, record: &'static str) {
        records.prepared([(LogIndex(index), Bytes::from(record))].into_iter());
    }

    #[test]
    fn a_command_is_committed_only_with_the_record_from_the_log() {
        let mut records = OutcomeRecords::default();
        records.expect(LogIndex(2), None, Level::OUTCOME_RECORDS);
        assert_eq!(requests(&mut records, &[1, 2], None), vec![&b"\0\0\0\0\0\0c"[..]], "from before level 5");
        assert!(requests(&mut records, &[2], None).is_empty(), "a follower waits");
        assert_eq!(requests(&mut records, &[2], Some(1)), vec![&b"\x01\0\0\0\0\0c"[..]]);
        prepare(&mut records, 2, "r");
        let entry = records.take_ready(Term(1)).unwrap();
        assert_eq!(entry, b"\x02\0\0\0\0\0\0\0\x01\0\0\0r");
        assert!(records.take_ready(Term(1)).is_none());
        assert!(requests(&mut records, &[2], Some(1)).is_empty(), "the leader waits too");
        records.add(&entry[..entry.len() - 1]);
        assert!(records.lacks_record(LogIndex(2)));
        records.add(&entry);
        records.expect(LogIndex(4), None, Level::OUTCOME_RECORDS);
        assert_eq!(requests(&mut records, &[2, 4], Some(1)), vec![&b"\x02\0\x01\0\0\0rc"[..]]);
    }

    #[test]
    fn deferred_commands_are_prepared_after_the_others_are_committed() {
        let mut records = OutcomeRecords::default();
        (2..=3).for_each(|index| records.expect(LogIndex(index), None, Level::STATEMENT_RECORDS));
        assert_eq!(requests(&mut records, &[2, 3], Some(1)), vec![&b"\x03\0\0\0\0\0c"[..]; 2]);
        records.prepared([(LogIndex(2), Bytes::from("r")), (LogIndex(3), Bytes::new())].into_iter());
        let entry = records.take_ready(Term(1)).unwrap();
        records.add(&entry);
        assert_eq!(requests(&mut records, &[2, 3], Some(1)), vec![&b"\x02\0\x01\0\0\0rc"[..]]);
        assert_eq!(requests(&mut records, &[3], Some(1)), vec![&b"\x03\0\0\0\0\0c"[..]]);
    }

    #[test]
    fn fragments_take_effect_only_together() {
        let fragments = |record: &[u8]| {
            let encoded = [b"\x02\0\0\0\0\0\0\0\x03\0\0\0", record].concat();
            split(&Address::shared("db").unwrap(), &encoded, 7)
        };
        let (old, new) = (fragments(b"old"), fragments(b"new"));
        assert_eq!(new[2], &b"\xff\x08\x02db\x0e\0\0\0\0\0\0\0\x0f\0\0\0\0\0\0\0w"[..], "the format");
        let mut records = OutcomeRecords::default();
        records.expect(LogIndex(2), None, Level::STATEMENT_RECORDS);
        for fragment in old[1..].iter().chain(&old[..2]).chain(&new) {
            assert!(records.lacks_record(LogIndex(2)));
            records.add_fragment(&fragment[5..]);
        }
        assert!(requests(&mut records, &[2], None)[0].ends_with(b"newc"));
    }

    #[test]
    fn records_of_an_earlier_term_are_prepared_again() {
        let mut records = OutcomeRecords::default();
        records.expect(LogIndex(2), None, Level::OUTCOME_RECORDS);
        requests(&mut records, &[2], Some(1));
        prepare(&mut records, 2, "old");
        assert!(!records.is_ready(Term(3)) && records.take_ready(Term(3)).is_none());
        assert_eq!(requests(&mut records, &[2], Some(3)).len(), 1);
        prepare(&mut records, 2, "new");
        assert!(records.take_ready(Term(3)).unwrap().ends_with(b"new"));
    }

    #[test]
    fn a_failed_upgrade_is_retried_after_a_backoff_or_by_a_new_leader() {
        let mut records = OutcomeRecords::default();
        let later = Time::ZERO + MAX_RETRY;
        assert!(records.begin_upgrade(Term(1), Time::ZERO));
        records.expect(LogIndex(2), Some(2), Level::OUTCOME_RECORDS);
        assert!(!records.begin_upgrade(Term(2), later), "one is pending");
        records.completed(LogIndex(2), b"a typo");
        assert_eq!(
            (records.upgraded, records.upgrade_error.clone()),
            (0, Some((LogIndex(2), 2, "a typo".into())))
        );
        assert!(!records.begin_upgrade(Term(1), later));
        assert!(records.begin_upgrade(Term(1), later + FIRST_RETRY));
        assert!(records.begin_upgrade(Term(2), later + FIRST_RETRY));
        records.expect(LogIndex(5), Some(2), Level::OUTCOME_RECORDS);
        records.completed(LogIndex(5), b"");
        assert_eq!((records.upgraded, records.upgrade_error), (2, None));
    }
}
