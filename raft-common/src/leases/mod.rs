//! The leases that a process holds: their renewal, and their revocation at shutdown.

mod batch;
pub mod keep_alive;
mod registry;

pub use batch::{MAX_BATCH, RenewalBatcher};
pub use registry::{LeaseRegistry, REVOKE_TIMEOUT, Registration, Revocations};
