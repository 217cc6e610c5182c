//! Builds a server's log frame by frame, with an example of everything that a data directory can hold.

use std::collections::BTreeMap;

use bytes::Bytes;
use raft_core::access::{self, Caller, Token, TokenId, TokenRole};
use raft_core::consensus::MemberRole;
use raft_core::disk::{DiskOp, FileName};
use raft_core::entry::{ClientId, Command, Entry, Genesis, Payload, Sequence, SessionStep};
use raft_core::kv::{self, Key, Value};
use raft_core::log::{Identity, LogOptions, Record, Writer, create};
use raft_core::rollback_detection::{DiskRecord, DiskRecords, Run, RunStart, Writers};
use raft_core::types::{ClusterId, EntryId, FrameSeq, HardState, Level, LogIndex, Term};

use super::job_queues;
use super::members::{changes, configuration, incarnation, member, node};
use crate::scenario::disk::Disk;

/// Segments of the smallest size, so that a few records fill several.
pub(crate) const LOG: LogOptions = LogOptions { segment_size: LogOptions::MIN_SEGMENT_SIZE };

pub(crate) const CLUSTER: ClusterId = ClusterId(0x0123_4567_89ab_cdef_0123_4567_89ab_cdef);

/// A log on a disk in memory.
pub(crate) struct Log {
    writer: Writer,
    disk: Disk,
    last: EntryId,
}

impl Log {
    pub(crate) fn files(&self) -> &BTreeMap<FileName, Vec<u8>> {
        self.disk.files()
    }

    pub(crate) fn last_index(&self) -> LogIndex {
        self.last.index
    }

    /// Appends one frame and makes it durable.
    pub(crate) fn frame(&mut self, records: &[Record]) {
        let (frame, ops) = self.writer.append(records);
        self.disk.apply_all(&ops);
        self.writer.note_durable(frame);
    }

    pub(crate) fn entry(&mut self, term: u64, payload: Payload) {
        self.last = EntryId { index: self.last.index.next(), term: Term(term) };
        let EntryId { index, term } = self.last;
        self.frame(&[Record::Entry(Entry { index, term, payload })]);
    }

    /// Appends empty entries up to an index, in one frame.
    pub(crate) fn fill_to(&mut self, last: LogIndex) {
        let term = self.last.term;
        let noop = |index| Record::Entry(Entry { index: LogIndex(index), term, payload: Payload::Noop });
        self.frame(&(self.last.index.0 + 1..=last.0).map(noop).collect::<Vec<Record>>());
        self.last.index = last;
    }

    /// Removes the segments that a snapshot up to this index replaces.
    pub(crate) fn compact(&mut self, up_to: LogIndex) {
        while let Some(file) = self.writer.oldest_dispensable(up_to) {
            self.disk.apply_all(&[DiskOp::Remove { file }]);
            self.writer.segment_removed();
        }
    }
}

/// Encodes a command that sets a key.
pub(crate) fn set(key: &str, value: Value) -> Bytes {
    kv::Command::Set { key: Key::new(key).expect("a valid key"), value }.encode()
}

pub(crate) fn json(text: &str) -> Value {
    Value::Json(Bytes::copy_from_slice(text.as_bytes()))
}

pub(crate) fn step(client: &str, sequence: Sequence) -> Option<Box<SessionStep>> {
    Some(Box::new(SessionStep { client: ClientId::new(client.as_bytes()).expect("a valid id"), sequence }))
}

pub(crate) fn command(session: Option<Box<SessionStep>>, data: Bytes) -> Payload {
    Payload::Command(Command { session, data })
}

/// Builds the log of `node_0` up to its first entry.
pub(crate) fn founded() -> Log {
    let mut identity = Identity::new(node(0), incarnation(0));
    let (writer, ops) = create(&identity, LOG);
    let mut log = Log { writer, disk: Disk::default(), last: EntryId::default() };
    log.disk.apply_all(&ops);
    log.frame(&[
        Record::Peer { node_id: node(1), incarnation: incarnation(1) },
        Record::Peer { node_id: node(2), incarnation: incarnation(2) },
        Record::Admitted,
    ]);
    log.frame(&[Record::HardState(HardState { term: Term(1), voted_for: Some(node(0)) })]);
    let voters = (0..3).map(|number| member(number, MemberRole::Voter)).collect::<Vec<_>>();
    log.entry(
        1,
        Payload::Genesis(Box::new(Genesis {
            cluster_id: CLUSTER,
            configuration: configuration(&voters, &[]),
        })),
    );
    identity.cluster_id = Some(CLUSTER);
    log.disk.apply_all(&[identity.store()]);
    log
}

/// Builds the complete log of `node_0`.
pub(crate) fn whole() -> Log {
    let mut log = founded();
    log.entry(1, command(None, set("name", json("\"Raft Cluster\""))));
    log.entry(1, command(None, set("größe", json("{\"a\":1.50,\"b\":[null,true]}"))));
    log.entry(1, command(None, set("bytes", Value::Bytes(Bytes::from_static(&[0, 1, 0x7f, 0x80, 0xff])))));
    log.entry(1, command(None, set("long", json(&format!("\"{}\"", "abc".repeat(200))))));
    log.entry(1, command(step("client", Sequence::Open), Bytes::new()));
    let number = |number, answered_below| step("client", Sequence::Number { number, answered_below });
    log.entry(1, command(number(1, 1), set("count", json("1"))));
    log.entry(1, command(number(2, 2), set("count", json("2"))));
    log.entry(1, command(step("order-17", Sequence::Only), set("order", json("17"))));
    let [learner, heard, joint, ..] = changes();
    log.entry(1, Payload::Configuration(Box::new(learner)));
    log.entry(1, Payload::Configuration(Box::new(heard)));
    // Append an entry that another leader lacks, so that the next entry overwrites it.
    let before = log.last;
    log.entry(1, command(None, set("name", json("\"lost\""))));
    log.frame(&[Record::HardState(HardState { term: Term(2), voted_for: None })]);
    log.last = before;
    log.entry(2, Payload::Noop);
    log.frame(&[Record::HardState(HardState { term: Term(3), voted_for: Some(node(0)) })]);
    log.entry(3, Payload::Noop);
    log.entry(3, Payload::Configuration(Box::new(joint)));
    log.entry(3, Payload::Snapshot);
    go_on(&mut log);
    log
}

/// Raises the cluster's level, and adds the records that only exist at that level.
pub(crate) fn raise(log: &mut Log) {
    log.entry(3, Payload::Level(Level::LATEST));
    let mut writers = Writers::default();
    writers.add(RunStart { id: 6, began: FrameSeq(1) });
    writers.add(RunStart { id: 7, began: FrameSeq(3) });
    let run = Run { id: 7, began: FrameSeq(3), durable: FrameSeq(9), writers };
    let mut disks = DiskRecords::default();
    disks.note(&node(1), DiskRecord { incarnation: incarnation(1), run, rolled_back: true });
    log.frame(&[Record::Level(Level::LATEST), Record::Renewed(incarnation(7)), Record::Disks(disks)]);
    log.frame(&[Record::Admitted, Record::Run(RunStart { id: 8, began: FrameSeq(20) })]);
    for change in changes_of_the_store() {
        log.entry(3, command(None, change.encode()));
    }
    for (name, role, prefix) in [("backup", TokenRole::Backup, ""), ("web", TokenRole::Write, "web/")] {
        let token = Token { role, prefixes: vec![Bytes::from_static(prefix.as_bytes())], hash: [7; 32] };
        log.entry(3, command(None, access::Change::Add { name: name.to_owned(), token }.encode()));
    }
    // A lease with limits.
    let grant = kv::Command::Grant { lease: Some(kv::LeaseId(9)), ttl_ms: 1000 }.encode();
    log.entry(3, command(None, Caller::Token(TokenId(log.last.index)).call(&grant)));
    log.entry(3, access::revision_bump_after_loss(1_800_000_000_000_000));
    let bump = kv::Request::BumpRevision { to: kv::RevisionTarget::AtLeast(1 << 51), mark_compacted: false };
    log.entry(3, command(None, bump.encode()));
    job_queues::append(log);
    for request in requests(LogIndex(1 << 51)) {
        log.entry(3, command(None, request.encode()));
    }
    // The first tick follows the last bump. The second one does not count.
    for elapsed_micros in [250_000, 300_000] {
        let tick = kv::Request::Tick { previous: LogIndex(1 << 51), elapsed_micros };
        log.entry(3, command(None, tick.encode()));
    }
    log.entry(3, Payload::Snapshot);
    log.frame(&[Record::CommitHint(log.last.index)]);
}

/// The last revision that these leave has created one key and changed another.
fn requests(last: LogIndex) -> Vec<kv::Request> {
    let set = |key: &'static str, lease| {
        kv::Operation::Set(kv::Set { key: key.into(), value: Some(json("4")), lease, previous: false })
    };
    let both = vec![set("name", kv::Attach::Same), set("new", kv::Attach::Nothing)];
    let lease = kv::LeaseId(10);
    vec![
        kv::Request::Transact(kv::Transaction::new(Vec::new(), both, Vec::new())),
        kv::Request::Grant { lease: Some(lease), ttl_ms: 1000 },
        kv::Request::KeepAll { leases: vec![lease, kv::LeaseId(7)] },
        kv::Request::Revoke { lease },
        kv::Request::Compact { revision: last },
    ]
}

/// Commands that need a level of their own. The last ones leave a lease with a key.
fn changes_of_the_store() -> Vec<kv::Command> {
    let key = |text: &'static str| Bytes::from_static(text.as_bytes());
    let set = |name, value, lease| {
        kv::Operation::Set(kv::Set { key: key(name), value: Some(json(value)), lease, previous: true })
    };
    let compare = |is, operand| kv::Condition { keys: kv::Keys::One(key("name")), is, operand };
    let listing = kv::Listing {
        keys: kv::Keys::starting_with(b"name"),
        descending: true,
        limit: 2,
        show: kv::ListingContent::Keys,
    };
    let first = kv::Block {
        conditions: vec![
            compare(kv::Comparison::Greater, kv::Operand::Revision(1)),
            compare(kv::Comparison::Not, kv::Operand::Value(json("5"))),
        ],
        then: vec![kv::Operation::Transact(1), kv::Operation::Get(listing)],
        otherwise: vec![kv::Operation::Delete { keys: kv::Keys::all(), previous: false }],
    };
    let nested = kv::Block {
        conditions: vec![kv::Condition::absent(key("total"))],
        then: vec![
            kv::Operation::Increment { key: key("total"), by: -3 },
            set("short", "1", kv::Attach::New { ttl_ms: 500 }),
        ],
        otherwise: Vec::new(),
    };
    let lease = kv::LeaseId(7);
    // A number is neither less nor greater than a string.
    let greater = kv::Operand::Value(json("\"\""));
    let greater =
        kv::Condition { keys: kv::Keys::One(key("total")), is: kv::Comparison::Greater, operand: greater };
    let ordered = |value| vec![set("ordered", value, kv::Attach::Nothing)];
    vec![
        kv::Command::Transact(kv::Transaction { blocks: vec![first, nested] }),
        kv::Command::Transact(kv::Transaction::new(vec![greater], ordered("true"), ordered("false"))),
        kv::Command::Grant { lease: None, ttl_ms: 1000 },
        kv::Command::Grant { lease: Some(kv::LeaseId(8)), ttl_ms: 1000 },
        kv::Command::Revoke { lease: kv::LeaseId(8) },
        kv::Command::Grant { lease: Some(kv::LeaseId(1 << 40)), ttl_ms: 1000 },
        kv::Command::Revoke { lease: kv::LeaseId(1 << 40) },
        kv::Command::Grant { lease: Some(lease), ttl_ms: 10_000 },
        kv::Command::Keep { lease },
        kv::Command::Expire { leases: vec![(lease, LogIndex(1))] },
        kv::Command::Transact(kv::Transaction::new(
            Vec::new(),
            vec![set("name", "\"leased\"", kv::Attach::Lease(lease))],
            Vec::new(),
        )),
    ]
}

/// Appends entries after the snapshot's mark.
fn go_on(log: &mut Log) {
    let [.., replaced, leaving, alone] = changes();
    log.entry(3, Payload::Configuration(Box::new(replaced)));
    log.entry(3, command(None, kv::Command::Delete { key: Key::new("order").expect("a key") }.encode()));
    log.entry(3, Payload::Configuration(Box::new(leaving)));
    log.entry(3, Payload::Configuration(Box::new(alone)));
    log.entry(3, command(None, set("after", json("\"the mark\""))));
    log.frame(&[Record::CommitHint(log.last.index)]);
}

/// Commands that the log already contains. A server must recognise each as a duplicate.
pub(crate) fn repeated() -> [(&'static str, Command); 3] {
    let number = step("client", Sequence::Number { number: 2, answered_below: 2 });
    let open = Command { session: step("client", Sequence::Open), data: Bytes::new() };
    let second = Command { session: number, data: set("count", json("2")) };
    let order = Command { session: step("order-17", Sequence::Only), data: set("order", json("17")) };
    [("open client", open), ("client 2", second), ("order-17", order)]
}
