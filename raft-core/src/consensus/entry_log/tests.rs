//! Tests of the log in memory.

use super::*;
use crate::entry::Payload;

fn log(terms: &[u64]) -> EntryLog {
    let entry = |(i, term): (usize, &u64)| Entry {
        index: LogIndex(i as u64 + 1),
        term: Term(*term),
        payload: Payload::Noop,
    };
    EntryLog::new(terms.iter().enumerate().map(entry).collect())
}

fn push(log: &mut EntryLog, term: u64) {
    log.append(Entry { index: log.last_index().next(), term: Term(term), payload: Payload::Noop });
}

#[test]
fn a_late_disk_completion_does_not_make_truncated_entries_durable() {
    let mut log = log(&[1]);
    push(&mut log, 1);
    push(&mut log, 1);
    assert_eq!(log.take_unwritten(usize::MAX).count(), 2);
    let given = log.written();
    log.truncate(LogIndex(2));
    push(&mut log, 2);
    log.note_durable(given);
    assert_eq!(log.durable(), LogIndex(1), "the entry of term 2 was never given to the disk");
    assert_eq!(log.take_unwritten(usize::MAX).next().map(|entry| entry.term), Some(Term(2)));
}

#[test]
fn batches_are_bounded_but_never_empty() {
    let mut log = log(&[]);
    for _ in 0..5 {
        push(&mut log, 1);
    }
    assert_eq!(log.batch(LogIndex(1), 0).len(), 1);
    assert_eq!(log.batch(LogIndex(1), 2 * Entry::OVERHEAD).len(), 2);
    assert_eq!(log.batch(LogIndex(4), usize::MAX).len(), 2);
    assert!(log.batch(LogIndex(6), usize::MAX).is_empty());
}

#[test]
fn entries_are_contiguous_across_chunks() {
    let many = 3 * CHUNK_ENTRIES as u64;
    let mut log = log(&[]);
    for n in 1..=many {
        push(&mut log, n / 100);
    }
    for cut in [many, 2 * CHUNK_ENTRIES as u64 + 1, 2 * CHUNK_ENTRIES as u64, CHUNK_ENTRIES as u64 + 7, 1] {
        let indexes = |from: u64, to: u64| -> Vec<u64> {
            log.range(LogIndex(from)..=LogIndex(to)).map(|entry| entry.index.0).collect()
        };
        assert_eq!(indexes(1, many), (1..=log.last_index().0).collect::<Vec<_>>());
        assert_eq!(
            indexes(cut.saturating_sub(2), cut),
            (cut.saturating_sub(2).max(1)..=cut).collect::<Vec<_>>()
        );
        assert!(indexes(many + 1, many + 9).is_empty());
        assert_eq!(log.last_index_at_most(LogIndex(cut), Term(1)).0, cut.min(199));
        log.truncate(LogIndex(cut));
        assert_eq!((log.last_index().0, log.get(LogIndex(cut))), (cut - 1, None));
        assert_eq!(log.last_term(), Term((cut - 1) / 100));
    }
}

#[test]
fn up_to_date_compares_terms_before_lengths() {
    let log = log(&[1, 1, 3]);
    assert!(log.is_up_to_date(Term(3), LogIndex(3)));
    assert!(log.is_up_to_date(Term(4), LogIndex(1)));
    assert!(!log.is_up_to_date(Term(3), LogIndex(2)));
    assert!(!log.is_up_to_date(Term(2), LogIndex(9)));
}

#[test]
fn the_last_index_that_may_agree() {
    let log = log(&[1, 1, 4, 4, 5]);
    assert_eq!(log.last_index_at_most(LogIndex(5), Term(4)), LogIndex(4));
    assert_eq!(log.last_index_at_most(LogIndex(9), Term(3)), LogIndex(2));
    assert_eq!(log.last_index_at_most(LogIndex(3), Term(9)), LogIndex(3));
    assert_eq!(log.last_index_at_most(LogIndex(5), Term(0)), LogIndex(0));
}

/// A durable log of the entries 1 to `last`, with a new term every 100 entries.
fn long(last: u64) -> EntryLog {
    let mut log = log(&[]);
    (1..=last).for_each(|n| push(&mut log, n / 100));
    let _ = log.take_unwritten(usize::MAX);
    log.note_durable(LogIndex(last));
    log
}

#[test]
fn compacted_entries_are_unknown_except_for_the_base() {
    let chunk = CHUNK_ENTRIES as u64;
    for base in [1, 7, chunk - 1, chunk, chunk + 1, 2 * chunk, 3 * chunk - 1, 3 * chunk] {
        let mut log = long(3 * chunk);
        log.compact(LogIndex(base));
        let id = EntryId { index: LogIndex(base), term: Term(base / 100) };
        assert_eq!((log.base(), log.first_index()), (id, LogIndex(base + 1)));
        assert_eq!((log.get(LogIndex(base)), log.term_at(LogIndex(base - 1))), (None, None));
        assert!(log.holds(id) && !log.holds(EntryId { term: id.term.next(), ..id }));
        assert_eq!(log.last_term(), Term(3 * chunk / 100));
        let indexes: Vec<u64> = log.range(LogIndex(1)..=log.last_index()).map(|e| e.index.0).collect();
        assert_eq!(indexes, (base + 1..=3 * chunk).collect::<Vec<_>>());
        assert!(log.batch(LogIndex(base), usize::MAX).is_empty());
        let agreeing = LogIndex(base.max(99.min(base + 5)));
        assert_eq!(log.last_index_at_most(LogIndex(base + 5), Term(0)), agreeing);
        push(&mut log, 200);
        log.truncate(LogIndex(base + 1));
        assert_eq!((log.last_index().0, log.last_term()), (base, id.term));
        push(&mut log, 200);
        assert_eq!(log.get(LogIndex(base + 1)).map(|entry| entry.term), Some(Term(200)));
    }
}

#[test]
fn only_durable_entries_are_compacted() {
    let mut log = long(10);
    push(&mut log, 1);
    log.compact(LogIndex(11));
    assert_eq!((log.base().index, log.last_index()), (LogIndex(10), LogIndex(11)));
    log.compact(LogIndex(4));
    assert_eq!(log.base().index, LogIndex(10), "it never comes back");
}

#[test]
#[should_panic(expected = "what is committed is never removed")]
fn nothing_is_truncated_before_the_base() {
    let mut log = long(10);
    log.compact(LogIndex(5));
    log.truncate(LogIndex(5));
}

#[test]
fn memory_is_freed_incrementally() {
    let chunk = CHUNK_ENTRIES as u64;
    let mut log = long(3 * chunk);
    log.compact(LogIndex(3 * chunk - 1));
    for left in [3, 2, 1] {
        assert_eq!(log.chunks.len(), left);
        assert!(log.has_to_free(usize::MAX, LogIndex::ZERO));
        log.free_some();
    }
    assert!(!log.has_to_free(usize::MAX, LogIndex::ZERO));
    assert_eq!(
        (log.chunks.len(), log.cold(), log.resident_bytes),
        (1, LogIndex(3 * chunk - 1), Entry::OVERHEAD + MEMORY_OVERHEAD)
    );
    log.restart(EntryId { index: LogIndex(4 * chunk), term: Term(500) });
    log.free_needless(0, LogIndex::ZERO);
    assert!(log.retired.is_empty());
}

fn command(index: u64, bytes: usize) -> Entry {
    let data = alloc::vec![7; bytes].into();
    let payload = Payload::Command(crate::entry::Command { session: None, data });
    Entry { index: LogIndex(index), term: Term(1 + index / 10), payload }
}

/// Large values are what fills the memory, long before there is a chunk of them.
#[test]
fn only_the_latest_bytes_stay_in_memory() {
    const VALUE: usize = 1 << 20;
    let mut log = log(&[]);
    let space = 10 * VALUE;
    (1..=50).for_each(|n| log.append(command(n, VALUE)));
    log.free_needless(space, LogIndex(50));
    assert_eq!(log.cold(), LogIndex::ZERO, "nothing is durable");
    let _ = log.take_unwritten(usize::MAX);
    log.note_durable(LogIndex(45));
    log.free_needless(space, LogIndex(30));
    assert_eq!(log.cold(), LogIndex(4), "not too many at a time");
    while log.has_to_free(space, LogIndex(30)) {
        log.free_needless(space, LogIndex(30));
    }
    assert_eq!(log.cold(), LogIndex(30), "the others are not applied");
    while log.has_to_free(space, LogIndex(50)) {
        log.free_needless(space, LogIndex(50));
    }
    assert!(log.resident_bytes <= space && log.resident_bytes > space - VALUE);
    let held: usize = log.chunks.iter().flatten().map(Entry::cost).sum();
    assert!(held < space + 50 * Entry::OVERHEAD);
    let cold = log.cold();
    assert_eq!((log.get(cold), log.term_at(LogIndex(20)), log.base().index.0), (None, Some(Term(3)), 0));
    assert_eq!(log.range(LogIndex(1)..=LogIndex(50)).next().map(|entry| entry.index), Some(cold.next()));
    assert_eq!(log.last_index_at_most(LogIndex(50), Term(2)), LogIndex(19));

    assert!(log.batch(LogIndex(20), VALUE).is_empty() && log.must_recall(LogIndex(20)));
    log.recall((18..=22).map(|n| command(n, VALUE)).collect());
    assert!(!log.must_recall(LogIndex(20)) && log.must_recall(LogIndex(23)));
    let indexes: Vec<u64> = log.batch(LogIndex(20), 3 * VALUE).iter().map(|entry| entry.index.0).collect();
    assert_eq!(indexes, [20, 21]);
    assert!(log.batch(LogIndex(23), VALUE).is_empty());
    log.recall((cold.0 - 1..=cold.0 + 3).map(|n| command(n, VALUE)).collect());
    assert_eq!(log.recalled().0.last().map(|entry| entry.index), Some(cold), "later ones may be replaced");
    log.truncate(LogIndex(46));
    assert_eq!(log.resident_bytes, log.range(LogIndex(1)..=LogIndex(50)).map(memory_cost).sum::<usize>());
}

#[test]
fn small_entries_count_with_their_overhead() {
    let (space, last) = (100 << 10, LogIndex(1000));
    let mut log = EntryLog::new((1..=last.0).map(|n| command(n, 10)).collect());
    log.free_needless(space, last);
    let resident = log.range(LogIndex(1)..=last).len();
    assert!((90..100).contains(&resident), "{resident} entries remain");
}

#[test]
fn a_log_starts_over_after_a_snapshot() {
    let mut log = long(10);
    push(&mut log, 1);
    let given = LogIndex(11);
    let _ = log.take_unwritten(usize::MAX);
    let base = EntryId { index: LogIndex(8), term: Term(3) };
    log.restart(base);
    assert_eq!((log.base(), log.last_index(), log.last_term()), (base, base.index, base.term));
    log.note_durable(given);
    assert_eq!((log.written(), log.durable()), (base.index, base.index), "an answer that comes late");
    push(&mut log, 3);
    assert_eq!(log.take_unwritten(usize::MAX).count(), 1);
    let entries = log.range(LogIndex(1)..=LogIndex(9)).cloned().collect();
    assert_eq!(EntryLog::after(base, entries).last_index(), LogIndex(9));
}

#[test]
fn snapshots_older_than_the_installed_one_are_ignored() {
    let base = EntryId { index: LogIndex(7), term: Term(2) };
    let log = EntryLog::after(base, Vec::new());
    assert!(log.follows(LogIndex(7)) && !log.follows(LogIndex(6)));
    // A replay keeps every snapshot that the recorded replica kept, though it has less of the log.
    let replayed = EntryLog::for_replay(base, LogIndex(6));
    assert!(replayed.follows(LogIndex(6)) && !replayed.follows(LogIndex(5)));
}

#[test]
fn deferred_entries_are_freed_as_new_ones_are_appended() {
    let entry = |index| Entry { index: LogIndex(index), term: Term(1), payload: Payload::Noop };
    let mut log = EntryLog::new((1..=10).map(entry).collect());
    log.compact(LogIndex(8));
    log.defer_freeing();
    assert!(!log.has_to_free(usize::MAX, LogIndex(10)));
    (11..=13).for_each(|index| log.append(entry(index)));
    log.free_some();
    assert_eq!(log.cold, LogIndex(3));
    log.end_deferred_freeing();
    log.free_some();
    assert_eq!(log.cold, LogIndex(8));
}

#[test]
fn only_unneeded_entries_get_less_space() {
    let last = LogIndex(1000);
    let remaining = |space, replicated, unneeded| {
        let mut log = EntryLog::new((1..=last.0).map(|n| command(n, 10)).collect());
        let [replicated, unneeded] = [replicated, unneeded].map(LogIndex);
        log.evict(Retention { space, evictable: last, replicated, unneeded }, drop);
        log.range(LogIndex(1)..=last).len()
    };
    let space = 160 * memory_cost(&command(1, 10));
    assert_eq!(remaining(space, 1000, 1000), 10);
    assert_eq!(remaining(space, 1000, 0), 160, "a follower");
    assert_eq!(remaining(space, 1000, 900), 100, "an object has not settled the others");
    assert_eq!(remaining(space, 500, 500), 500, "a member lacks the others");
    assert_eq!(remaining(usize::MAX, 1000, 1000), 1000);
}

#[test]
fn cold_entries_keep_only_their_terms() {
    let last = 3 * CHUNK_ENTRIES as u64;
    let term = |index| command(index, 0).term;
    let mut log = EntryLog::new((1..=last).map(|n| command(n, 0)).collect());
    log.evict_through(LogIndex(last - 1));
    assert_eq!(log.chunks.len(), 1);
    log.evict_through(LogIndex(last));
    assert_eq!(log.chunks.len(), 0);
    (last + 1..=last + 20).for_each(|n| log.append(command(n, 0)));
    log.truncate(LogIndex(last + 1));
    assert_eq!(log.last_term(), term(last));
    log.append(command(last + 1, 0));
    log.compact(LogIndex(25));
    for index in 1..=last + 1 {
        assert_eq!(log.term_at(LogIndex(index)), (index >= 25).then(|| term(index)), "at {index}");
    }
    assert_eq!(log.get(LogIndex(last + 1)), Some(&command(last + 1, 0)));
}
