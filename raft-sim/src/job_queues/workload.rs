//! Draws the commands of producers, consumers, lock holders and an operator.
//!
//! Some clients use plain transactions, as those of 0.13.0 do, and all below cluster version 10. They choose
//! their keys from one server's store, which may be stale.

use bytes::Bytes;
use raft_core::kv::{
    Attach, Block, Branch, Claim, Command, Comparison, Condition, Delay, ExtendedTransaction, Grant, Keys,
    LeaseId, Listing, ListingContent, NewJob, Operand, Operation, QueueRequest, Reply, Request, Response,
    RevisionTarget, Set, Store, Transaction, Value,
};

use super::keys::{DELAYED, JobName, QUEUES, StoredKeys, queue_named};
use crate::rng::SeededRng;

/// The prefix of the lock's contenders.
pub(super) const LOCK: &str = "lock/";

/// A time in microseconds since 1970, to which an operator may bump the revision.
const BUMPED_REVISION: u64 = 1_800_000_000_000_000;

/// A job that a consumer has claimed. It may have lost the claim since.
#[derive(Clone, Debug)]
struct HeldJob {
    name: JobName,
    token: u64,
    lease: LeaseId,
}

/// What the clients know. They share it, so any of them can finish another's job.
pub(crate) struct Workload {
    rng: SeededRng,
    held: Vec<HeldJob>,
    /// IDs that were reserved for a later transaction.
    reserved: Vec<JobName>,
    /// The leases with which clients have contended for the lock.
    contenders: Vec<LeaseId>,
    /// The keys before the operator's last delete.
    exported: StoredKeys,
    /// The number of values that were drawn. No two jobs have the same.
    values: u64,
}

impl Workload {
    pub(crate) fn new(rng: SeededRng) -> Workload {
        Workload {
            rng,
            held: Vec::new(),
            reserved: Vec::new(),
            contenders: Vec::new(),
            exported: StoredKeys::default(),
            values: 0,
        }
    }

    /// Draws a command. `has_requests` is whether the client takes the cluster version to be 10 or higher.
    pub(crate) fn draw(&mut self, store: &Store, has_requests: bool) -> Bytes {
        let keys = StoredKeys::of(store);
        let queue = QUEUES[usize::from(self.rng.one_in(4))];
        // A few clients are mistaken, and the cluster must reject their requests.
        let is_new = self.rng.one_in(6) != has_requests;
        let transaction = match self.rng.below(20) {
            0..6 if is_new => return encode(self.put(queue)),
            0..6 => self.put_with_counter(queue, &keys),
            6..11 if is_new => return encode(self.claim(queue, &keys)),
            6..11 => self.claim_by_search(queue, &keys),
            11..15 if let Some(job) = self.take_held() => return self.finish(&job),
            11..17 if is_new => return encode(self.lock()),
            17 if let Some(lease) = self.rng.pick(&self.contenders) => {
                return Command::Revoke { lease }.encode();
            }
            18 if self.rng.one_in(8) => {
                let to = RevisionTarget::AtLeast(BUMPED_REVISION);
                return Request::BumpRevision { to, mark_compacted: false }.encode();
            }
            _ => self.operate(queue, keys, store.generated_numbers().end),
        };
        Command::Transact(transaction).encode()
    }

    /// Records the response to a command.
    pub(crate) fn learn(&mut self, command: &[u8], response: &[u8]) {
        let Some(Request::Extended(request)) = Request::decode(command) else { return };
        let Some(Response { revision, reply: Reply::Extended(result) }) = Response::decode(response) else {
            return;
        };
        self.contenders.extend(request.grant.map(|grant| grant.lease));
        let Some(QueueRequest { name, put, .. }) = request.queue else { return };
        let queue = queue_named(&name);
        let reserved = put.iter().zip(result.ids).filter(|(job, _)| job.value.is_none());
        self.reserved.extend(reserved.map(|(_, id)| JobName::numbered(queue, id)));
        for job in result.claimed {
            let name = JobName::of(queue, &job.id);
            self.held.extend(job.lease.map(|lease| HeldJob { name, token: revision.0, lease }));
        }
    }

    fn value(&mut self) -> Value {
        self.values += 1;
        Value::Json(format!("\"job {}\"", self.values).into())
    }

    fn ttl_ms(&mut self) -> u64 {
        [20, 100, 1000][self.rng.index(3)]
    }

    fn take_held(&mut self) -> Option<HeldJob> {
        let position = self.rng.index(self.held.len());
        (!self.held.is_empty()).then(|| self.held.remove(position))
    }

    fn put(&mut self, queue: &'static str) -> ExtendedTransaction {
        let new_job = |_| NewJob {
            value: (!self.rng.one_in(10)).then(|| self.value()),
            priority: u8::from(self.rng.one_in(10)),
            delay: self.rng.one_in(4).then(|| Delay { ttl_ms: self.ttl_ms(), due_unix_ms: self.values }),
        };
        let put: Vec<NewJob> = (0..3).map(new_job).collect();
        let put = put[..=self.rng.index(3)].to_vec();
        let request = QueueRequest { name: queue.into(), put, ..QueueRequest::default() };
        if !self.rng.one_in(4) {
            return of_queue(run(vec![]), request);
        }
        // As Celery does, skip a message that the producer has sent before.
        let message = number(self.rng.below(2));
        let producer = Bytes::from(format!("{queue}/producers/1"));
        let is_repeated = equals(producer.clone(), Operand::Value(message.clone()));
        let transaction = Transaction::new(vec![is_repeated], vec![], vec![set(producer, message)]);
        of_queue(transaction, QueueRequest { put_in: Branch::Otherwise, ..request })
    }

    fn put_with_counter(&mut self, queue: &'static str, keys: &StoredKeys) -> Transaction {
        if let Some(job) = self.reserved.pop() {
            return Transaction::new(is_unused(&job), vec![set(job.key("items"), self.value())], vec![]);
        }
        let counter = Bytes::from(format!("{queue}/last"));
        let job = JobName::numbered(queue, keys.number(&counter) + 1);
        // A long list of jobs takes the counter ahead of the store's generator.
        let reserve = Operation::Increment { key: counter, by: [1, 1, 20][self.rng.index(3)] };
        Transaction::new(
            is_unused(&job),
            vec![reserve.clone(), set(job.key("items"), self.value())],
            vec![reserve],
        )
    }

    fn claim(&mut self, queue: &'static str, keys: &StoredKeys) -> ExtendedTransaction {
        let claim = Claim {
            limit: self.rng.between(1, 4) as u32,
            ttl_ms: (!self.rng.one_in(5)).then(|| self.ttl_ms()),
            max_attempts: self.rng.one_in(2).then(|| self.rng.between(1, 2) as u32),
        };
        let waiting = keys.waiting(queue);
        let transaction = match self.rng.below(6) {
            0..2 if let Some(job) = self.take_held() => guarded(&job, removal(&job.name)),
            2 if let Some(job) = waiting.get(self.rng.index(3)) => {
                Transaction::new(vec![Condition::absent(job.key("claims"))], removal(job), vec![])
            }
            _ => run(vec![]),
        };
        of_queue(
            transaction,
            QueueRequest { name: queue.into(), claim: Some(claim), ..QueueRequest::default() },
        )
    }

    /// Its consumer crashes, so the claim expires.
    fn claim_by_search(&mut self, queue: &'static str, keys: &StoredKeys) -> Transaction {
        let job = keys.waiting(queue).first().cloned().unwrap_or(JobName::numbered(queue, 0));
        let is_free = vec![Condition::present(job.key("items")), Condition::absent(job.key("claims"))];
        let claim = set_for(job.key("claims"), self.value(), Attach::New { ttl_ms: self.ttl_ms() });
        Transaction::new(
            is_free,
            vec![claim, Operation::Increment { key: job.key("attempts"), by: 1 }],
            vec![],
        )
    }

    /// Acknowledges, releases, delays or renews a job.
    fn finish(&mut self, job: &HeldJob) -> Bytes {
        let operations = match self.rng.below(6) {
            0..3 => removal(&job.name),
            3 => vec![delete(Keys::One(job.name.key("claims")))],
            4 => {
                let hide = set_for(job.name.key("claims"), DELAYED, Attach::New { ttl_ms: self.ttl_ms() });
                vec![hide, set(job.name.key("due"), number(1))]
            }
            _ => {
                self.held.push(job.clone());
                return Command::Keep { lease: job.lease }.encode();
            }
        };
        Command::Transact(guarded(job, operations)).encode()
    }

    /// Grants a lease, sets its key and reads the contenders. Some of these requests must be refused.
    fn lock(&mut self) -> ExtendedTransaction {
        let reused = self.contenders.last().copied().filter(|_| self.rng.one_in(4));
        let lease = reused.unwrap_or_else(|| LeaseId(self.rng.between(1 << 52, 1 << 53)));
        let contend = set_for(format!("{LOCK}{lease}").into(), number(0), Attach::Lease(lease));
        let keys = Keys::starting_with(LOCK.as_bytes());
        let read = Listing { keys, descending: false, limit: u32::MAX, show: ListingContent::Keys };
        let mut operations = vec![contend.clone(), Operation::Get(read)];
        operations.extend(self.rng.one_in(6).then_some(contend));
        let grant = Some(Grant { lease, ttl_ms: self.ttl_ms() });
        ExtendedTransaction { transaction: run(operations), grant, queue: None }
    }

    /// Deletes or imports keys. `generated` is the next number that the store may generate.
    fn operate(&mut self, queue: &'static str, keys: StoredKeys, generated: u64) -> Transaction {
        match self.rng.below(8) {
            0..2 => {
                self.exported = keys;
                // Without the items, claims are left over.
                let folder = ["", "", "items/"][self.rng.index(3)];
                run(vec![delete(Keys::starting_with(format!("{queue}/{folder}").as_bytes()))])
            }
            2..4 => self.undo(queue),
            4..7 => {
                // A job of another cluster, whose ID the store is about to choose.
                let next = generated.max(keys.number(format!("{queue}/last").as_bytes()));
                let job = JobName::numbered(queue, next + self.rng.between(1, 6));
                let folder = ["items", "failed"][self.rng.index(2)];
                Transaction::new(is_unused(&job), vec![set(job.key(folder), self.value())], vec![])
            }
            _ => {
                let digits = format!("{:020}", self.values);
                let ids = [format!("{digits}-channel"), format!("{digits:x<65}"), format!("{digits}/x")];
                run(vec![set(
                    JobName::of(queue, ids[self.rng.index(3)].as_bytes()).key("items"),
                    self.value(),
                )])
            }
        }
    }

    /// Imports the exported jobs that are missing, and the counter, which that lowers.
    fn undo(&self, queue: &'static str) -> Transaction {
        let counter = Bytes::from(format!("{queue}/last"));
        let mut transaction = run(vec![set(counter.clone(), number(self.exported.number(&counter)))]);
        for job in self.exported.jobs(queue, "items") {
            let exported = |folder| Some(set(job.key(folder), self.exported.value(&job, folder)?.clone()));
            let then = ["items", "attempts", "due"].into_iter().filter_map(exported).collect();
            let position = transaction.blocks.len() as u32;
            transaction.blocks.push(Block { conditions: is_unused(&job), then, otherwise: vec![] });
            transaction.blocks[0].then.push(Operation::Transact(position));
        }
        transaction
    }
}

pub(super) fn encode(request: ExtendedTransaction) -> Bytes {
    Request::Extended(Box::new(request)).encode()
}

pub(super) fn of_queue(transaction: Transaction, queue: QueueRequest) -> ExtendedTransaction {
    ExtendedTransaction { transaction, grant: None, queue: Some(queue) }
}

pub(super) fn run(operations: Vec<Operation>) -> Transaction {
    Transaction::new(vec![], operations, vec![])
}

pub(super) fn number(number: u64) -> Value {
    Value::Json(number.to_string().into())
}

fn guarded(job: &HeldJob, operations: Vec<Operation>) -> Transaction {
    Transaction::new(vec![equals(job.name.key("claims"), Operand::Revision(job.token))], operations, vec![])
}

fn removal(job: &JobName) -> Vec<Operation> {
    ["claims", "items", "attempts", "due"].map(|folder| delete(Keys::One(job.key(folder)))).to_vec()
}

fn is_unused(job: &JobName) -> Vec<Condition> {
    ["items", "failed"].map(|folder| Condition::absent(job.key(folder))).to_vec()
}

fn equals(key: Bytes, operand: Operand) -> Condition {
    Condition { keys: Keys::One(key), is: Comparison::Equal, operand }
}

fn set(key: Bytes, value: Value) -> Operation {
    set_for(key, value, Attach::Nothing)
}

fn set_for(key: Bytes, value: Value, lease: Attach) -> Operation {
    Operation::Set(Set { key, value: Some(value), lease, previous: false })
}

fn delete(keys: Keys) -> Operation {
    Operation::Delete { keys, previous: false }
}
