//! What users configure: [`config`] has a node's settings as fields, and [`SETTINGS`] has them by name.

pub(crate) mod access;
mod builder;
pub mod config;
mod config_error;
pub(crate) mod features;
pub(crate) mod limits;
mod table;

pub use builder::NodeBuilder;
pub use table::*;
