//! Reports what an import has done to existing keys.

use raft_common::export_format::Record;
use serde_json::json;

use crate::client::args::{ImportArgs, OutputFormat};
use crate::client::format::{either, key_count};
use crate::client::stdio::warn;
use crate::failure::print_notice;

/// What became of the records.
#[derive(Default)]
pub(super) struct Summary<'a> {
    pub(super) created: usize,
    pub(super) changed: usize,
    pub(super) unchanged: usize,
    /// The existing keys that `--if-absent` has left alone.
    pub(super) skipped: usize,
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

/// A verb for an import, and for a dry run.
type Verb = (&'static str, &'static str);

const CHANGE: Verb = ("changed", "would change");
const KEEP: Verb = ("kept", "would keep");
const REMOVE: Verb = ("removed", "would remove");
const REPLACE: Verb = ("replaced", "would replace");
const SKIP: Verb = ("skipped", "would skip");

/// For each effect, what happened and an explanation.
const WARNINGS: [(Effect, Verb, &str, &str); 4] = [
    (
        Effect::ChangedLeasedValue,
        CHANGE,
        "the value",
        "the owner of its lease may have set it since the export",
    ),
    (Effect::ChangedType, CHANGE, "the type", r#"a string needs quotes, and bytes need {"$base64":"…"}"#),
    (Effect::RemovedLease, REMOVE, "the existing lease", "it has no `ttl_ms`"),
    (Effect::ReplacedLease, REPLACE, "the existing lease", "it has `ttl_ms`, and does not name that lease"),
];

impl<'a> Summary<'a> {
    pub(super) fn add(&mut self, other: Summary<'a>) {
        self.created += other.created;
        self.changed += other.changed;
        self.unchanged += other.unchanged;
        self.skipped += other.skipped;
        self.kept_leases += other.kept_leases;
        self.released_locks += other.released_locks;
        self.effects.extend(other.effects);
    }

    /// Prints to stderr. It prints nothing for new keys, or for unchanged ones without a lease.
    pub(super) fn report(&self, is_dry_run: bool) {
        let Summary { changed, kept_leases, released_locks, effects, .. } = self;
        let verb = |(done, planned): Verb| if is_dry_run { planned } else { done };
        if *changed > 0 && !is_dry_run {
            print_notice(self.counts());
        }
        if *kept_leases > 0 {
            let count = key_count(*kept_leases as u64);
            print_notice(format!("{} the existing lease of {count}, instead of `ttl_ms`", verb(KEEP)));
        }
        if *released_locks > 0 {
            let count = key_count(*released_locks as u64);
            print_notice(format!("{} {count} of locks that are no longer held", verb(SKIP)));
        }
        for (effect, action, what, explanation) in WARNINGS {
            let mut records = effects.iter().filter(|(found, _)| *found == effect);
            let Some((_, first)) = records.next() else { continue };
            let count = key_count(1 + records.count() as u64);
            warn(format!("{} {what} of {count}, starting with {first}: {explanation}", verb(action)));
        }
    }

    /// Returns the output of a complete import of `total` records.
    pub(super) fn result(&self, total: usize, args: &ImportArgs, output: OutputFormat) -> Vec<u8> {
        let Summary { created, changed, unchanged, skipped, .. } = self;
        let count = if args.if_absent { *created } else { total };
        let keys = key_count(count as u64);
        let existing = format!("{skipped} that {}", if *skipped == 1 { "exists" } else { "exist" });
        let text = match (args.dry_run, args.if_absent) {
            (false, false) => format!("imported {keys}"),
            (false, true) => format!("imported {keys}, skipped {existing}"),
            (true, false) => format!("would import {keys}: {}", self.counts()),
            (true, true) => format!("would import {keys}, and skip {existing}"),
        };
        let json = json!({
            "success": true, "count": count, "new": created, "changed": changed, "unchanged": unchanged,
            "skipped": skipped,
        });
        either(output, text, json)
    }

    fn counts(&self) -> String {
        format!("{} changed, {} new, {} unchanged", self.changed, self.created, self.unchanged)
    }
}
