//! Works with the data directories of stopped nodes. It creates a new cluster from the rest of an old one
//! that has lost its majority, or from a backup.
//!
//! A [`Survey`] locks the directories and reads their logs. It finds the most up-to-date log, and what may be
//! lost, but changes nothing. [`Survey::refound`] then writes each member's new data beside the old. It
//! replaces the old data only when all new data is complete.

mod error;
mod first_start;
mod owner;
mod restore;
mod snapshot;
mod survey;

#[cfg(test)]
mod tests;

pub use error::OfflineError;
pub(crate) use first_start::check_first_start;
pub use restore::{Restored, restore};
pub use snapshot::CopyError;
pub use survey::{Founded, Survey, Survivor};
