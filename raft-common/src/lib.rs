//! What clients and nodes share. **This crate is internal, and can change in any release.** `raft-client`
//! re-exports the items that are public.
#![forbid(unsafe_code)]

pub mod api;
pub mod backend;
pub mod call;
pub mod cluster_version;
pub mod export_format;
pub mod failure;
pub mod job_waits;
pub mod leases;
pub mod lock;
pub mod long_poll;
pub mod network;
pub mod session;
pub mod system;
pub mod wait;
