//! Handles an operator's tasks: leadership transfers, membership changes and snapshots. A task goes to the
//! leader, as a command does. The operator gets a response once the task is done or has failed.
//!
//! Unlike a command, a task is not in the log, and no session keeps it from being done twice. If the
//! connection to the leader is lost, the task is sent again only if it is idempotent. Otherwise the operator
//! is told that the outcome is unknown.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::event::{Refused, Reply, Token};
use super::membership::AwaitedChange;
use super::pending_requests::{PendingRequests, RequestKind};
use super::snapshots::AwaitedSnapshot;
use super::{CommandOrigin, Replica};
use crate::members::Change;
use crate::message::{Message, RequestId, TaskOutcome};
use crate::parts::Part;
use crate::task::{Task, TaskRefused, TaskResult};
use crate::types::{NodeId, Term, Time};

/// Tasks that are not finished.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct PendingTasks {
    /// Tasks that wait for a leader.
    pub(super) parked: VecDeque<(Token, Task)>,
    /// The earliest time to retry with the leader of this term. Set when the server that seemed to lead
    /// answered that it does not.
    pub(super) retry_at: Option<(Time, Term)>,
    pub(super) forwarded: BTreeMap<RequestId, ForwardedTask>,
    pub(super) next_request: RequestId,
    pub(super) handover: Option<PendingTransfer>,
    pub(super) changes: Vec<AwaitedChange>,
    pub(super) snapshots: Vec<AwaitedSnapshot>,
}

/// A task that was sent to the leader.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ForwardedTask {
    pub(super) token: Token,
    pub(super) to: NodeId,
    pub(super) task: Task,
}

/// A leadership transfer that clients or peers wait for.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct PendingTransfer {
    /// The term in which this server began the transfer.
    pub(super) term: Term,
    pub(super) target: NodeId,
    /// The origin of each request, with the target that it named.
    pub(super) waiting: Vec<(CommandOrigin, Option<NodeId>)>,
}

impl PendingTasks {
    /// The maximum number of requests that can wait for one transfer.
    const MAX_WAITING: usize = 256;

    /// Drops the tasks that were not begun if their clients have a response already, for example because the
    /// deadline has passed.
    pub(super) fn evict_results(&mut self, clients: &PendingRequests) {
        self.parked.retain(|(token, _)| clients.is_open(*token));
        self.forwarded.retain(|_, forwarded| clients.is_open(forwarded.token));
        self.snapshots.retain(|awaited| awaited.origin.is_open(clients));
        self.changes.retain(|awaited| awaited.origin.is_open(clients));
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.retry_at.filter(|_| !self.parked.is_empty()).map(|(at, _)| at)
    }
}

impl Replica {
    /// Handles a task from an operator at this server.
    pub(super) fn administer(&mut self, token: Token, deadline: Time, task: Task) {
        if !self.accepts_request(token, deadline, Part::STORE) {
            return;
        }
        if matches!(&task, Task::Transfer { to: Some(to) } if *to == self.consensus.id) {
            self.consensus.expect_other_voters(false);
        }
        if matches!(task, Task::Snapshot) && self.consensus.disk.is_gone() {
            self.clients.set_kind(token, RequestKind::Routed);
            self.take_local_snapshot(CommandOrigin::Client(token));
        } else {
            self.route_task(token, task);
        }
    }

    /// Performs a task if this server leads. Otherwise sends it to the leader, or keeps it until there is
    /// one.
    fn route_task(&mut self, token: Token, task: Task) {
        let waiting = self.administration.retry_at.is_some();
        if self.consensus.leads() {
            self.clients.set_kind(token, RequestKind::Routed);
            self.perform(CommandOrigin::Client(token), &task);
        } else if let Some(leader) = self.other_leader().filter(|_| !waiting) {
            let request = self.send_task_to(&leader, task.clone());
            self.administration.forwarded.insert(request, ForwardedTask { token, to: leader, task });
            self.clients.set_kind(token, RequestKind::Routed);
        } else {
            self.administration.parked.push_back((token, task));
        }
    }

    /// Sends the leader a task whose response nobody waits for. Returns false if this server leads or cannot
    /// reach the leader.
    pub(super) fn send_task_to_leader(&mut self, task: &Task) -> bool {
        let Some(leader) = self.other_leader() else { return false };
        self.send_task_to(&leader, task.clone());
        true
    }

    fn send_task_to(&mut self, leader: &NodeId, task: Task) -> RequestId {
        let request = self.administration.next_request;
        self.administration.next_request = RequestId(request.0 + 1);
        self.consensus.send(leader, Message::Administer { request, task });
        request
    }

    /// Routes the tasks that waited for a leader, if there is one.
    pub(super) fn resume_tasks(&mut self) {
        let leads = self.consensus.leads();
        if leads || self.may_retry(self.administration.retry_at) {
            self.administration.retry_at = None;
        }
        if self.administration.parked.is_empty() {
            return;
        }
        let may_forward = self.other_leader().is_some() && self.administration.retry_at.is_none();
        if leads || may_forward {
            for (token, task) in core::mem::take(&mut self.administration.parked) {
                if self.clients.is_open(token) {
                    self.route_task(token, task);
                }
            }
        }
    }

    /// Handles a task that a peer has forwarded.
    pub(super) fn administer_for_peer(&mut self, from: &NodeId, request: RequestId, task: &Task) {
        let origin = CommandOrigin::Peer { id: from.clone(), request };
        if !self.consensus.leads() || self.stopping.is_some() || self.stopped {
            return self.task_ends(origin, TaskOutcome::NotLeader);
        }
        self.perform(origin, task);
    }

    /// Performs a task, or begins to. Only the leader calls this.
    fn perform(&mut self, origin: CommandOrigin, task: &Task) {
        match task {
            Task::Transfer { to } => self.transfer(origin, to.clone()),
            Task::Change(change) => self.change_members(origin, change.clone()),
            Task::Snapshot => self.request_snapshot(origin),
        }
    }

    fn transfer(&mut self, origin: CommandOrigin, to: Option<NodeId>) {
        if to.as_ref() == Some(&self.consensus.id) {
            let leader = self.consensus.id.clone();
            let term = self.consensus.term();
            return self.task_ends(origin, TaskOutcome::Done(TaskResult::Transferred { leader, term }));
        }
        if let Some(under_way) = self.consensus.transfer_target().cloned() {
            return match &mut self.administration.handover {
                Some(handover) if handover.waiting.len() >= PendingTasks::MAX_WAITING => {
                    self.task_ends(origin, TaskOutcome::Overloaded);
                }
                Some(handover) if to.is_none() || to.as_ref() == Some(&under_way) => {
                    handover.waiting.push((origin, to));
                }
                _ => {
                    let reason = TaskRefused::TransferUnderWay { to: under_way };
                    self.task_ends(origin, TaskOutcome::Refused(reason));
                }
            };
        }
        self.settle_handover();
        // A target that has not taken over after about an election timeout has failed (dissertation §3.10).
        let deadline = self.now + self.consensus.timing.election_timeout_max;
        match self.consensus.begin_transfer(to.as_ref(), deadline) {
            Ok(target) => {
                let term = self.consensus.term();
                let waiting = alloc::vec![(origin, to)];
                self.administration.handover = Some(PendingTransfer { term, target, waiting });
            }
            Err(reason) => self.task_ends(origin, TaskOutcome::Refused(reason)),
        }
    }

    /// Answers everyone who waits for a leadership transfer, once it has succeeded or failed.
    #[inline(always)]
    pub(super) fn settle_handover(&mut self) {
        let Some(handover) = &self.administration.handover else { return };
        let term = self.consensus.term();
        let leads = self.consensus.leads();
        let outcome = match self.consensus.leader() {
            Some(leader) if !leads && term > handover.term => Some(leader.clone()),
            _ if leads && (term > handover.term || !self.consensus.is_transferring()) => None,
            _ => return,
        };
        let Some(PendingTransfer { target, waiting, .. }) = self.administration.handover.take() else {
            return;
        };
        for (origin, named) in waiting {
            let outcome = match outcome.clone() {
                None => TaskOutcome::Refused(TaskRefused::NotTakenOver { node_id: target.clone() }),
                Some(leader) if named.as_ref().is_none_or(|named| *named == leader) => {
                    TaskOutcome::Done(TaskResult::Transferred { leader, term })
                }
                Some(leader) => TaskOutcome::Refused(TaskRefused::AnotherLeads { leader, term }),
            };
            self.task_ends(origin, outcome);
        }
    }

    /// Sends the outcome of a task to the client or peer that asked for it.
    pub(super) fn task_ends(&mut self, origin: CommandOrigin, outcome: TaskOutcome) {
        let token = match origin {
            CommandOrigin::Client(token) => token,
            CommandOrigin::Peer { id, request } => {
                return self.consensus.send(&id, Message::AdministerReply { request, outcome });
            }
        };
        let reply = match outcome {
            TaskOutcome::Done(done) => Reply::Administered(done),
            TaskOutcome::Refused(why) => Reply::Declined(why),
            TaskOutcome::NotLeader => Reply::Refused(Refused::NoLeader),
            TaskOutcome::Overloaded => Reply::Refused(Refused::Overloaded),
        };
        self.respond(token, reply);
    }

    /// Handles the leader's response about a forwarded task.
    pub(super) fn on_task_reply(&mut self, from: &NodeId, request: RequestId, outcome: TaskOutcome) {
        if self.administration.forwarded.get(&request).is_none_or(|forwarded| forwarded.to != *from) {
            return;
        }
        let Some(ForwardedTask { token, task, .. }) = self.administration.forwarded.remove(&request) else {
            return;
        };
        if outcome == TaskOutcome::NotLeader {
            self.administration.retry_at = Some(self.retry_after());
            // The peer may have led, and have begun the change.
            let may_have_begun = matches!(task, Task::Change(_));
            let kind = if may_have_begun { RequestKind::Uncertain } else { RequestKind::Parked };
            return self.park_task(token, task, kind);
        }
        self.task_ends(CommandOrigin::Client(token), outcome);
    }

    /// Routes a begun task again, because this server has lost its leadership since.
    pub(super) fn reroute_task(&mut self, origin: CommandOrigin, task: Task) {
        match origin {
            CommandOrigin::Client(token) => self.park_task(token, task, RequestKind::Uncertain),
            origin @ CommandOrigin::Peer { .. } => self.task_ends(origin, TaskOutcome::NotLeader),
        }
    }

    fn park_task(&mut self, token: Token, task: Task, kind: RequestKind) {
        if self.clients.is_open(token) {
            self.clients.set_kind(token, kind);
            self.administration.parked.push_back((token, task));
        }
    }

    /// Handles the tasks that were sent to a peer whose stream ended: its responses are lost.
    pub(super) fn forget_tasks_with(&mut self, peer: &NodeId) {
        self.forget_tasks(|forwarded, _| forwarded.to == *peer);
    }

    /// Reclaims the tasks that were sent to a peer which introduces itself, if they can be retried. The
    /// reason is that of [`Replica::retry_forwards_to`].
    pub(super) fn retry_tasks_sent_to(&mut self, peer: &NodeId) {
        self.forget_tasks(|ForwardedTask { token, to, task }, clients| {
            to == peer && may_reclaim(task) && !clients.is_uncertain(*token)
        });
    }

    /// Reclaims the tasks that were sent to an earlier leader, because it may hang. The present one gets
    /// those that can be retried.
    pub(super) fn reclaim_tasks(&mut self, leader: &NodeId) {
        self.forget_tasks(|ForwardedTask { to, task, .. }, _| to != leader && may_reclaim(task));
    }

    fn forget_tasks(&mut self, is_lost: impl Fn(&ForwardedTask, &PendingRequests) -> bool) {
        let clients = &self.clients;
        let lost = self.administration.forwarded.extract_if(.., |_, forwarded| is_lost(forwarded, clients));
        for (_, ForwardedTask { token, task, .. }) in lost.collect::<Vec<_>>() {
            if task.is_repeatable() {
                self.park_task(token, task, RequestKind::Uncertain);
            } else {
                self.respond(token, Reply::Refused(Refused::Unknown));
            }
        }
    }
}

/// Whether to retry although the first response may still arrive. Once a removal is done, the response to
/// another would be that there is no such member.
fn may_reclaim(task: &Task) -> bool {
    task.is_repeatable() && !matches!(task, Task::Change(Change::Remove { .. }))
}
