//! Reports what an import has done to existing keys.

use super::records::Record;
use crate::client::format::key_count;
use crate::client::stdio::warn;
use crate::failure::print_notice;

/// What became of the records.
#[derive(Default)]
pub(super) struct Summary<'a> {
    pub(super) created: usize,
    pub(super) changed: usize,
    pub(super) unchanged: usize,
    pub(super) kept_leases: usize,
    pub(super) released_locks: usize,
    /// The records with the effects that a user may not expect.
    pub(super) effects: Vec<(Effect, &'a Record)>,
}

/// An effect on an existing key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    ChangedLeasedValue,
    ChangedType,
    RemovedLease,
    ReplacedLease,
}

/// For each effect, what happened and an explanation.
const WARNINGS: [(Effect, &str, &str); 4] = [
    (
        Effect::ChangedLeasedValue,
        "changed the value",
        "the owner of its lease may have set it since the export",
    ),
    (Effect::ChangedType, "changed the type", r#"a string needs quotes, and bytes need {"$base64":"…"}"#),
    (Effect::RemovedLease, "removed the existing lease", "it has no `ttl_ms`"),
    (Effect::ReplacedLease, "replaced the existing lease", "it has `ttl_ms`, and does not name that lease"),
];

impl<'a> Summary<'a> {
    pub(super) fn add(&mut self, other: Summary<'a>) {
        self.created += other.created;
        self.changed += other.changed;
        self.unchanged += other.unchanged;
        self.kept_leases += other.kept_leases;
        self.released_locks += other.released_locks;
        self.effects.extend(other.effects);
    }

    /// Prints to stderr. It prints nothing for new keys, or for unchanged ones without a lease.
    pub(super) fn report(&self) {
        let Summary { created, changed, unchanged, kept_leases, released_locks, effects } = self;
        if *changed > 0 {
            print_notice(format!("{changed} changed, {created} new, {unchanged} unchanged"));
        }
        if *kept_leases > 0 {
            let count = key_count(*kept_leases as u64);
            print_notice(format!("kept the existing lease of {count}, instead of `ttl_ms`"));
        }
        if *released_locks > 0 {
            let count = key_count(*released_locks as u64);
            print_notice(format!("skipped {count} of locks that are no longer held"));
        }
        for (effect, what, explanation) in WARNINGS {
            let mut records = effects.iter().filter(|(found, _)| *found == effect);
            let Some((_, first)) = records.next() else { continue };
            let count = key_count(1 + records.count() as u64);
            warn(format!("{what} of {count}, starting with {first}: {explanation}"));
        }
    }
}
