//! Dispatches the commands that are not for the store, and decides when the log has to wait for an object.

use bytes::Bytes;

use super::{Batch, Flow};
use crate::entry::{Command, Entry, Payload};
use crate::outcome::{CommandResult, Outcome};
use crate::parts::{DispatchOutcome, ObjectRequest, UNKNOWN};
use crate::replica::hash_chain::HashChain;
use crate::replica::sessions::DedupDecision;
use crate::types::LogIndex;

impl Batch<'_> {
    /// Whether this entry has to wait until the backlog, which is not empty, has shrunk.
    pub(super) fn must_wait(&mut self, entry: &Entry) -> bool {
        // A full backlog must not hold back the record or the removal that it waits for.
        if self.backlog.is_full() && !self.machine.awaits_record() && entry.index > self.backlog.last_removal
        {
            return true;
        }
        if self.machine.run_independently() {
            return false;
        }
        // Stored logs of lower levels must replay as they ran. Their sessions evict responses where a digest
        // is due, and look at the response to a command when it is retried.
        let Payload::Command(command) = &entry.payload else { return true };
        let original = command.session.as_deref().and_then(|step| self.sessions.original_of(step));
        HashChain::is_digest_due(LogIndex(entry.index.0 - 1))
            || original.is_some_and(|original| self.backlog.awaits(original))
    }

    /// Dispatches a command that is not for the store.
    pub(super) fn add_addressed(
        &mut self,
        entry: &Entry,
        command: &Command,
        addressed: ObjectRequest<'_>,
    ) -> Flow {
        self.run()?;
        let step = command.session.as_deref();
        if let Some(step) = step
            && let DedupDecision::Answer(mut outcome) =
                self.sessions.deduplicate(entry.index, step, &command.data)
        {
            if self.machine.is_for_removed(addressed) {
                // Only some servers may have the original's response.
                let result = CommandResult::Answer(Bytes::from_static(UNKNOWN));
                outcome = Outcome { index: entry.index, result };
            }
            self.not_executed(entry, outcome);
            return Flow::Continue(());
        }
        let reply = match self.machine.pass_on(entry.index, &command.data, addressed) {
            Ok(DispatchOutcome::Waits) => None,
            Ok(DispatchOutcome::Answer(reply)) => Some(reply),
            Ok(DispatchOutcome::Forget(before)) => {
                self.sessions.evict_results_before(before);
                Some(Bytes::new())
            }
            Ok(DispatchOutcome::Removed) => {
                self.chain.restart_at(entry.index);
                Some(Bytes::new())
            }
            Err(reason) => {
                self.failure = Some(reason);
                return Flow::Break(());
            }
        };
        let has_reply = reply.is_some();
        let outcome =
            Outcome { index: entry.index, result: CommandResult::Answer(reply.unwrap_or_default()) };
        if let Some(step) = step {
            self.sessions.executed(step, &command.data, &outcome);
        }
        // An object may still work on a new version.
        if has_reply && self.machine.applied(entry.index) == entry.index {
            self.done(entry, Some(outcome));
        } else {
            self.defer(entry, has_reply.then_some(outcome));
        }
        Flow::Continue(())
    }

    /// Completes a command that its session has answered. If it duplicates one that an object has not
    /// answered yet, it gets that answer later.
    pub(super) fn not_executed(&mut self, entry: &Entry, outcome: Outcome) {
        if matches!(outcome.result, CommandResult::Answer(_)) && self.backlog.awaits(outcome.index) {
            self.backlog.repeats(entry.index, outcome.index);
            self.defer(entry, None);
        } else {
            self.done(entry, Some(outcome));
        }
    }

    /// Completes an entry that cannot be settled yet.
    pub(super) fn defer(&mut self, entry: &Entry, outcome: Option<Outcome>) {
        let digest = self.digest_after(entry);
        self.backlog.push(entry, outcome.clone(), digest);
        self.record_dispatched(entry, outcome);
    }
}
