//! `Txn`: translates a transaction into one of the store. If it has no writes, it needs no log entry.

use raft_core::kv::{
    Block, Comparison, Condition, KeyValue, Keys, Listing, ListingContent, Operand, Operation,
    OperationResult, Page, Transaction, Value,
};
use raft_core::replica::Consistency;
use raft_core::types::LogIndex;

use super::range;
use super::validation::{self, RequestOpRef};
use super::{store, write};
use crate::backend::Backend;
use crate::convert;
use crate::error::{Code, Error};
use crate::header::MemberIdentity;
use crate::messages::{
    Compare, CompareResult, CompareTarget, RangeRequest, RangeResponse, RequestOp, ResponseHeader,
    ResponseOp, TxnRequest, TxnResponse,
};

/// Runs a transaction.
///
/// Members differ in the revisions that they remember, so a command cannot read an earlier one. Such ranges
/// are read first. If one fails, a transaction with writes fails too, even if its other branch would run.
pub async fn txn(backend: &impl Backend, request: TxnRequest) -> Result<TxnResponse, Error> {
    validation::txn(&request, backend.max_txn_ops())?;
    let mut plan = TxnPlan::default();
    plan.add(&request)?;
    let is_stale = plan.is_serializable && !plan.needs_leader && !plan.has_writes;
    let consistency = if is_stale { Consistency::Stale } else { Consistency::Linearizable };
    let mut memory = RangeMemory { max: backend.max_txn_range_bytes(), total: 0, largest: 0 };
    let mut earlier = Vec::new();
    for request in plan.earlier {
        let read =
            Box::pin(range::respond(backend, request, convert::revision(request.revision), consistency))
                .await;
        if let Ok((found, _)) = &read {
            memory.add(found, false)?;
        }
        earlier.push(match read {
            Err(error) if plan.has_writes || error.code != Code::OutOfRange => return Err(error),
            read => (request, read.map(|(found, _)| found)),
        });
    }
    let (transacted, revision) =
        store::transact(backend, Transaction { blocks: plan.blocks }, consistency).await?;
    let has_changed = transacted.results.iter().any(store::is_change);
    let mut results = TxnResponseBuilder {
        left: transacted.results.into_iter(),
        earlier: earlier.into_iter(),
        before: LogIndex(revision.0 - u64::from(has_changed)),
        after: revision,
        changed: Vec::new(),
        memory,
    };
    let response = results.response(backend, &request, transacted.succeeded).await?;
    Ok(TxnResponse { header: backend.origin().header(revision), ..response })
}

/// Limits the memory of a transaction's ranges. The largest one does not count, because a single range is
/// served at any size.
struct RangeMemory {
    max: usize,
    total: usize,
    largest: usize,
}

impl RangeMemory {
    fn add(&mut self, range: &RangeResponse, has_written: bool) -> Result<(), Error> {
        let data: usize = range.kvs.iter().map(|kv| kv.key.len() + kv.value.len()).sum();
        let bytes = size_of_val(&range.kvs[..]) + data;
        self.total += bytes;
        self.largest = self.largest.max(bytes);
        if self.total - self.largest <= self.max {
            return Ok(());
        }
        let cause =
            "ranges need more memory than max-buffer-mib allows: read them separately, or with a limit";
        Err(match has_written {
            // The client must not conclude that nothing happened.
            true => Error::new(
                Code::Unknown,
                format!("the transaction was executed, but its response was dropped, because its {cause}"),
            ),
            false => Error::new(Code::ResourceExhausted, format!("the transaction's {cause}")),
        })
    }
}

/// The store's form of a transaction.
#[derive(Default)]
struct TxnPlan<'a> {
    blocks: Vec<Block>,
    /// The ranges that name a revision.
    earlier: Vec<&'a RangeRequest>,
    has_writes: bool,
    /// Whether any range accepts a stale answer.
    is_serializable: bool,
    /// Whether any range does not.
    needs_leader: bool,
}

impl<'a> TxnPlan<'a> {
    /// Adds a transaction and those within it. Returns the position of its block.
    fn add(&mut self, request: &'a TxnRequest) -> Result<u32, Error> {
        let position = self.blocks.len();
        self.blocks.push(Block::default());
        let conditions = request.compare.iter().filter_map(|compare| condition(compare).transpose());
        self.blocks[position] = Block {
            conditions: conditions.collect::<Result<_, _>>()?,
            then: self.branch(&request.success)?,
            otherwise: self.branch(&request.failure)?,
        };
        Ok(position as u32)
    }

    fn branch(&mut self, requests: &'a [RequestOp]) -> Result<Vec<Operation>, Error> {
        let mut operations = Vec::with_capacity(requests.len());
        for request in requests {
            let request = validation::chosen(request)?;
            self.has_writes |= matches!(request, RequestOpRef::Put(_) | RequestOpRef::Delete(_));
            match request {
                RequestOpRef::Range(request) => self.add_range(request, &mut operations),
                RequestOpRef::Put(request) => operations.push(write::set(request)),
                RequestOpRef::Delete(request) => operations.push(write::delete(request)),
                RequestOpRef::Txn(request) => operations.push(Operation::Transact(self.add(request)?)),
            }
        }
        Ok(operations)
    }

    fn add_range(&mut self, request: &'a RangeRequest, operations: &mut Vec<Operation>) {
        self.is_serializable |= request.serializable;
        self.needs_leader |= !request.serializable;
        if convert::revision(request.revision).is_some() {
            return self.earlier.push(request);
        }
        let listing = range::listing(request);
        let count = needs_count(&listing).then(|| Listing { show: ListingContent::Count, ..listing.clone() });
        operations.push(Operation::Get(listing));
        operations.extend(count.map(Operation::Get));
    }
}

/// Whether the limit may hide keys, so that a second operation must count them.
fn needs_count(listing: &Listing) -> bool {
    listing.limit < u32::MAX && listing.show != ListingContent::Count && !matches!(listing.keys, Keys::One(_))
}

/// Returns the store's form of a condition, or `None` if it always holds.
fn condition(compare: &Compare) -> Result<Option<Condition>, Error> {
    let unknown = |field, number| {
        Error::new(Code::InvalidArgument, format!("a compare has the unknown {field} {number}"))
    };
    let keys = convert::keys(&compare.key, &compare.range_end);
    let is = match compare.result {
        CompareResult::EQUAL => Comparison::Equal,
        CompareResult::GREATER => Comparison::Greater,
        CompareResult::LESS => Comparison::Less,
        CompareResult::NOT_EQUAL => Comparison::Not,
        other => return Err(unknown("result", other)),
    };
    let operand = match compare.target {
        CompareTarget::VERSION => u64::try_from(compare.version).map(Operand::Version),
        CompareTarget::CREATE => u64::try_from(compare.create_revision).map(Operand::Created),
        CompareTarget::MOD => u64::try_from(compare.mod_revision).map(Operand::Revision),
        CompareTarget::VALUE => Ok(Operand::Value(Value::Bytes(compare.value.clone()))),
        CompareTarget::LEASE if matches!(is, Comparison::Equal | Comparison::Not) => {
            Ok(Operand::Lease(convert::lease(compare.lease).0))
        }
        CompareTarget::LEASE => u64::try_from(compare.lease).map(Operand::Lease),
        other => return Err(unknown("target", other)),
    };
    // Every key's numbers are greater than a negative operand.
    Ok(match (operand, is) {
        (Ok(operand), _) => Some(Condition { keys, is, operand }),
        (Err(_), Comparison::Greater | Comparison::Not) => None,
        (Err(_), _) => Some(Condition { keys, is: Comparison::Less, operand: Operand::Version(0) }),
    })
}

/// Turns the store's flat results into the tree of responses.
struct TxnResponseBuilder<'a> {
    left: std::vec::IntoIter<OperationResult>,
    /// The ranges that name a revision, in the order of the request, also of branches that did not run.
    earlier: std::vec::IntoIter<(&'a RangeRequest, Result<RangeResponse, Error>)>,
    /// Revisions that show the store before and after the transaction.
    before: LogIndex,
    after: LogIndex,
    /// The keys that the operations so far have changed.
    changed: Vec<Keys>,
    memory: RangeMemory,
}

impl TxnResponseBuilder<'_> {
    async fn response(
        &mut self,
        backend: &impl Backend,
        request: &TxnRequest,
        succeeded: bool,
    ) -> Result<TxnResponse, Error> {
        let mut outer = Vec::new();
        let (mut response, mut requests) = begin(request, succeeded);
        loop {
            let mut next = ResponseOp::default();
            match requests.next().map(validation::chosen).transpose()? {
                Some(RequestOpRef::Range(request)) => {
                    let response = self.found(backend, request).await?;
                    next.response_range = Some(RangeResponse { header: self.header(), ..response });
                }
                Some(RequestOpRef::Put(request)) => {
                    let result = self.written(Keys::One(request.key.clone()))?;
                    next.response_put = Some(write::put_response(result, self.header())?);
                }
                Some(RequestOpRef::Delete(request)) => {
                    let result = self.written(convert::keys(&request.key, &request.range_end))?;
                    next.response_delete_range = Some(write::delete_response(result, self.header())?);
                }
                Some(RequestOpRef::Txn(request)) => {
                    let nested = match self.left.next() {
                        Some(OperationResult::Transacted { succeeded, .. }) => begin(request, succeeded),
                        other => return Err(Error::unexpected(&other)),
                    };
                    outer.push((response, requests));
                    (response, requests) = nested;
                    continue;
                }
                None => {
                    let Some(parent) = outer.pop() else { return Ok(response) };
                    next.response_txn = Some(response);
                    (response, requests) = parent;
                }
            }
            response.responses.push(next);
        }
    }

    /// The header of an operation has only the revision that the store shows at that point.
    fn header(&self) -> Option<ResponseHeader> {
        MemberIdentity::default().header(if self.changed.is_empty() { self.before } else { self.after })
    }

    fn written(&mut self, keys: Keys) -> Result<OperationResult, Error> {
        let result = self.left.next().ok_or_else(|| Error::unexpected(&"too few results"))?;
        if store::is_change(&result) {
            self.changed.push(keys);
        }
        Ok(result)
    }

    fn page(&mut self) -> Result<Page, Error> {
        match self.left.next() {
            Some(OperationResult::Got(page)) => Ok(page),
            other => Err(Error::unexpected(&other)),
        }
    }

    async fn found(
        &mut self,
        backend: &impl Backend,
        request: &RangeRequest,
    ) -> Result<RangeResponse, Error> {
        if convert::revision(request.revision).is_some() {
            let read = self.earlier.find(|(earlier, _)| *earlier == request);
            return read.ok_or_else(|| Error::unexpected(&"too few results"))?.1;
        }
        let listing = range::listing(request);
        let page = self.page()?;
        let count = if needs_count(&listing) { self.page()?.count } else { page.count };
        let response = if page.more && page.count < u64::from(listing.limit) {
            Box::pin(self.read_again(backend, request)).await.map_err(store::after_write)?
        } else {
            range::response(request, page.items, count)
        };
        self.memory.add(&response, self.before != self.after)?;
        Ok(response)
    }

    /// Reads a range that was too long for the response to a command. A transaction changes a key only once.
    /// So the range saw each key either as it was before the transaction, or as it is after it.
    async fn read_again(
        &self,
        backend: &impl Backend,
        request: &RangeRequest,
    ) -> Result<RangeResponse, Error> {
        if self.changed.is_empty() {
            return Ok(range::respond(backend, request, Some(self.before), Consistency::Linearizable)
                .await?
                .0);
        }
        let all = Listing { limit: u32::MAX, ..range::listing(request) };
        let before =
            range::read_pages(backend, all.clone(), Some(self.before), Consistency::Linearizable).await?.0;
        // Only a deletion changes a range of keys, and it leaves none.
        let mut after = Vec::new();
        for keys in
            self.changed.iter().filter(|keys| matches!(keys, Keys::One(key) if all.keys.contains(key)))
        {
            // The linearizable read has waited until this member applied the transaction.
            let listing = Listing { keys: keys.clone(), ..all.clone() };
            after.extend(range::read_pages(backend, listing, Some(self.after), Consistency::Stale).await?.0);
        }
        let request = request.clone();
        let changed = self.changed.clone();
        backend.run_blocking(move || merged(&request, &changed, before, after)).await
    }
}

/// Makes the response to a range from its changed keys as they are `after`, and the others as they were
/// `before`.
fn merged(
    request: &RangeRequest,
    changed: &[Keys],
    before: Vec<Vec<KeyValue>>,
    after: Vec<Vec<KeyValue>>,
) -> RangeResponse {
    let listing = range::listing(request);
    let is_changed = |key: &[u8]| changed.iter().any(|keys| keys.contains(key));
    let unchanged = before.into_iter().flatten().filter(|item| !is_changed(&item.key));
    let mut items: Vec<_> = unchanged.chain(after.into_iter().flatten()).collect();
    items.sort_by(|a, b| if listing.descending { b.key.cmp(&a.key) } else { a.key.cmp(&b.key) });
    let count = items.len() as u64;
    items.truncate(listing.limit as usize);
    range::response(request, items, count)
}

/// Returns an empty response, and the operations that ran.
fn begin(request: &TxnRequest, succeeded: bool) -> (TxnResponse, std::slice::Iter<'_, RequestOp>) {
    let requests = if succeeded { &request.success } else { &request.failure };
    let responses = Vec::with_capacity(requests.len());
    (TxnResponse { header: Some(ResponseHeader::default()), succeeded, responses }, requests.iter())
}
