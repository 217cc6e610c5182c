//! Gives [`crate::server::fuzzing`] access to the frames.

use bytes::BytesMut;
use raft_core::message::Message;

use super::frame;

pub(crate) fn encode(message: &Message) -> Vec<u8> {
    let mut out = Vec::new();
    frame::encode(message, &mut out);
    out
}

pub(crate) fn decode(received: &mut BytesMut) -> Result<Option<Message>, String> {
    frame::decode(received).map_err(|error| error.to_string())
}
