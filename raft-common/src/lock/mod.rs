//! What all users of a lock agree on: its name, and the value of a contender.

pub mod holder;

use crate::failure::Failure;

/// Checks the name of a lock or an election.
pub fn check_name(name: &str) -> Result<(), Failure> {
    if name.is_empty() {
        return Err(Failure::bad_request("the name of the lock is empty: use one such as locks/report"));
    }
    Ok(())
}
