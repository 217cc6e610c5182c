//! Removes a job by its ID.

use raft_common::api::job_queue::{DELAYED, PROGRESS, delete_unique_key};
use raft_common::failure::Failure;
use raft_core::kv::job_keys::{ATTEMPTS, CLAIMS, DUE, ITEMS};
use raft_core::kv::{Condition, Operand, OperationResult, Transaction, TransactionResult};

use super::transactions::{JobKeys, equals, or_else, text};
use super::{Queue, parse_id};

impl Queue {
    /// Removes a waiting or delayed job. Returns false if it is running, has failed or is gone.
    pub async fn cancel(&self, id: &str) -> Result<bool, Failure> {
        self.run_cancellation(id, false).await
    }

    /// As [`Queue::cancel`], but also removes a running job. Its consumer then loses the claim, and the job
    /// is not retried.
    pub async fn cancel_running(&self, id: &str) -> Result<bool, Failure> {
        self.run_cancellation(id, true).await
    }

    async fn run_cancellation(&self, id: &str, even_if_running: bool) -> Result<bool, Failure> {
        self.check()?;
        let (result, _) = self.transact(&cancellation(self.name(), id, even_if_running)?, None).await?;
        self.waits().record(0);
        Ok(has_cancelled(&result))
    }
}

/// Returns the transaction that cancels a job.
pub fn cancellation(queue: &str, id: &str, even_if_running: bool) -> Result<Transaction, Failure> {
    let id = &parse_id(id)?;
    let keys = JobKeys { queue, id };
    let remove_if = |condition| {
        let conditions = vec![Condition::present(keys.of(ITEMS)), condition];
        let mut txn = Transaction::new(conditions, keys.delete([CLAIMS, ITEMS, ATTEMPTS, DUE]), Vec::new());
        delete_unique_key(&mut txn, queue, id);
        txn
    };
    let claimed = if even_if_running {
        let mut txn = remove_if(Condition::present(keys.of(CLAIMS)));
        txn.blocks[0].then.extend(keys.delete([PROGRESS]));
        txn
    } else {
        remove_if(equals(keys.of(CLAIMS), Operand::Value(text(DELAYED))))
    };
    Ok(or_else(remove_if(Condition::absent(keys.of(CLAIMS))), claimed))
}

/// Whether a [`cancellation`] has removed its job.
#[must_use]
pub fn has_cancelled(result: &TransactionResult) -> bool {
    result.results.iter().any(|result| matches!(result, OperationResult::Deleted { .. }))
}
