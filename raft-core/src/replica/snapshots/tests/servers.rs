//! Servers in memory for the tests: a replica, its disk, and the messages that it sends.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use super::super::super::{
    Action, Event, Notice, Options, RecoveredState, Replica, Reply, Role, SnapshotEvery, Token,
};
use crate::consensus::{Configuration, Timing};
use crate::disk::{BackgroundOp, DiskBatch, FileName, SnapshotFile};
use crate::kv::{self, Store};
use crate::log::{Identity, LogOptions, Record, create, execute_log_read, recover_partly};
use crate::message::Message;
use crate::recording::{self, Recorder};
use crate::snapshot::{Header, Piece, Writer};
use crate::state_machine::{Committed, StateMachine};
use crate::types::{ClusterId, EntryId, HardState, Incarnation, LogIndex, NodeId, StateHash, Term, Time};

pub(super) const LOG: LogOptions = LogOptions { segment_size: 4096 };
pub(super) const CLUSTER: ClusterId = ClusterId(7);

pub(super) fn node(name: &str) -> NodeId {
    NodeId::new(name).expect("a valid name")
}

pub(super) fn set(key: u64, bytes: usize) -> Bytes {
    // Random bytes, which do not compress.
    let mut seed = key + 1;
    let mut next = || {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (seed >> 33) as u8
    };
    let value = kv::Value::Bytes((0..bytes).map(|_| next()).collect::<Vec<u8>>().into());
    kv::Command::Set { key: kv::Key::new(&format!("k{key}")).expect("a key"), value }.encode()
}

/// A snapshot file with `keys` keys. The commands that set them have the log indexes from 2 on.
pub(super) fn snapshot_file(keys: u64, bytes: usize) -> (EntryId, Vec<u8>) {
    let mut store = Store::new();
    for key in 0..keys {
        let command = set(key, bytes);
        store.apply(&[Committed { index: LogIndex(key + 2), command: &command }]);
    }
    let id = EntryId { index: LogIndex(keys + 1), term: Term(1) };
    let header = Header {
        level: crate::types::Level::FIRST,
        cluster_id: CLUSTER,
        index: id.index,
        term: id.term,
        state_hash: StateHash(keys),
        configuration_index: LogIndex(1),
        configuration: Configuration::new(["n1", "n2", "n3"].map(node)),
    };
    let mut writer = Writer::new(&header);
    store.freeze();
    while let Some(piece) = store.next_piece() {
        if !piece.is_empty() {
            writer.piece(&Piece::Machine(piece));
        }
    }
    writer.finish();
    (id, writer.take().to_vec())
}

/// A server with its disk.
pub(super) struct Server {
    pub(super) id: NodeId,
    pub(super) replica: Replica,
    pub(super) files: BTreeMap<FileName, Vec<u8>>,
    /// Whether the disk executes background operations.
    pub(super) completes_background_io: bool,
    /// Whether the disk writes the log. If not, the batches are kept for later.
    pub(super) writes_log: bool,
    pub(super) log_batches: Vec<DiskBatch>,
    /// All background operations that were requested.
    pub(super) asked: Vec<BackgroundOp>,
    pub(super) sent: Vec<(NodeId, Message)>,
    pub(super) notices: Vec<Notice>,
    pub(super) answers: Vec<(Token, Reply)>,
    /// The recorder and the files that it has written, if recording was started.
    pub(super) recording: Option<(Recorder, Vec<Vec<u8>>)>,
    pub(super) now: Time,
}

impl Server {
    /// Starts a server from the files on its disk.
    pub(super) fn start(id: &NodeId, files: BTreeMap<FileName, Vec<u8>>) -> Server {
        Server::start_with(id, files, Box::new(Store::new()))
    }

    pub(super) fn start_with(
        id: &NodeId,
        files: BTreeMap<FileName, Vec<u8>>,
        machine: Box<dyn StateMachine>,
    ) -> Server {
        Server::start_loading(id, files, machine, usize::MAX)
    }

    /// Starts a server that loads only this many bytes of its log.
    pub(super) fn start_loading(
        id: &NodeId,
        mut files: BTreeMap<FileName, Vec<u8>>,
        machine: Box<dyn StateMachine>,
        max_bytes: usize,
    ) -> Server {
        let found = match recover_partly(&files, id, LOG, max_bytes) {
            Ok(Some(found)) => found,
            other => panic!("{id} has a log: {other:?}"),
        };
        for op in &found.recovered().repairs {
            op.carry_out(&mut files);
        }
        let configuration = Configuration::new(["n1", "n2", "n3"].map(node));
        let options = Options {
            level: crate::types::Level::FIRST,
            configuration,
            timing: Timing::default(),
            seed: 1,
            snapshot_every: SnapshotEvery::default(),
            now: Time::ZERO,
        };
        let replica = Replica::new(RecoveredState::from(found), machine, options);
        Server {
            id: id.clone(),
            replica,
            files,
            completes_background_io: true,
            writes_log: true,
            log_batches: Vec::new(),
            asked: Vec::new(),
            sent: Vec::new(),
            notices: Vec::new(),
            answers: Vec::new(),
            recording: None,
            now: Time::ZERO,
        }
    }

    /// A server with an empty log that has already met the others.
    pub(super) fn fresh(name: &str) -> Server {
        let id = node(name);
        Server::start(&id, disk(&id, &[]))
    }

    /// A server whose log begins after a snapshot. Once elected, it leads in term 2.
    pub(super) fn leader(name: &str, (snapshot, file): &(EntryId, Vec<u8>)) -> Server {
        let id = node(name);
        let EntryId { index, term } = *snapshot;
        let records = [Record::Snapshot { index, term }];
        let mut files = disk(&id, &records);
        files.insert(SnapshotFile::Whole(index).file_name(), file.clone());
        let mut server = Server::start(&id, files);
        server.happens(Event::Tick);
        server
    }

    pub(super) fn happens(&mut self, event: Event) {
        self.step(event);
        self.drain();
    }

    fn step(&mut self, event: Event) {
        if let Some((recorder, _)) = &mut self.recording {
            recorder.step(self.now, &event);
        }
        self.replica.step(self.now, event);
    }

    /// Starts a new file of the recording.
    pub(super) fn record(&mut self) {
        let header = recording::Header { program: "1".into(), node_id: self.id.clone(), began_unix_ms: 0 };
        let (recorder, files) = self.recording.get_or_insert_default();
        files.push(recorder.begin(&header, &self.replica.checkpoint()).to_vec());
    }

    pub(super) fn drain(&mut self) {
        for _ in 0..10_000 {
            let actions = self.replica.drain();
            if let Some((recorder, files)) = &mut self.recording {
                files.last_mut().expect("begun").extend(recorder.drained(&self.replica, actions.len()));
            }
            let is_idle = actions.is_empty() && !self.replica.snapshots.has_more();
            for action in actions {
                match action {
                    Action::Disk(batch) if !self.writes_log => self.log_batches.push(batch),
                    Action::Disk(batch) => self.write_log(&batch),
                    Action::Background { seq, op } => {
                        self.asked.push(op.clone());
                        if self.completes_background_io {
                            let read = execute_log_read(&self.files, &op);
                            let outcome = read.unwrap_or_else(|| op.carry_out(&mut self.files));
                            self.step(Event::BackgroundDone { seq, outcome });
                        }
                    }
                    Action::Send { to, message } => self.sent.push((to, message)),
                    Action::Notice(notice) => self.notices.push(notice),
                    Action::Answer { token, reply } => self.answers.push((token, reply)),
                    _ => {}
                }
            }
            if is_idle {
                return;
            }
        }
        panic!("{} does not come to rest", self.id);
    }

    pub(super) fn write_log(&mut self, batch: &DiskBatch) {
        batch.ops.iter().for_each(|op| op.carry_out(&mut self.files));
        if batch.sync {
            self.step(Event::Persisted(batch.seq));
        }
    }

    /// Lets the disk write the log again, beginning with the batches that were kept.
    pub(super) fn writes_log_again(&mut self) {
        self.writes_log = true;
        for batch in core::mem::take(&mut self.log_batches) {
            self.write_log(&batch);
        }
        self.drain();
    }

    /// Executes the latest background operation.
    pub(super) fn background_io_is_done(&mut self) {
        let outcome = self.asked.last().expect("it was asked for something").carry_out(&mut self.files);
        self.happens(Event::BackgroundDone { seq: self.replica.background_io.last, outcome });
    }

    /// Lets the disk execute background operations again.
    pub(super) fn completes_background_io_again(&mut self) {
        self.completes_background_io = true;
        self.background_io_is_done();
    }

    pub(super) fn receives(&mut self, from: &str, message: Message) {
        self.happens(Event::Received { from: node(from), incarnation: Incarnation(1), message });
    }

    pub(super) fn takes(&mut self, to: &NodeId) -> Vec<Message> {
        let (mine, others) = core::mem::take(&mut self.sent).into_iter().partition(|(peer, _)| peer == to);
        self.sent = others;
        let mine: Vec<(NodeId, Message)> = mine;
        mine.into_iter().map(|(_, message)| message).collect()
    }

    pub(super) fn get(&self, key: u64) -> Bytes {
        let key = kv::Key::new(&format!("k{key}")).expect("a key");
        self.replica.query_machine(&kv::Query::Get { key }.encode())
    }

    /// The number of bytes written to snapshot files. Bytes that were written twice count twice.
    pub(super) fn written(&self) -> u64 {
        let written = self.asked.iter().filter_map(|op| match op {
            BackgroundOp::Write { data, .. } => Some(data.len() as u64),
            _ => None,
        });
        written.sum()
    }

    /// Kills the process and starts another from the same disk.
    pub(super) fn restart(self) -> Server {
        let asked = self.asked;
        Server { asked, ..Server::start(&self.id, self.files) }
    }
}

/// The data directory of a server that has met the others. Its log has these records, each in its own frame.
pub(super) fn disk(id: &NodeId, records: &[Record]) -> BTreeMap<FileName, Vec<u8>> {
    let identity = Identity { cluster_id: Some(CLUSTER), ..Identity::new(id.clone(), Incarnation(1)) };
    let (mut writer, mut ops) = create(&identity, LOG);
    let others = ["n1", "n2", "n3"].map(node).into_iter().filter(|other| other != id);
    let met = |node_id| Record::Peer { node_id, incarnation: Incarnation(1) };
    let vote = Record::HardState(HardState { term: Term(1), voted_for: None });
    let first: Vec<Record> = others.map(met).chain([Record::Admitted, vote]).collect();
    ops.extend(writer.append(&first).1);
    for record in records {
        ops.extend(writer.append(core::slice::from_ref(record)).1);
    }
    let mut files = BTreeMap::new();
    ops.iter().for_each(|op| op.carry_out(&mut files));
    files
}

/// Elects the server with the vote of `n3`.
pub(super) fn elect(server: &mut Server) {
    use crate::message::VoteReply;
    server.now = server.now + Duration::from_millis(400);
    server.happens(Event::Tick);
    let term = server.replica.consensus().term();
    for (term, pre_vote) in [(term.next(), true), (term.next(), false)] {
        let vote = VoteReply { term, pre_vote, refusal: None };
        server.receives("n3", Message::VoteReply(vote));
    }
    assert_eq!(server.replica.consensus().role(), Role::Leader, "{} leads", server.id);
}

pub(super) fn connect(a: &mut Server, b: &mut Server) {
    let of_a = a.id.clone();
    let of_b = b.id.clone();
    a.happens(Event::Connected { peer: of_b });
    b.happens(Event::Connected { peer: of_a });
}

/// Advances the time by one heartbeat interval and delivers the messages between both servers. The follower
/// gets no more messages once it has written `until` bytes of snapshots.
pub(super) fn round(leader: &mut Server, follower: &mut Server, until: u64) {
    leader.now = leader.now + Duration::from_millis(50);
    leader.happens(Event::Tick);
    let from = leader.id.clone();
    let to = follower.id.clone();
    for message in leader.takes(&to) {
        if follower.written() < until {
            follower.receives(from.as_str(), message);
        }
    }
    for message in follower.takes(&from) {
        leader.receives(to.as_str(), message);
    }
}

/// Runs rounds until the follower has caught up or has written `bytes` more bytes of snapshots.
pub(super) fn exchange(leader: &mut Server, follower: &mut Server, bytes: u64) {
    let until = follower.written().saturating_add(bytes);
    for _ in 0..200 {
        round(leader, follower, until);
        let consensus = leader.replica.consensus();
        let matched = consensus.leadership().expect("it leads").progress()[&follower.id].match_index;
        let applied = follower.replica.last_applied();
        if follower.written() >= until || matched.min(applied) == consensus.log().last_index() {
            return;
        }
    }
    panic!("the follower is never done: {:?}", follower.notices);
}
