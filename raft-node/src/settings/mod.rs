//! What users configure: [`config`] has a node's settings as fields, and [`SETTINGS`] has them by name.

pub(crate) mod access;
mod builder;
pub mod config;
pub(crate) mod features;
pub(crate) mod limits;
mod names;
mod server_options;
mod table;

pub use builder::NodeBuilder;
#[doc(hidden)]
pub use names::name_settings_as_flags;
pub(crate) use names::{has_flags, with_setting_names};
pub use server_options::ServerOptions;
pub use table::*;
