//! Removes a job by its ID.

use raft_common::api::job_queue::{DELAYED, PROGRESS, delete_unique_key};
use raft_common::failure::Failure;
use raft_core::kv::job_keys::{ATTEMPTS, CLAIMS, DUE, ITEMS};
use raft_core::kv::{Condition, Operand, OperationResult, Transaction, TransactionResult};

use super::transactions::{equals, nest, text};
use super::{Queue, parse_id};

impl Queue {
    /// Removes a waiting or delayed job. Returns false if it is running, has failed or is gone.
    pub async fn cancel(&self, id: &str) -> Result<bool, Failure> {
        self.run_cancellation(&self.cancellation(id, false)?).await
    }

    /// As [`Queue::cancel`], but also removes a running job. Its consumer then loses the claim, and the job is
    /// not retried.
    pub async fn cancel_running(&self, id: &str) -> Result<bool, Failure> {
        self.run_cancellation(&self.cancellation(id, true)?).await
    }

    async fn run_cancellation(&self, txn: &Transaction) -> Result<bool, Failure> {
        let (result, _) = self.transact(txn, None).await?;
        self.waits().record(0);
        Ok(Queue::has_cancelled(&result))
    }
}

/// For the HTTP API.
#[doc(hidden)]
impl Queue {
    /// Returns the transaction that cancels a job.
    pub fn cancellation(&self, id: &str, even_if_running: bool) -> Result<Transaction, Failure> {
        self.check()?;
        let id = parse_id(id)?;
        let keys = self.keys(&id);
        let remove_if = |condition| {
            let conditions = vec![Condition::present(keys.of(ITEMS)), condition];
            let mut txn =
                Transaction::new(conditions, keys.delete([CLAIMS, ITEMS, ATTEMPTS, DUE]), Vec::new());
            delete_unique_key(&mut txn, self.name(), &id);
            txn
        };
        let mut claimed = remove_if(if even_if_running {
            Condition::present(keys.of(CLAIMS))
        } else {
            equals(keys.of(CLAIMS), Operand::Value(text(DELAYED)))
        });
        if even_if_running {
            claimed.blocks[0].then.extend(keys.delete([PROGRESS]));
        }
        let mut txn = remove_if(Condition::absent(keys.of(CLAIMS)));
        let otherwise = nest(&mut txn, claimed);
        txn.blocks[0].otherwise.push(otherwise);
        Ok(txn)
    }

    /// Whether such a transaction has removed its job.
    #[must_use]
    pub fn has_cancelled(result: &TransactionResult) -> bool {
        result.results.iter().any(|result| matches!(result, OperationResult::Deleted { .. }))
    }
}
