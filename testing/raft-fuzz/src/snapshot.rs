//! The target `snapshot`: any bytes as a snapshot's file, and any pieces for the store.
//!
//! The first byte selects how the file is created: from raw bytes; from a real store, with corruption; or
//! from any pieces, with valid checksums.
//!
//! - Reading never panics. It gives the same result however the bytes are split.
//! - An accepted snapshot can be written and read again, with the same pieces.
//! - Corruption without a matching checksum is noticed.
//! - The pieces of a frozen store show its state at the freeze, although the store changes in the meantime.
//! - The store accepts or refuses any pieces. If it refuses them, it is unchanged. If it accepts them, its
//!   digest matches the one in the pieces, and its own snapshot restores the same store.

use bytes::Bytes;
use raft_core::consensus::Configuration;
use raft_core::disk::SnapshotFile;
use raft_core::kv::{Command, Key, Store, Value};
use raft_core::snapshot::{Header, Piece, Reader, SnapshotError, Writer};
use raft_core::state_machine::{Committed, StateMachine};
use raft_core::types::{ClusterId, Level, LogIndex, NodeId, StateHash, Term};

use crate::chunks::{Chunk, Chunks, push};

/// The result of reading a file.
type ReadResult = Result<(Header, Vec<Piece>), SnapshotError>;

/// Runs one input.
pub fn run(input: &[u8]) {
    let Some((&mode, input)) = input.split_first() else { return };
    match mode % 3 {
        0 => raw(input),
        1 => run_corrupted(input),
        _ => sealed(input),
    }
}

/// The input for this file.
#[must_use]
pub fn input_of(file: &[u8]) -> Vec<u8> {
    [&[0], file].concat()
}

/// The input for these pieces, which the target puts into a valid file.
#[must_use]
pub fn input_of_pieces(pieces: &[Piece]) -> Vec<u8> {
    let mut input = vec![2];
    for piece in pieces {
        push(&mut input, u8::from(matches!(piece, Piece::Machine(_))), piece.bytes());
    }
    input
}

/// Encodes a snapshot's file.
#[must_use]
pub fn written(pieces: &[Piece]) -> Vec<u8> {
    lay_out(&header(), pieces)
}

fn header() -> Header {
    Header {
        cluster_id: ClusterId(7),
        index: LogIndex(300),
        term: Term(5),
        state_hash: StateHash(11),
        configuration_index: LogIndex(1),
        configuration: Configuration::new([NodeId::new("a").expect("a name")]),
        level: Level::LATEST,
    }
}

fn lay_out(header: &Header, pieces: &[Piece]) -> Vec<u8> {
    let mut writer = Writer::new(header);
    pieces.iter().for_each(|piece| writer.piece(piece));
    writer.finish();
    writer.take().to_vec()
}

fn read(file: &[u8], at_a_time: usize) -> ReadResult {
    let mut reader = Reader::new(SnapshotFile::Whole(LogIndex(300)).file_name());
    let mut pieces = Vec::new();
    for part in file.chunks(at_a_time) {
        reader.feed(Bytes::copy_from_slice(part));
        assert!(reader.verified() <= file.len() as u64);
        while let Some(piece) = reader.next_piece()? {
            pieces.push(piece);
        }
    }
    reader.finish().map(|header| (header, pieces))
}

fn raw(input: &[u8]) {
    let Some((&some, file)) = input.split_first() else { return };
    let found = read(file, usize::MAX);
    for at_a_time in [1, 1 + usize::from(some)] {
        assert_eq!(read(file, at_a_time), found, "{at_a_time} bytes at a time");
    }
    match found {
        Ok((header, pieces)) => {
            let anew = lay_out(&header, &pieces);
            assert_eq!(read(&anew, usize::MAX), Ok((header, pieces)), "laid out anew");
        }
        Err(error) => check_error_message(&error),
    }
}

/// Checks that an error names the file and has only one line.
fn check_error_message(error: &SnapshotError) {
    let text = error.to_string();
    assert!(text.starts_with("snapshot-") && !text.contains('\n'), "{text}");
}

/// Changes some bytes of a snapshot, or cuts off its end.
fn run_corrupted(input: &[u8]) {
    let Some((&[edits, cut, ..], rest)) = input.split_at_checked(2) else { return };
    let Some((edits, draft)) = rest.split_at_checked(3 * usize::from(edits % 4)) else { return };
    let sound = written(&pieces(draft));
    let mut file = sound.clone();
    for &[low, high, mask] in edits.as_chunks().0 {
        let at = usize::from(u16::from_le_bytes([low, high])) % file.len();
        file[at] ^= mask;
    }
    file.truncate(sound.len() - usize::from(cut) % 8);
    match read(&file, 1 + usize::from(cut)) {
        Ok(found) => {
            assert_eq!(file, sound, "corruption went undetected");
            assert_eq!(found, (header(), pieces(draft)));
        }
        Err(error) => {
            assert_ne!(file, sound, "what is sound is refused: {error}");
            check_error_message(&error);
        }
    }
}

/// Puts any pieces into a valid file, and restores the store from them.
fn sealed(input: &[u8]) {
    let piece = |Chunk { kind, data }: Chunk<'_>| match kind % 2 {
        0 => Piece::Sessions(Bytes::copy_from_slice(data)),
        _ => Piece::Machine(Bytes::copy_from_slice(data)),
    };
    let pieces: Vec<Piece> = Chunks::of(input).map(piece).collect();
    assert_eq!(read(&written(&pieces), 7), Ok((header(), pieces.clone())));
    let mut store = store_of([Chunk { kind: 0, data: b"before" }].into_iter());
    let before = store.digest();
    if restore(&mut store, &pieces) {
        let again = take_pieces(&mut store, |_| {});
        let mut other = Store::new();
        assert!(restore(&mut other, &again), "its own snapshot is refused");
        assert_eq!(other.digest(), store.digest());
        assert_eq!(take_pieces(&mut other, |_| {}), again, "equal stores, other pieces");
    } else {
        store.abandon_restore();
        assert_eq!(store.digest(), before, "a refused snapshot changed the store");
    }
}

/// Restores the store from the state machine's pieces. Returns whether the store accepts them.
fn restore(store: &mut Store, pieces: &[Piece]) -> bool {
    let machine = pieces.iter().filter(|piece| matches!(piece, Piece::Machine(_)));
    for piece in machine {
        if store.restore_piece(piece.bytes()).is_err() {
            return false;
        }
    }
    store.restored().is_ok()
}

/// The command that a chunk stands for. There are only a few keys, so that commands often change the same
/// one.
fn command(Chunk { kind, data }: Chunk<'_>) -> Bytes {
    let key = Key::new(&format!("k{}", kind % 16)).expect("a valid key");
    let value = Value::Bytes(Bytes::copy_from_slice(data));
    let command = if kind & 0x80 == 0 { Command::Set { key, value } } else { Command::Delete { key } };
    command.encode()
}

fn apply(store: &mut Store, index: u64, chunk: Chunk<'_>) {
    store.apply(&[Committed { index: LogIndex(index), command: &command(chunk) }]);
}

fn store_of<'a>(chunks: impl Iterator<Item = Chunk<'a>>) -> Store {
    let mut store = Store::new();
    (1..).zip(chunks).for_each(|(index, chunk)| apply(&mut store, index, chunk));
    store
}

/// Takes all pieces of a store, and calls `between` before each one.
fn take_pieces(store: &mut Store, mut between: impl FnMut(&mut Store)) -> Vec<Piece> {
    store.freeze();
    let mut pieces = Vec::new();
    between(store);
    while let Some(piece) = store.next_piece() {
        if !piece.is_empty() {
            pieces.push(Piece::Machine(piece));
        }
        between(store);
    }
    store.thaw();
    pieces
}

/// Takes the pieces of a real store while it changes. `draft` holds the store's commands. Its first byte
/// selects after how many of them the store is frozen.
#[must_use]
pub fn pieces(draft: &[u8]) -> Vec<Piece> {
    let (&first, draft) = draft.split_first().unwrap_or((&0, &[]));
    let chunks: Vec<Chunk<'_>> = Chunks::of(draft).take(64).collect();
    let (before, after) = chunks.split_at(usize::from(first) % (chunks.len() + 1));
    let expected = store_of(before.iter().copied());
    let mut store = store_of(before.iter().copied());
    let mut next = (before.len() as u64 + 1..).zip(after);
    let pieces = take_pieces(&mut store, |store| {
        if let Some((index, chunk)) = next.next() {
            apply(store, index, *chunk);
        }
    });
    let mut restored = Store::new();
    assert!(restore(&mut restored, &pieces), "a store's own pieces are refused");
    assert_eq!(restored.digest(), expected.digest(), "the pieces tell of another moment");
    pieces
}
