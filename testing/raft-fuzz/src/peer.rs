//! The target `peer`: a live replica receives whatever a peer may send.
//!
//! The first byte selects the replica's initial state. The chunks that follow are of the kinds in
//! [`ChunkKind`]: raw bytes of the connection, payloads in frames with a valid length and checksum, messages
//! with numbers close to the replica's, headers of connection requests, and other events.
//!
//! - Nothing panics, including the replica's own assertions.
//! - A frame returns the message that was put into it, however the bytes are split.
//! - The handshake accepts only another member that wants to reach this node.
//! - Committed entries stay in the same order, also across a restart, and are executed in order and once.
//!   Terms and the commit index never decrease. The replica votes once in each term. It sends no message
//!   before the state on which the message depends is on disk (`world/checks.rs`).

use arbitrary::Unstructured;
use bytes::BytesMut;
use raft_core::message::Message;
use raft_core::types::{Incarnation, NodeId};
use raft_node::Config;
use raft_node::config::parse_peers;
use raft_node::fuzzing::{self, HeaderMap, header};

use crate::chunks::{Chunk, Chunks};
use crate::message_generator;
use crate::world::{InitialState, World, incarnation, member};

/// The kinds of chunk. The low bits of a chunk's first byte select the kind, and the highest bit selects one
/// of two peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChunkKind {
    /// Raw bytes from the peer.
    Stream,
    /// An encoded message, which the target puts into a frame.
    Payload,
    /// A message with numbers relative to the replica's state.
    Near,
    /// The headers of the peer's connection request.
    Handshake,
    /// Lets time pass. The byte says how much.
    Wait,
    /// Lets the disk execute this many batches.
    Persist,
    /// Opens or closes a connection.
    Link,
    /// A client's request.
    Client,
    /// The disk fails, the node stops, or an operator gives the replica a task.
    End,
}

impl ChunkKind {
    const ALL: [ChunkKind; 9] = [
        ChunkKind::Stream,
        ChunkKind::Payload,
        ChunkKind::Near,
        ChunkKind::Handshake,
        ChunkKind::Wait,
        ChunkKind::Persist,
        ChunkKind::Link,
        ChunkKind::Client,
        ChunkKind::End,
    ];

    /// The first byte of a chunk of this kind for peer 1 or 2.
    #[must_use]
    pub fn byte(self, peer: u8) -> u8 {
        self as u8 | if peer == 2 { 0x80 } else { 0 }
    }
}

/// A peer's connection, as the node sees it.
struct Stream {
    from: NodeId,
    incarnation: Incarnation,
    received: BytesMut,
}

impl Stream {
    fn of(peer: u8) -> Stream {
        Stream { from: member(peer), incarnation: incarnation(peer), received: BytesMut::new() }
    }
}

/// Runs one input.
pub fn run(input: &[u8]) {
    let Some((&beginning, input)) = input.split_first() else { return };
    let mut world = World::new(initial_state_of(beginning));
    let mut streams = [1, 2].map(Stream::of);
    for chunk in Chunks::of(input) {
        let peer = 1 + (chunk.kind >> 7);
        take(&mut world, &mut streams[usize::from(peer - 1)], peer, chunk);
    }
    world.restart();
}

pub(crate) fn initial_state_of(byte: u8) -> InitialState {
    match byte % 4 {
        0 => InitialState::New,
        1 => InitialState::Leader,
        _ => InitialState::Member,
    }
}

fn take(world: &mut World, stream: &mut Stream, peer: u8, chunk: Chunk<'_>) {
    let Chunk { kind, data } = chunk;
    let kind = ChunkKind::ALL[usize::from(kind & 0x7f) % ChunkKind::ALL.len()];
    match kind {
        ChunkKind::Stream => {
            stream.received.extend_from_slice(data);
            read_all(world, stream, peer);
        }
        ChunkKind::Payload => {
            if let Ok(message) = postcard::from_bytes::<Message>(data) {
                deliver(world, stream, &message);
            }
            assert_unreadable_is_refused(data);
        }
        ChunkKind::Near => {
            let mut from = Unstructured::new(data);
            while let Ok(message) = message_generator::read(&mut from, world.replica()) {
                deliver(world, stream, &message);
                if from.is_empty() {
                    break;
                }
            }
        }
        ChunkKind::Handshake => handshake(stream, data),
        ChunkKind::End if data.first().is_some_and(|byte| byte % 2 == 0) => world.stop(),
        ChunkKind::End if data.first() == Some(&0xff) => world.administer(data.get(1).copied()),
        ChunkKind::End => world.fail_disk(),
        ChunkKind::Wait | ChunkKind::Persist | ChunkKind::Link | ChunkKind::Client => {
            apply_local_event(world, kind, peer, data)
        }
    }
}

/// Applies an event that does not come from a peer.
pub(crate) fn apply_local_event(world: &mut World, kind: ChunkKind, peer: u8, data: &[u8]) {
    let byte = data.first().copied().unwrap_or_default();
    match kind {
        ChunkKind::Wait if byte == 0 => world.wait_for_deadline(),
        ChunkKind::Wait => world.wait(u64::from(byte) * 2),
        ChunkKind::Persist if byte == 0 => world.settle(),
        ChunkKind::Persist => (0..byte % 4).for_each(|_| world.persist()),
        ChunkKind::Link if byte % 2 == 0 => world.connect(member(peer)),
        ChunkKind::Link => world.disconnect(member(peer), byte & 2 != 0),
        ChunkKind::Client if byte % 4 == 0 => world.query(byte, byte & 4 != 0),
        ChunkKind::Client => world.propose(byte, data.get(1).copied()),
        _ => {}
    }
}

/// Reads all complete messages, as the node does. Invalid bytes close the connection.
fn read_all(world: &mut World, stream: &mut Stream, peer: u8) {
    loop {
        match fuzzing::next_message(&mut stream.received) {
            Ok(Some(message)) => world.receive(stream.from.clone(), stream.incarnation, message),
            Ok(None) => return,
            Err(error) => {
                assert!(!error.is_empty());
                *stream = Stream::of(peer);
                return world.disconnect(stream.from.clone(), true);
            }
        }
    }
}

/// Encodes a message, decodes it from two parts, and passes it to the replica.
fn deliver(world: &mut World, stream: &Stream, message: &Message) {
    let frame = fuzzing::frame(message);
    let mut received = BytesMut::new();
    let (first, second) = frame.split_at(frame.len() / 2);
    received.extend_from_slice(first);
    assert_eq!(fuzzing::next_message(&mut received), Ok(None), "half a frame is no message");
    received.extend_from_slice(second);
    let read = fuzzing::next_message(&mut received).expect("a sound frame").expect("a whole frame");
    assert!(read == *message && received.is_empty(), "what was sent is what is read");
    world.receive(stream.from.clone(), stream.incarnation, read);
}

/// Checks that a payload in a valid frame is accepted exactly if it is an encoded message.
fn assert_unreadable_is_refused(payload: &[u8]) {
    let length = u32::try_from(payload.len()).expect("inputs are small").to_le_bytes();
    let mut received = BytesMut::from(&length[..]);
    received.extend_from_slice(&crc32c::crc32c(payload).to_le_bytes());
    received.extend_from_slice(payload);
    let expected = postcard::from_bytes::<Message>(payload).ok();
    match fuzzing::next_message(&mut received) {
        Ok(message) => assert!(message.is_some() && message == expected),
        Err(_) => assert_eq!(expected, None),
    }
}

/// Parses lines of the form `name: value` as headers.
pub(crate) fn headers(text: &[u8]) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for line in text.split(|byte| *byte == b'\n') {
        let Some(colon) = line.iter().position(|byte| *byte == b':') else { continue };
        let name = header::HeaderName::from_bytes(line[..colon].trim_ascii());
        let value = header::HeaderValue::from_bytes(line[colon + 1..].trim_ascii());
        if let (Ok(name), Ok(value)) = (name, value) {
            headers.append(name, value);
        }
    }
    headers
}

fn handshake(stream: &mut Stream, text: &[u8]) {
    let mut config = Config::new(member(0), 12000);
    config.peers = parse_peers("node_0=127.0.0.1:12000,node_1=127.0.0.1:12001,node_2=127.0.0.1:12002")
        .expect("a sound list");
    let headers = headers(text);
    match fuzzing::handshake(&headers, &config) {
        Ok((from, incarnation)) => {
            assert!(from != member(0), "{from} is let in");
            assert_eq!(headers.get("raft-to").map(|to| to.as_bytes()), Some(member(0).as_str().as_bytes()));
            (stream.from, stream.incarnation) = (from, incarnation);
            stream.received.clear();
        }
        Err(refusal) => {
            assert!(matches!(refusal.status, 400 | 403), "{refusal:?}");
            serde_json::from_slice::<serde_json::Value>(&refusal.document).expect("a problem is JSON");
        }
    }
}
