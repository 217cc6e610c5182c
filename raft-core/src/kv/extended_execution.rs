//! Executes an [`ExtendedTransaction`]: appends the operations of its put and its claim to those that its
//! conditions have chosen, and separates their results again.

use alloc::boxed::Box;
use alloc::vec::Vec;

use bytes::Bytes;

use super::command::Answer;
use super::execution::Job;
use super::extended_transaction::{Branch, ClaimedJob, ExtendedResult, ExtendedTransaction, Grant};
use super::job_claim::ExpandedClaim;
use super::job_put::ExpandedPut;
use super::lease::Lease;
use super::lease_permissions::AllowedPrefixes;
use super::operation::{Operation, OperationResult, Refusal};
use super::request::Reply;
use super::store::Store;
use super::transaction::TransactionResult;
use super::transaction_execution::{MissingKey, RunningTransaction};
use crate::types::LogIndex;

/// An extended transaction that has passed its checks.
#[derive(Debug)]
pub(super) struct RunningExtended {
    transaction: RunningTransaction,
    /// The number of results that the given transaction has.
    given_results: usize,
    /// The position of the claim's first result.
    claim_results: usize,
    queue: Option<Bytes>,
    ids: Vec<u64>,
    claimed: Vec<ClaimedJob>,
    failed: Vec<Bytes>,
}

impl Store {
    /// Checks an extended transaction, and chooses its operations.
    pub(super) fn begin_extended(
        &mut self,
        index: LogIndex,
        request: ExtendedTransaction,
        limits: Option<AllowedPrefixes>,
    ) -> Job {
        if !request.is_valid() {
            return Job::answer(Answer::Unreadable);
        }
        self.expand(index, request, limits).unwrap_or_else(|refusal| Job::answer(Answer::Refused(refusal)))
    }

    fn expand(
        &mut self,
        index: LogIndex,
        request: ExtendedTransaction,
        limits: Option<AllowedPrefixes>,
    ) -> Result<Job, Refusal> {
        let ExtendedTransaction { transaction, grant, queue } = request;
        let granted = grant.map(|grant| grant.lease);
        if let Some(lease) = granted.filter(|lease| self.leases.contains(*lease)) {
            return Err(Refusal::LeaseExists(lease));
        }
        let mut budget = self.write_budget();
        let mut chosen = self.choose(transaction, &mut budget)?;
        let mut put = ExpandedPut::default();
        let mut claim = ExpandedClaim::default();
        if let Some(queue) = &queue {
            if queue.put_in == Branch::chosen(chosen.succeeded) {
                put = self.expand_put(index, queue, &mut budget)?;
            }
            claim = self.expand_claim(index, queue, chosen.operations());
        }
        // An ID that a client has written can be too long for one of the other folders.
        if !claim.operations.iter().all(Operation::has_valid_key) {
            return Ok(Job::answer(Answer::Unreadable));
        }
        let given_results = chosen.len();
        chosen.append(put.operations);
        let claim_results = chosen.len();
        chosen.append(claim.operations);
        self.check(&chosen, limits.as_ref(), MissingKey::IsRefused, granted)?;

        // Nothing is refused from here on.
        if let Some(generator) = put.generator {
            self.leases.ids = Some(generator);
        }
        if let Some(Grant { lease, ttl_ms }) = grant {
            self.leases.put(lease, Lease::granted(ttl_ms, index, limits));
        }
        Ok(Job::Extended(Box::new(RunningExtended {
            transaction: self.start(chosen),
            given_results,
            claim_results,
            queue: queue.map(|queue| queue.name),
            ids: put.ids,
            claimed: claim.claimed,
            failed: claim.failed,
        })))
    }

    /// Runs the next steps of an extended transaction. Returns its reply, or `None` if it pauses.
    pub(super) fn advance_extended(
        &mut self,
        index: LogIndex,
        running: &mut RunningExtended,
    ) -> Option<Reply> {
        let TransactionResult { succeeded, mut results } =
            self.advance_transaction(index, &mut running.transaction)?;
        // Of the keys that a claim sets, only each job's claim has a lease.
        let leases = results[running.claim_results..].iter().filter_map(|result| match result {
            OperationResult::Set { written, .. } => written.lease,
            _ => None,
        });
        for (job, lease) in running.claimed.iter_mut().zip(leases) {
            job.lease = Some(lease);
        }
        results.truncate(running.given_results);
        Some(Reply::Extended(Box::new(ExtendedResult {
            transaction: TransactionResult { succeeded, results },
            ids: core::mem::take(&mut running.ids),
            claimed: core::mem::take(&mut running.claimed),
            failed: core::mem::take(&mut running.failed),
            waiting: running.queue.as_ref().map_or(0, |queue| self.job_counts(queue).waiting),
        })))
    }
}
