//! Describes the content of a data directory in a text that stays the same when the code changes.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use bytes::Bytes;
use raft_core::consensus::{Configuration, MemberRole, Promotion};
use raft_core::disk::{FileName, SnapshotFile};
use raft_core::entry::{Command, Entry, Payload, Sequence};
use raft_core::kv::{self, Value};
use raft_core::log::{Recovered, Recovery, recover};
use raft_core::replica::{CommandResult, Consistency, Event, Reply, Role, Token};
use raft_core::snapshot::Reader;
use raft_core::types::{EntryId, Level, NodeId};

use super::log::{LOG, repeated};
use super::members::node;
use crate::scenario::cluster::{Cluster, ScenarioEvent};
use crate::scenario::disk::Disk;

/// Describes the files of a directory, and the state of a server that starts from it.
pub(crate) fn directory(files: &BTreeMap<FileName, Vec<u8>>) -> String {
    let found = match recover(files, &node(0), LOG).expect("it is read") {
        Recovery::Found(found) => *found,
        Recovery::Empty => panic!("there is no server in it"),
    };
    let mut description = at_rest(&found);
    for file in found.snapshot.iter().map(|snapshot| SnapshotFile::Whole(snapshot.index).file_name()) {
        let _ = writeln!(description, "{file}: {}", snapshot(&file, &files[&file]));
    }
    for entry in &found.entries {
        let _ = writeln!(description, "entry {}/{} {}", entry.index, entry.term, payload(entry));
    }
    let mut server = Server::start(files.clone());
    for (key, item) in server.keys() {
        let index = item.revision;
        let value = value(&item.value);
        let _ = writeln!(description, "key {key} {value} (since {index})");
    }
    for (name, command) in repeated() {
        let _ = writeln!(description, "repeated {name}: {}", server.propose(command));
    }
    description
}

fn at_rest(found: &Recovered) -> String {
    let mut description = String::new();
    let identity = &found.identity;
    let cluster = identity.cluster_id.map_or("none".to_owned(), |id| id.to_string());
    let _ = writeln!(
        description,
        "identity {} of cluster {cluster}, incarnation {}, format {}",
        identity.node_id, identity.incarnation, identity.format_version
    );
    let vote = found.hard_state.voted_for.as_ref().map_or("nobody", NodeId::as_str);
    let _ = writeln!(description, "hard state: term {}, voted for {vote}", found.hard_state.term);
    let peers: Vec<String> = found.peers.iter().map(|(id, known)| format!("{id} by {known}")).collect();
    let _ = writeln!(description, "knows {}; may vote: {}", peers.join(", "), found.admitted);
    let _ = writeln!(description, "committed up to {} at least", found.commit_hint);
    let EntryId { index, term } = found.base;
    let _ = writeln!(description, "log after {index}/{term}");
    if found.level > Level::FIRST {
        let _ = writeln!(description, "level {}, takes part as {}", found.level, found.incarnation);
    }
    for (id, disk) in found.disks.iter() {
        let run = disk.run;
        let rolled_back = if disk.rolled_back { ", went back" } else { "" };
        let _ = writeln!(
            description,
            "disk of {id} by {}: run {} from frame {} to {}{rolled_back}",
            disk.incarnation, run.id, run.began, run.durable
        );
    }
    description
}

fn snapshot(name: &str, file: &[u8]) -> String {
    let mut reader = Reader::new(name.to_owned());
    reader.feed(Bytes::copy_from_slice(file));
    let header = reader.finish().expect("a whole snapshot");
    format!(
        "{}/{} of cluster {}, state hash {}, configuration at {}: {}",
        header.index,
        header.term,
        header.cluster_id,
        header.state_hash,
        header.configuration_index,
        configuration(&header.configuration)
    )
}

fn payload(entry: &Entry) -> String {
    match &entry.payload {
        Payload::Noop => "noop".to_owned(),
        Payload::Snapshot => "mark".to_owned(),
        Payload::Genesis(genesis) => {
            format!("genesis of {}: {}", genesis.cluster_id, configuration(&genesis.configuration))
        }
        Payload::Configuration(given) => format!("configuration {}", configuration(given)),
        Payload::Command(given) => command(given),
        Payload::Level(level) => format!("level {level}"),
    }
}

fn command(command: &Command) -> String {
    let what = match kv::Command::decode(&command.data) {
        Some(kv::Command::Set { key, value: given }) => format!("set {key} {}", value(&given)),
        Some(kv::Command::Delete { key }) => format!("delete {key}"),
        Some(other) => format!("{other:?}"),
        None => kv::Request::decode(&command.data)
            .map_or_else(|| "no command".to_owned(), |request| format!("{request:?}")),
    };
    let Some(step) = &command.session else { return what };
    let client = String::from_utf8_lossy(step.client.as_bytes()).into_owned();
    match step.sequence {
        Sequence::Only => format!("{what}; key {client}"),
        Sequence::Open => format!("{what}; opens {client}"),
        Sequence::Number { number, answered_below } => {
            format!("{what}; number {number} of {client}, answered below {answered_below}")
        }
    }
}

fn configuration(configuration: &Configuration) -> String {
    let mut description: Vec<String> = Vec::new();
    for (id, member) in configuration.members() {
        let role = match member.role {
            MemberRole::Voter => "votes",
            MemberRole::Learner => "learns",
            MemberRole::Leaving => "leaves",
        };
        let promotion = match &member.promotion {
            Promotion::No => String::new(),
            Promotion::Voter => ", to vote".to_owned(),
            Promotion::InPlaceOf(old) => format!(", to vote in place of {old}"),
        };
        let incarnation = member.incarnation.map_or(String::new(), |known| format!(" by {known}"));
        let address = &member.address;
        let priority = member.priority;
        description.push(format!("{id}{incarnation} at {address} {role}{promotion}, priority {priority}"));
    }
    let outgoing: Vec<&str> = configuration.outgoing().map(NodeId::as_str).collect();
    let before =
        if outgoing.is_empty() { String::new() } else { format!(" (until now {})", outgoing.join(", ")) };
    format!("{}{before}", description.join("; "))
}

/// Prints a value as the tests of the command line do: JSON as text, other bytes in hexadecimal.
fn value(value: &Value) -> String {
    match value {
        Value::Json(text) => format!("json {}", String::from_utf8_lossy(text)),
        Value::Bytes(bytes) => {
            let hex: Vec<String> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            format!("bytes {}", hex.concat())
        }
    }
}

/// A server that runs alone on the files of a data directory, as its only voter.
pub(crate) struct Server {
    cluster: Cluster,
}

impl Server {
    pub(crate) fn start(files: BTreeMap<FileName, Vec<u8>>) -> Server {
        let mut cluster = Cluster::fresh(&[node(0)], 1);
        cluster.node(&node(0)).disk = Disk::holding(files);
        cluster.start(&node(0));
        cluster.pass(Duration::from_secs(2), true);
        let leads = cluster.replica(&node(0)).is_some_and(|r| r.consensus().role() == Role::Leader);
        assert!(leads, "it leads: {:?}", cluster.events);
        Server { cluster }
    }

    /// The last entry that the server's latest snapshot covers, and the snapshot's file.
    pub(crate) fn snapshot(&mut self) -> (EntryId, Vec<u8>) {
        let replica = self.cluster.replica(&node(0)).expect("it runs");
        let snapshot = replica.consensus().latest_snapshot().expect("there is one");
        let name = SnapshotFile::Whole(snapshot.index).file_name();
        (snapshot, self.cluster.node(&node(0)).disk.files()[&name].clone())
    }

    fn answer(&mut self, event: impl FnOnce(Token) -> Event) -> Reply {
        let token = self.cluster.token();
        self.cluster.step(&node(0), event(token));
        self.cluster.pass(Duration::from_secs(1), true);
        let results = |kind: &ScenarioEvent| match kind {
            ScenarioEvent::Answered { token: of, reply, .. } if *of == token => Some(reply.clone()),
            _ => None,
        };
        self.cluster.events.iter().find_map(results).expect("an answer")
    }

    fn keys(&mut self) -> Vec<(kv::Key, kv::Item)> {
        let deadline = self.cluster.now + Duration::from_secs(5);
        let list = kv::Query::List { prefix: String::new(), after: None, limit: 1000, values: true };
        let reply = self.answer(|token| Event::Query {
            token,
            deadline,
            consistency: Consistency::Linearizable,
            query: list.encode(),
        });
        let Reply::Found(found) = reply else { panic!("no page: {reply:?}") };
        let kv::QueryAnswer::Page(page) = kv::QueryAnswer::decode(&found) else { panic!("no page") };
        page.entries.into_iter().map(|(key, item)| (key, item.expect("values were asked for"))).collect()
    }

    fn propose(&mut self, command: Command) -> String {
        let deadline = self.cluster.now + Duration::from_secs(5);
        let reply = self.answer(|token| Event::Propose { token, deadline, command });
        let Reply::Done(done) = reply else { panic!("not done: {reply:?}") };
        let result = match done.result {
            CommandResult::SessionOpen => "the session is open",
            CommandResult::Answer(output) => match kv::Answer::decode(&output) {
                kv::Answer::Set | kv::Answer::Written(_) => "set",
                _ => "not set",
            },
            CommandResult::SessionExpired => "no such session",
            CommandResult::SequenceReused => "that number is done with",
            CommandResult::CommandDiffers => "another command",
        };
        format!("{result}, at {}", done.index)
    }
}
