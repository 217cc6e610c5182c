//! The key-value store: the state machine that the nodes run.

mod command;
mod history;
mod items;
mod json;
mod keys;
mod last_revision;
mod lease;
mod lease_ids;
mod leaving;
mod level;
mod limits;
mod listing;
mod operation;
mod request;
mod respond;
mod room;
pub(crate) mod shown;
mod snapshot;
mod store;
mod stored;
#[cfg(test)]
mod tests;
mod transact;
mod transaction;
mod value;

pub use command::{Answer, Command, Excerpt, ExcerptPage, LeaseInfo, ListPage, Query, QueryAnswer};
pub use history::{Change, Changed, Changes, ChangesPage};
pub use keys::{KeyValue, Keys, Listing, Page, Show};
pub use lease::{LONGEST_TTL, LeaseId};
pub(crate) use limits::{grants_lease, limited, may_use_leases};
pub use listing::Listed;
pub use operation::{Attach, Effect, Operation, OperationResult, Refusal, Set, Written};
pub use request::{Reply, Request, Response};
pub use room::{Outgrown, Room};
pub use snapshot::raise_revision;
pub use store::Store;
pub use transaction::{Block, Comparison, Condition, Operand, Transacted, Transaction};
pub use value::{InvalidKey, Item, Key, Value};
