//! Answers the operators that wait for a membership change.
//!
//! A change that is in the log continues under any leader (`consensus/membership.rs`). So if the leader is
//! lost, the task is sent to the next leader. That leader does not repeat completed steps, and answers once
//! the change in progress is complete.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::administration::ForwardedTask;
use super::{CommandOrigin, Replica};
use crate::consensus::{Change, ChangeRefused, ChangeState};
use crate::message::{RequestId, TaskOutcome};
use crate::task::{Task, TaskRefused, TaskResult};
use crate::types::Term;

/// A membership change that an operator waits for.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct AwaitedChange {
    pub(super) origin: CommandOrigin,
    change: Change,
    /// The term in which this leader began the change. `None` while the change has to wait, because the
    /// leader has just been elected.
    begun: Option<Term>,
}

/// The maximum number of requests that can wait for membership changes.
const MAX_AWAITED: usize = 256;

impl Replica {
    /// Begins a membership change. Only the leader calls this.
    pub(super) fn change_members(&mut self, origin: CommandOrigin, change: Change) {
        if self.administration.changes.len() >= MAX_AWAITED {
            return self.task_ends(origin, TaskOutcome::Overloaded);
        }
        match self.consensus.begin_change(&change) {
            Err(reason) if !reason.is_passing() => {
                self.task_ends(origin, TaskOutcome::Refused(TaskRefused::Change(reason)));
            }
            begun => {
                let begun = begun.is_ok().then(|| self.consensus.term());
                self.administration.changes.push(AwaitedChange { origin, change, begun });
            }
        }
    }

    /// Answers the operators whose changes have succeeded or failed, and begins those that had to wait.
    pub(super) fn settle_changes(&mut self) {
        if !self.administration.forwarded.is_empty() {
            self.settle_leader_removals();
        }
        if self.administration.changes.is_empty() {
            return;
        }
        let leads = self.consensus.leads();
        let term = self.consensus.term();
        let mut awaited = Vec::new();
        for AwaitedChange { origin, change, begun } in core::mem::take(&mut self.administration.changes) {
            match (begun, self.consensus.change_state(&change)) {
                (Some(_), ChangeState::Done) => {
                    let index = self.consensus.configuration_index();
                    self.task_ends(origin, TaskOutcome::Done(TaskResult::Changed { index }));
                }
                (Some(in_term), ChangeState::TakenBack) if leads && in_term == term => {
                    let reason = TaskRefused::Change(ChangeRefused::TakenBack);
                    self.task_ends(origin, TaskOutcome::Refused(reason));
                }
                (Some(in_term), _) if leads && in_term == term => {
                    awaited.push(AwaitedChange { origin, change, begun });
                }
                (None, _) if leads => self.change_members(origin, change),
                _ => self.reroute_task(origin, Task::Change(change)),
            }
        }
        self.administration.changes.append(&mut awaited);
    }

    /// Answers the operators whose forwarded change has removed the leader. This server ignores the former
    /// leader from now on, including its response.
    fn settle_leader_removals(&mut self) {
        let consensus = &self.consensus;
        // An outdated configuration may lack the leader merely because it was added later.
        if !consensus.knows_earlier_configurations() {
            return;
        }
        let is_done = |_: &RequestId, forwarded: &mut ForwardedTask| match &forwarded.task {
            Task::Change(change @ (Change::Remove { id: old, .. } | Change::Replace { old, .. })) => {
                *old == forwarded.to && consensus.change_state(change) == ChangeState::Done
            }
            _ => false,
        };
        let done: Vec<_> = self.administration.forwarded.extract_if(.., is_done).collect();
        for (_, ForwardedTask { token, .. }) in done {
            let index = self.consensus.configuration_index();
            self.task_ends(CommandOrigin::Client(token), TaskOutcome::Done(TaskResult::Changed { index }));
        }
    }
}
