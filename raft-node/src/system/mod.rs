//! What nodes and clients need from the operating system: threads, text files, and what only Linux can do.

pub(crate) mod log_targets;
pub(crate) mod platform;
pub mod text;
pub mod threads;
pub(crate) mod under_way;
