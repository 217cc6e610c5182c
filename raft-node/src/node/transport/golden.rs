//! Checks the format of connections: the request that opens one, and a frame for each kind of message.
//! `raft-node/tests/golden/stream` holds the bytes of each version, and this build must read them all. See
//! `raft-core/tests/golden` for how golden files work.
//!
//! `stream-level` holds the messages that only servers at a higher level exchange, by that level. Servers at
//! the first level still receive the messages in `stream`.

#[path = "../../../../raft-core/tests/integration/golden/files.rs"]
mod files;
#[path = "../../../../raft-core/tests/integration/golden/members.rs"]
mod members;
mod messages;

use std::fmt::Write as _;

use bytes::BytesMut;
use hyper::HeaderMap;
use hyper::header::{HeaderName, HeaderValue};
use raft_common::network::tls::Connector;
use raft_core::message::Message;
use raft_core::types::Level;
use tokio::sync::{mpsc, watch};

use self::files::{CONTENT, Files, Golden};
use self::members::{incarnation, node};
use super::dial::{LocalIdentity, PeerDialer};
use super::link_state::LinkStates;
use super::outage_log::OutageLog;
use super::{frame, header};
use crate::server::endpoints::accept_peer;
use crate::settings::config::Config;

/// The file with the request that opens a connection.
const HANDSHAKE: &str = "handshake.txt";

/// The file with one frame in each line, in hexadecimal.
const FRAMES: &str = "frames.txt";

/// The headers that servers at the first level know.
const FIRST_HEADERS: [&str; 7] =
    ["host", "connection", "upgrade", header::VERSION, header::FROM, header::TO, header::INCARNATION];

fn handshake() -> String {
    let caller = LocalIdentity {
        id: node(1),
        incarnation: watch::channel(incarnation(1)).1,
        process: 0x0123_4567_89ab_cdef,
        address: "10.0.0.1:12000".to_owned(),
        node_tokens: None,
        setting_names: Default::default(),
    };
    let dialer = PeerDialer {
        caller,
        connector: Connector::default(),
        peer: node(0),
        route: watch::channel(Default::default()).1,
        states: LinkStates::default(),
        inbox: mpsc::channel(1).0,
        token: 0,
        outage: OutageLog::default(),
    };
    let request = dialer.request("10.0.0.0:12000").expect("a request");
    let mut head = format!("{} {}\n", request.method(), request.uri());
    for (name, value) in request.headers() {
        let _ = writeln!(head, "{name}: {}", value.to_str().expect("text"));
    }
    head
}

/// The request without the headers of later levels.
fn first_handshake() -> String {
    let is_first = |line: &&str| line.split_once(": ").is_none_or(|(name, _)| FIRST_HEADERS.contains(&name));
    let handshake = handshake();
    handshake.lines().filter(is_first).map(|line| format!("{line}\n")).collect()
}

fn written(handshake: String, messages: &[Message]) -> Files {
    let mut frames = String::new();
    for message in messages {
        let mut frame = Vec::new();
        frame::encode(message, &mut frame);
        let hex: Vec<String> = frame.iter().map(|byte| format!("{byte:02x}")).collect();
        let _ = writeln!(frames, "{}", hex.concat());
    }
    let mut files = Files::from([
        (HANDSHAKE.to_owned(), handshake.into_bytes()),
        (FRAMES.to_owned(), frames.into_bytes()),
    ]);
    files.insert(CONTENT.to_owned(), description(frame::VERSION, &files).into_bytes());
    files
}

/// Describes the caller, then one message in each line.
fn description(version: u32, files: &Files) -> String {
    let text = |name: &str| String::from_utf8_lossy(&files[name]).into_owned();
    let mut headers = HeaderMap::new();
    for (name, value) in text(HANDSHAKE).lines().filter_map(|line| line.split_once(": ")) {
        let name: HeaderName = name.parse().expect("a header's name");
        headers.insert(name, HeaderValue::from_str(value).expect("a header's value"));
    }
    let (from, known) = accept_peer::check(&headers, &Config::new(node(0), 1)).expect("it may call");
    let mut description = format!("{from} by {known} calls\n");
    for line in text(FRAMES).lines() {
        let _ = writeln!(description, "{:?}", read(version, line));
    }
    description
}

fn read(version: u32, hex: &str) -> Message {
    let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).expect("hexadecimal");
    let frame: Vec<u8> = (0..hex.len()).step_by(2).map(byte).collect();
    let mut received = BytesMut::from(&frame[..]);
    let message = match version {
        frame::VERSION => frame::decode(&mut received),
        other => panic!("nothing reads streams of version {other}"),
    };
    let message = message.unwrap_or_else(|error| panic!("{error}: {hex}")).expect("all of a frame");
    assert!(received.is_empty(), "more than a frame: {hex}");
    message
}

#[test]
fn streams_match_the_golden_files() {
    let golden = Golden::of(env!("CARGO_MANIFEST_DIR"), "stream");
    golden.check(frame::VERSION, &written(first_handshake(), &messages::all()));
    golden.check_read(description);
}

#[test]
fn messages_of_later_levels_match_the_golden_files() {
    let golden = Golden::of(env!("CARGO_MANIFEST_DIR"), "stream-level");
    golden.check(Level::LATEST.0, &written(handshake(), &messages::of_the_latest_level()));
    golden.check_read(|_, files| description(frame::VERSION, files));
}

#[test]
fn the_golden_files_cover_every_message() {
    let all = [messages::all(), messages::of_the_latest_level()].concat();
    let mut kinds: Vec<usize> = all.iter().map(messages::kind).collect();
    kinds.sort_unstable();
    kinds.dedup();
    assert_eq!(kinds, (0..messages::KINDS).collect::<Vec<_>>());
}
