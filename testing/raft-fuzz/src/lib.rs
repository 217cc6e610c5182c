//! Fuzz targets for everything that a node reads from outside.
//!
//! A *target* is a function that takes bytes and panics if a property does not hold. `testing/fuzz/` runs the
//! targets with libFuzzer, which searches for such bytes. `tests/bounded.rs` needs only a stable compiler: it
//! runs each target with its corpus and a fixed number of mutations. The comment of each target lists its
//! properties.
//!
//! | file | what it answers |
//! | --- | --- |
//! | `log/` | does recovery handle any data directory, and is what it accepts consistent? |
//! | `snapshot` | is a snapshot read as it was written, or refused? does the store handle any pieces? |
//! | `peer` | can a peer make a replica panic, forget or lie, whatever it sends? |
//! | `rpc` | can a caller of the two HTTP RPCs do so? |
//! | `http` | is each part of an HTTP request read correctly, or refused? |
//! | `config` | does each setting come from the right source? do errors name the setting? |
//! | `chunks` | how is an input split into steps? |
//! | `seeds`, `mutate` | which inputs are the first, and how are they mutated without libFuzzer? |
//! | `world` | how do the targets drive a replica with its disk, and what must hold after every step? |
#![forbid(unsafe_code)]
#![cfg(feature = "targets")]

pub mod chunks;
pub mod config;
pub mod http;
mod json;
pub mod log;
mod message_generator;
pub mod mutate;
pub mod peer;
mod recorded_store;
pub mod rpc;
pub mod seeds;
pub mod snapshot;
pub mod world;

/// A function that panics if a property does not hold for the input.
pub type Target = fn(&[u8]);

/// All targets. `testing/fuzz/` and the corpora use the same names.
pub const TARGETS: [(&str, Target); 6] = [
    ("log", log::run),
    ("snapshot", snapshot::run),
    ("peer", peer::run),
    ("rpc", rpc::run),
    ("http", http::run),
    ("config", config::run),
];
