//! The JSON of commands, results and states. `raft_py._objects.codec` describes the format, and converts the
//! types that are not built in.
//!
//! Replicas compare these bytes and error messages with those in stored logs, whose releases used Python's
//! `json` module. So the codec keeps that module's details, such as lone surrogates and the order of errors,
//! which no JSON library does. It does not recurse, so no input can overflow the stack.

pub(crate) mod decoder;
pub(crate) mod encoder;
pub(crate) mod references;
mod strings;
mod structure;

pub(crate) use structure::{MAX_DEPTH, MAX_DIGITS};
