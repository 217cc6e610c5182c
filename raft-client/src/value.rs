//! Converts values between JSON and the store, in the same way for all interfaces.
//!
//! A value keeps its type and its exact text. JSON has no bytes, so `{"$base64":"…"}` represents them.

pub use raft_common::api::value::{
    BytesAs, InvalidJson, MAX_DEPTH, Value, from_json, string_to_json, to_json,
};
