//! The lease clock: a replicated count of the time in which the cluster has been available, from
//! [`Level::LEASE_CLOCK`](crate::types::Level::LEASE_CLOCK) on. With it, a lease's age survives restarts.
//!
//! While leases exist, the leader appends *ticks*. Each names the previous tick, and has the time that the
//! leader has measured since. A tick counts only if no other has followed that one, so no time counts twice.
//!
//! A renewal counts from the *next* tick, because the previous one was appended before it. So the clock keeps
//! its reading at each tick that follows the last renewal of some lease. A tick changes no lease.

use alloc::collections::BTreeMap;
use core::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::encoding;
use crate::hash;
use crate::snapshot::{FrozenMap, PIECE_BYTES, ScanControl};
use crate::types::LogIndex;

/// The clock without its earlier readings. It is in the first piece of a snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ClockHead {
    /// The revision of the last tick or reset. Zero if there was none.
    last_tick: LogIndex,
    /// The sum of the times of all ticks.
    micros: u64,
    /// The wrapping sum of the digests of the readings.
    digest: u64,
}

/// What the clock showed at a tick.
#[derive(Clone, Copy, Debug)]
struct Reading {
    micros: u64,
    /// The number of leases that count from this tick. A restore counts them again.
    leases: u64,
}

impl Reading {
    fn digest(&self, tick: LogIndex) -> u64 {
        hash::of_words([tick.0, self.micros])
    }
}

/// The replicated state of the clock.
#[derive(Debug, Default)]
pub(super) struct LeaseClock {
    head: ClockHead,
    /// By the revision of the tick.
    readings: BTreeMap<LogIndex, Reading>,
    /// The number of leases that count from any of the readings. The others wait for the next tick.
    leases: u64,
    /// Set while a snapshot is taken.
    frozen: Option<FrozenMap<LogIndex, Reading>>,
}

impl LeaseClock {
    /// Begins to restore a clock. Its readings follow, and then the leases.
    pub(super) fn restoring(head: ClockHead) -> LeaseClock {
        LeaseClock { head, ..LeaseClock::default() }
    }

    pub(super) fn last_tick(&self) -> LogIndex {
        self.head.last_tick
    }

    /// Executes a tick with this revision, in a store with this many leases.
    pub(super) fn tick(&mut self, revision: LogIndex, elapsed_micros: u64, leases: u64) {
        self.head.last_tick = revision;
        self.head.micros = self.head.micros.saturating_add(elapsed_micros);
        if leases > self.leases {
            let reading = Reading { micros: self.head.micros, leases: leases - self.leases };
            self.head.digest = self.head.digest.wrapping_add(reading.digest(revision));
            self.readings.insert(revision, reading);
            self.leases = leases;
        }
    }

    /// Makes all leases count from the next tick. Ticks that are in the log already do not count.
    pub(super) fn reset(&mut self, revision: LogIndex) {
        let readings = core::mem::take(&mut self.readings);
        if let Some(frozen) = &mut self.frozen {
            readings.iter().for_each(|(tick, reading)| frozen.save(tick, Some(reading)));
        }
        self.head = ClockHead { last_tick: revision, ..ClockHead::default() };
        self.leases = 0;
    }

    /// The time from a renewal at this revision to the last tick. `None` if no tick has followed it.
    pub(super) fn age(&self, kept: LogIndex) -> Option<Duration> {
        let (_, reading) = self.readings.range(kept..).next()?;
        Some(Duration::from_micros(self.head.micros.saturating_sub(reading.micros)))
    }

    /// Notes a lease that was last renewed at this revision.
    pub(super) fn add(&mut self, kept: LogIndex) {
        if let Some((_, reading)) = self.readings.range_mut(kept..).next() {
            reading.leases += 1;
            self.leases += 1;
        }
    }

    /// Notes that a lease which was last renewed at this revision has ended, or is renewed again.
    pub(super) fn remove(&mut self, kept: LogIndex) {
        let Some((&tick, reading)) = self.readings.range_mut(kept..).next() else { return };
        reading.leases -= 1;
        self.leases -= 1;
        if reading.leases == 0 {
            if let Some(frozen) = &mut self.frozen {
                frozen.save(&tick, Some(reading));
            }
            self.head.digest = self.head.digest.wrapping_sub(reading.digest(tick));
            self.readings.remove(&tick);
        }
    }

    pub(super) fn digest(&self) -> u64 {
        hash::of_words([self.head.last_tick.0, self.head.micros, self.head.digest])
    }

    /// Begins a snapshot.
    pub(super) fn freeze(&mut self) -> ClockHead {
        self.frozen = Some(FrozenMap::new(&self.readings));
        self.head
    }

    pub(super) fn thaw(&mut self) {
        self.frozen = None;
    }

    /// Returns the next piece with readings, or `None` after the last one.
    pub(super) fn next_piece(&mut self, head: [u8; 2]) -> Option<Bytes> {
        let mut piece = head.to_vec();
        let has_more = self.frozen.as_mut()?.read(&self.readings, usize::MAX, |tick, reading| {
            piece = encoding::append(&(tick, reading.micros), core::mem::take(&mut piece));
            if piece.len() >= PIECE_BYTES { ScanControl::Enough } else { ScanControl::More }
        });
        if !has_more {
            self.frozen = None;
        }
        (piece.len() > head.len()).then(|| piece.into())
    }

    /// Adds the readings of a piece. Returns `None` if they cannot be read.
    pub(super) fn restore_piece(&mut self, mut piece: &[u8]) -> Option<()> {
        // `raise_revision` resets the clock of a backup, and can change only the first piece.
        while !piece.is_empty() && self.head != ClockHead::default() {
            let ((tick, micros), rest) = postcard::take_from_bytes(piece).ok()?;
            self.readings.insert(tick, Reading { micros, leases: 0 });
            piece = rest;
        }
        Some(())
    }

    /// Whether the restored readings are those of the first piece, and each has a lease.
    pub(super) fn is_complete(&self) -> bool {
        let digests = self.readings.iter().map(|(tick, reading)| reading.digest(*tick));
        digests.fold(0, u64::wrapping_add) == self.head.digest
            && self.readings.values().all(|reading| reading.leases > 0)
    }
}
