//! What users configure: [`config`] has a node's settings as fields, and [`SETTINGS`] has them by name.

pub(crate) mod access;
mod builder;
pub mod config;
pub(crate) mod features;
pub(crate) mod limits;
mod server_options;
mod table;

pub use builder::NodeBuilder;
pub use server_options::ServerOptions;
pub use table::*;
