//! What clients and nodes share. **This crate is internal, and can change in any release.** `raft-client`
//! re-exports the items that are public.
#![forbid(unsafe_code)]

pub mod api;
pub mod export_format;
pub mod network;
pub mod system;
