//! The frames on a connection between nodes. Each has a length, a checksum and a message.
//!
//! Both sides agree on the version of this format when they connect. Frames do not repeat it.

use bytes::{Buf, BytesMut};
use raft_core::encoding;
use raft_core::message::Message;

/// The version of the format, as sent in the handshake. Later releases keep it. They add features by the
/// level that both sides understand, which is in a separate header.
pub(crate) const VERSION: u32 = 3;

/// The longest message in bytes. It has more than enough for a batch of entries or an entry with the largest
/// value.
const MAX_LENGTH: usize = 32 << 20;

/// How much memory to reserve at once for an announced message. The rest follows as data arrives, so that a
/// header of eight bytes cannot claim 32 MiB.
const MAX_RESERVE_BYTES: usize = 1 << 20;

/// Length and CRC-32C of the message, little-endian.
const HEADER: usize = 8;

/// Asks a peer of cluster version 5 or later for a [`PONG`], to measure the round-trip time. It looks like
/// the header of an empty message, which does not exist.
pub(super) const PING: [u8; HEADER] = *b"\0\0\0\0ping";

/// The response to a [`PING`], and the only data that the receiving side of a connection sends.
pub(super) const PONG: u8 = b'P';

/// Why received data is not a message.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FrameError {
    #[error("a message of {length} bytes was announced; the most there can be is {MAX_LENGTH}")]
    TooLong { length: usize },
    #[error("a message does not match its checksum")]
    Checksum,
    #[error("a message cannot be read: {0}")]
    Unreadable(postcard::DeserializerError<postcard::UnexpectedEnd, !>),
}

/// Appends a message to the output buffer.
pub(crate) fn encode(message: &Message, out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(&[0; HEADER]);
    *out = encoding::append(message, std::mem::take(out));
    let body = &out[start + HEADER..];
    let length = body.len() as u32;
    let checksum = crc32c::crc32c(body);
    out[start..start + 4].copy_from_slice(&length.to_le_bytes());
    out[start + 4..start + HEADER].copy_from_slice(&checksum.to_le_bytes());
}

/// Removes a ping from the received bytes. Returns whether they began with one.
pub(super) fn take_ping(received: &mut BytesMut) -> bool {
    let is_ping = received.starts_with(&PING);
    if is_ping {
        received.advance(PING.len());
    }
    is_ping
}

/// Removes the next message from the received bytes. Returns `None` if it is incomplete.
pub(crate) fn decode(received: &mut BytesMut) -> Result<Option<Message>, FrameError> {
    let Some(header) = received.first_chunk::<HEADER>() else { return Ok(None) };
    let [l0, l1, l2, l3, checksum @ ..] = *header;
    let length = u32::from_le_bytes([l0, l1, l2, l3]) as usize;
    if length > MAX_LENGTH {
        return Err(FrameError::TooLong { length });
    }
    if received.len() < HEADER + length {
        received.reserve((HEADER + length - received.len()).min(MAX_RESERVE_BYTES));
        return Ok(None);
    }
    let body = &received[HEADER..HEADER + length];
    if crc32c::crc32c(body) != u32::from_le_bytes(checksum) {
        return Err(FrameError::Checksum);
    }
    let message = postcard::from_bytes(body).map_err(FrameError::Unreadable)?;
    received.advance(HEADER + length);
    Ok(Some(message))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use raft_core::types::Term;

    fn sent(terms: &[u64]) -> BytesMut {
        let mut out = Vec::new();
        for term in terms {
            encode(&Message::TimeoutNow { term: Term(*term) }, &mut out);
        }
        BytesMut::from(&out[..])
    }

    #[test]
    fn messages_arrive_however_the_stream_is_split() {
        let whole = sent(&[1, 300, 70_000]);
        for piece in 1..=whole.len() {
            let mut received = BytesMut::new();
            let mut terms = Vec::new();
            for part in whole.chunks(piece) {
                received.extend_from_slice(part);
                while let Some(message) = decode(&mut received).unwrap() {
                    terms.extend(message.term());
                }
            }
            assert_eq!(terms, [Term(1), Term(300), Term(70_000)], "in pieces of {piece}");
        }
    }

    #[test]
    fn corruption_is_detected() {
        for position in 0..sent(&[9]).len() {
            let mut received = sent(&[9]);
            received[position] ^= 0x40;
            assert!(!matches!(decode(&mut received), Ok(Some(_))), "byte {position}");
        }
    }

    #[test]
    fn a_declared_length_allocates_little_memory() {
        let mut received = BytesMut::new();
        received.extend_from_slice(&(MAX_LENGTH as u32).to_le_bytes());
        received.extend_from_slice(&[0; 4]);
        for _ in 0..3 {
            assert_matches!(decode(&mut received), Ok(None));
            assert!(received.capacity() >= MAX_RESERVE_BYTES && received.capacity() < 2 * MAX_RESERVE_BYTES);
        }
    }

    #[test]
    fn an_unauthenticated_peer_cannot_declare_a_huge_frame() {
        let mut received = BytesMut::from(&b"GET / HTTP/1.1\r\n"[..]);
        assert_matches!(decode(&mut received), Err(FrameError::TooLong { .. }));
    }
}
