//! Counts the store's work, so that the replica can spread it over its turns, and limits the work that cannot
//! be spread. A unit is the work of visiting one key.
//!
//! The counts depend only on the replicated state and the request. So a replay of a recording pauses where
//! the original did, and all servers refuse the same transactions.

use core::sync::atomic::{AtomicU64, Ordering};

use super::operation::Refusal;
use crate::state_machine::TURN_WORK;

/// The work of setting or deleting a key, or of renewing a lease.
pub(super) const CHANGE_WORK: u64 = 16;
/// The work of returning a key or a lease.
pub(super) const RESULT_WORK: u64 = 4;
/// The fixed charge for a query that searches the history, whose length differs between servers.
pub(super) const HISTORY_WORK: u64 = TURN_WORK / 2;

/// The work of copying or hashing bytes.
pub(super) fn of_bytes(bytes: usize) -> u64 {
    bytes as u64 / 256
}

/// The work done so far. Queries add to it through a shared reference.
#[derive(Debug, Default)]
pub(super) struct WorkMeter(AtomicU64);

impl WorkMeter {
    pub(super) fn done(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub(super) fn add(&self, units: u64) {
        self.set(self.done() + units);
    }

    pub(super) fn set(&self, units: u64) {
        self.0.store(units, Ordering::Relaxed);
    }
}

/// The maximum work for the conditions and counts of one transaction.
pub(super) const MAX_SCAN_WORK: u64 = 500_000;

/// What a transaction may still spend on conditions and counts. From cluster version 5 on, the charges decide
/// the results of commands, so they are part of the log's format.
pub(super) struct ScanBudget<'a> {
    left: u64,
    meter: &'a WorkMeter,
}

impl ScanBudget<'_> {
    pub(super) fn new(meter: &WorkMeter, is_limited: bool) -> ScanBudget<'_> {
        ScanBudget { left: if is_limited { MAX_SCAN_WORK } else { u64::MAX }, meter }
    }

    /// Charges for a condition or an operation, which begins with a search.
    pub(super) fn search(&mut self) -> Result<(), Refusal> {
        self.spend(4)
    }

    /// Charges for comparing one key, with a value of this length.
    pub(super) fn compare(&mut self, bytes: usize) -> Result<(), Refusal> {
        self.spend(1 + bytes as u64 / 64)
    }

    /// Charges for counting a range in a store with this many keys.
    pub(super) fn count(&mut self, keys: usize) -> Result<(), Refusal> {
        self.spend(of_count(keys))
    }

    fn spend(&mut self, units: u64) -> Result<(), Refusal> {
        self.meter.add(units);
        self.left = self.left.checked_sub(units).ok_or(Refusal::TooManyKeys { most: MAX_SCAN_WORK })?;
        Ok(())
    }
}

/// The work of counting a range in a store with this many keys.
pub(super) fn of_count(keys: usize) -> u64 {
    128 + keys as u64 / 1024
}
