//! The commands of a scenario.
//!
//! | command | does |
//! | --- | --- |
//! | `cluster n1 n2 n3` | starts connected servers that know each other; with `fresh`, unconnected new ones |
//! | `cluster n1 n2 n3 release=latest` | the same with the latest release; the default is the first one |
//! | `cluster n1 n2 n3 with=object`, `with=dials` | see those fields of `Node` |
//! | `log n1 1 1 2 term=3 commit=1` | gives a server a log with entries of these terms, and restarts it |
//! | `belongs n1 7` | writes a cluster's id into the server's data directory, and restarts it |
//! | `elect n1` | advances the server's clock until it stands, and delivers all messages: it must win |
//! | `connect n1 n2`, `connect all`, `disconnect n1 n2`, `disconnect n1 n2 died` | connections |
//! | `partition n1 \| n2 n3`, `heal` | silently loses messages between groups; a server may be in two |
//! | `hold n1 n2`, `release n1 n2` | while a direction is held, `settle` and `run` deliver nothing there |
//! | `deliver n1 n2`, with `2`, `last` or `all` | delivers the first message, another one, or all |
//! | `drop n1 n2`, `repeat n1 n2` | drops all messages that are under way, or duplicates the first |
//! | `settle` | delivers messages until none are under way |
//! | `run 60ms`, `advance 60ms` | lets time pass, with or without delivering messages |
//! | `timeout n1`, `tick n1` | lets time pass for one server until it stands, or wakes it without any |
//! | `disk n1 waits`, `disk n1 answers`, `sync n1`, `fail n1`, `disk n1 full`, `disk n1 roomy` | the disk |
//! | `machine n1 hangs`, `machine n1 answers` | the state machine, from the next command on |
//! | `object n1 hangs`, `object n1 answers` | the same for the object, unnoticed by the watchdog |
//! | `flip n1 x` | flips a bit of the value of x in memory |
//! | `crash n1`, `crash n1 torn`, `wipe n1` | a power failure, one during a write, one that ends the disk |
//! | `save n1`, `turn-back n1` | copies the server's disk, and restores that copy |
//! | `upgrade n1`, `downgrade n1` | the server's next start uses the latest release, or the first |
//! | `kill n1`, `restart n1`, with `members=n1,n2`, `address=h:1` | ends a process, and starts one |
//! | `restart n1 waits=2s` | the same: it waits so long before it founds a cluster alone |
//! | `restart n1 with=dials`, `without=dials` | the same; without them, it forms clusters as 0.12.0 does |
//! | `put n1 x=1`, `delete n1 x`, `open n1 session=c`, `get n1 x`, `get n1 x stale` | clients' requests |
//! | `transfer n1`, `transfer n1 n2`, with `within=1s` | an operator asks n1 to transfer leadership |
//! | `snapshot n1`, with `within=1s` | an operator asks n1 for a snapshot |
//! | `stop n1 within=1s` | a clean stop |
//! | `call n1 from=n2 vote term=2 last=1/1` | calls the HTTP RPC that requests a vote |
//! | `call n1 from=n2 append term=2 prev=1/1 terms=2 commit=1` | calls the HTTP RPC that appends entries |
//! | `forge n2 n1 append ...`, `forge n2 n1 vote ...` | sends a message that the protocol would not send |
//! | `forge n1 n2 timeout-now term=1`, `forge n2 n1 task request=1` | the same |
//! | `forge n1 n2 diverged term=1`, with `index=1` | the same, with the sender's own hash or another index |
//! | `forge n2 n1 welcome` | the same: welcomes n1 as if n2 had a record of it |
//! | `forge n2 n1 removed index=2` | the same: tells n1 that the configuration at this index lacks it |
//! | `forge n2 n1 received term=1 snapshot=3/1 bytes=0` | the same: reports how much of a snapshot n2 has |
//! | `state`, `log`, `terms`, `disk`, each also for one server; `queue`, `queue n1 n2` | prints |
//! | `snapshots`, `snapshots n1` | prints the latest snapshot, and where the log begins |
//! | `compared n1` | prints how the followers' states compare with the leader's |
//! | `new`, `join`, `recover`, `change`, `members`, `separate`, `unreachable` | see `members.rs` |
//! | `votes n1` | prints who would vote for n1, and who refused last time and why |
//!
//! The value `400KiB` stands for text of that length, `~400KiB` for text that does not compress. Writes
//! accept `key=` or `session= number= below=`, and `within=`, `times=` and `on=object`. `quietly` before a
//! command hides its output.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use raft_core::consensus::Configuration;
use raft_core::entry::{ClientId, Command, Entry, Genesis, Payload, Sequence, SessionStep};
use raft_core::kv;
use raft_core::log::{Identity, Record};
use raft_core::message::{
    AppendEntries, HelloRejection, IncarnationSource, InstallReply, Message, RequestId, RequestVote, Round,
    SnapshotReceipt,
};
use raft_core::replica::{Call, Consistency, Event, Role, Task, Token};
use raft_core::types::{Applied, ClusterId, EntryId, HardState, Level, LogIndex, NodeId, Term};

use super::arguments::{Arguments, duration, number};
use super::cluster::{Cluster, Node, ScenarioEvent, object_address};
use super::describe;
use super::disk::UnsyncedWrites;
use super::members;
use super::network::Packet;
use super::rng::SeededRng;

/// A running scenario.
#[derive(Default)]
pub(crate) struct Scenario {
    cluster: Option<Cluster>,
    requests: BTreeMap<Token, String>,
    lines: Vec<String>,
    quiet: bool,
}

pub(crate) type Outcome = Result<(), String>;

/// The entry that `log` and `call` put at an index in a term. It is the same on every server.
fn entry_of(index: u64, term: u64, members: &[NodeId]) -> Entry {
    let payload = if index == 1 {
        let configuration = Configuration::new(members.iter().cloned());
        Payload::Genesis(Box::new(Genesis { cluster_id: ClusterId(u128::from(term)), configuration }))
    } else {
        let data = set(&format!("k{index}"), &format!("t{term}"));
        Payload::Command(Command { session: None, data })
    };
    Entry { index: LogIndex(index), term: Term(term), payload }
}

fn set(key: &str, value: &str) -> Bytes {
    let size = value.strip_suffix("KiB").and_then(|size| {
        let is_noise = size.starts_with('~');
        Some((is_noise, size.trim_start_matches('~').parse::<usize>().ok()? << 10))
    });
    let value = match size {
        Some((false, bytes)) => Bytes::from(vec![b'1'; bytes]),
        Some((true, bytes)) => noise(bytes),
        None => Bytes::copy_from_slice(value.as_bytes()),
    };
    let key = kv::Key::new(key).expect("a valid key");
    kv::Command::Set { key, value: kv::Value::Json(value) }.encode()
}

/// Text that does not compress.
fn noise(bytes: usize) -> Bytes {
    let mut rng = SeededRng::new(1);
    let mut next = || b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_"[rng.below(64)];
    (0..bytes).map(|_| next()).collect()
}

impl Scenario {
    /// Runs one command.
    pub(crate) fn run(&mut self, line: &str) -> Outcome {
        let (quiet, line) = match line.strip_prefix("quietly ") {
            Some(line) => (true, line),
            None => (false, line),
        };
        self.quiet = quiet;
        let words = Arguments::of(line);
        match words.at(0)? {
            "cluster" => self.setup(&words),
            "log" if words.plain.len() > 2 => self.preload(&words),
            "belongs" => self.belongs(&words),
            "elect" | "timeout" | "tick" | "run" | "advance" => self.time(&words),
            "connect" | "disconnect" | "partition" | "heal" | "hold" | "release" => self.streams(&words),
            "deliver" | "drop" | "repeat" | "settle" => self.messages(&words),
            "sync" | "fail" | "flip" | "crash" | "kill" | "restart" | "wipe" => self.server(&words),
            "save" | "turn-back" | "upgrade" | "downgrade" | "machine" | "object" => {
                self.disk_or_release(&words)
            }
            "disk" if words.plain.len() > 2 => self.server(&words),
            "put" | "delete" | "open" => self.write(line, &words),
            "get" | "transfer" | "snapshot" | "stop" | "call" | "forge" => self.ask(line, &words),
            "new" | "change" | "recover" | "join" | "separate" | "unreachable" => {
                self.membership(line, &words)
            }
            _ => self.look(&words),
        }
    }

    /// Returns what has happened since the last call.
    pub(crate) fn take_events(&mut self) -> Vec<String> {
        let events = self.cluster.as_mut().map(|c| std::mem::take(&mut c.events)).unwrap_or_default();
        let mut lines: Vec<String> =
            events.iter().filter_map(|event| describe::happening(event, &self.requests)).collect();
        lines.append(&mut self.lines);
        if self.quiet { Vec::new() } else { lines }
    }

    pub(crate) fn cluster(&mut self) -> Result<&mut Cluster, String> {
        self.cluster.as_mut().ok_or_else(|| "begin with `cluster`".to_owned())
    }

    fn setup(&mut self, words: &Arguments<'_>) -> Outcome {
        let mut names = words.plain[1..].to_vec();
        let fresh = names.last() == Some(&"fresh");
        names.truncate(names.len() - usize::from(fresh));
        let members: Vec<NodeId> = names.iter().map(|name| NodeId::new(name).expect("valid")).collect();
        let mut cluster = if fresh { Cluster::fresh(&members, 1) } else { Cluster::acquainted(&members, 1) };
        for id in &members {
            if words.named.contains_key("release") {
                cluster.node(id).level = Level::LATEST;
            }
            let with = |option| words.named.get("with") == Some(&option);
            cluster.node(id).object = with("object").then(Default::default);
            cluster.node(id).dials = with("dials");
            cluster.start(id);
        }
        if !fresh {
            cluster.connect_all();
            cluster.settle();
            cluster.events.clear();
        }
        self.cluster = Some(cluster);
        Ok(())
    }

    fn preload(&mut self, words: &Arguments<'_>) -> Outcome {
        let id = words.node(1)?;
        let terms: Vec<u64> = words.plain[2..].iter().map(|term| number(term)).collect::<Result<_, _>>()?;
        let term = words.number("term")?.or(terms.last().copied()).unwrap_or_default();
        let commit = words.number("commit")?;
        let cluster = self.cluster()?;
        let members = cluster.ids();
        let mut records: Vec<Record> =
            vec![Record::HardState(HardState { term: Term(term), voted_for: None })];
        records.extend((1..).zip(terms).map(|(i, term)| Record::Entry(entry_of(i, term, &members))));
        records.extend(commit.map(|index| Record::CommitHint(LogIndex(index))));
        cluster.crash(&id, UnsyncedWrites::Kept);
        let node = cluster.node(&id);
        let mut recovered = node.disk.durable(&id).ok_or("its disk is empty")?;
        let ops = recovered.writer.append(&records).1;
        node.disk.apply_all(&recovered.repairs);
        node.disk.apply_all(&ops);
        cluster.restart(&id);
        cluster.settle();
        cluster.events.clear();
        Ok(())
    }

    fn belongs(&mut self, words: &Arguments<'_>) -> Outcome {
        let id = words.node(1)?;
        let cluster_id = ClusterId(number(words.at(2)?)?.into());
        let cluster = self.cluster()?;
        cluster.crash(&id, UnsyncedWrites::Kept);
        let node = cluster.node(&id);
        let identity = node.disk.durable(&id).ok_or("its disk is empty")?.identity;
        node.disk.apply_all(&[Identity { cluster_id: Some(cluster_id), ..identity }.store()]);
        cluster.restart(&id);
        Ok(())
    }

    fn time(&mut self, words: &Arguments<'_>) -> Outcome {
        let cluster = self.cluster()?;
        match words.at(0)? {
            "run" => cluster.pass(duration(words.at(1)?)?, true),
            "advance" => cluster.pass(duration(words.at(1)?)?, false),
            "timeout" => cluster.time_out(&words.node(1)?),
            "tick" => cluster.step(&words.node(1)?, Event::Tick),
            _ => {
                let id = words.node(1)?;
                cluster.time_out(&id);
                cluster.settle();
                let term = cluster.replica(&id).map(|replica| replica.consensus().term());
                let leads = cluster.replica(&id).is_some_and(|r| r.consensus().role() == Role::Leader);
                if !leads {
                    return Err("it did not win".to_owned());
                }
                cluster.events.retain(|event| matches!(event, ScenarioEvent::Answered { .. }));
                self.lines.push(format!("{id} leads term {}", term.unwrap_or_default()));
            }
        }
        Ok(())
    }

    fn streams(&mut self, words: &Arguments<'_>) -> Outcome {
        let cluster = self.cluster()?;
        match words.at(0)? {
            "connect" if words.at(1)? == "all" => cluster.connect_all(),
            "connect" => cluster.connect(&words.node(1)?, &words.node(2)?),
            "disconnect" => {
                cluster.disconnect(&words.node(1)?, &words.node(2)?, words.at(3).is_ok_and(|w| w == "died"));
            }
            "partition" => {
                let groups: Vec<Vec<NodeId>> = words.plain[1..]
                    .split(|word| *word == "|")
                    .map(|group| group.iter().map(|name| NodeId::new(name).expect("valid")).collect())
                    .collect();
                cluster.network.partition(&groups);
            }
            "heal" => cluster.network.heal(),
            verb => {
                cluster.network.link(&words.node(1)?, &words.node(2)?).held = verb == "hold";
            }
        }
        Ok(())
    }

    fn messages(&mut self, words: &Arguments<'_>) -> Outcome {
        let cluster = self.cluster()?;
        if words.at(0)? == "settle" {
            cluster.settle();
            return Ok(());
        }
        let from = words.node(1)?;
        let to = words.node(2)?;
        let link = cluster.network.link(&from, &to);
        let waiting = link.queue.len();
        match (words.at(0)?, words.at(3).unwrap_or("1")) {
            (_, _) if waiting == 0 => return Err("nothing is under way there".to_owned()),
            ("drop", "1") => link.queue.clear(),
            ("drop", place) => drop(link.queue.remove(place_in(place, waiting)?)),
            ("repeat", place) => {
                let packet = link.queue[place_in(place, waiting)?].clone();
                link.queue.push_back(packet);
            }
            (_, "all") => {
                for _ in 0..waiting {
                    cluster.deliver(&from, &to, 0);
                }
            }
            (_, place) => cluster.deliver(&from, &to, place_in(place, waiting)?),
        }
        Ok(())
    }

    fn server(&mut self, words: &Arguments<'_>) -> Outcome {
        let id = words.node(1)?;
        let cluster = self.cluster()?;
        match words.at(0)? {
            "disk" if words.at(2)? == "full" => cluster.fill_disk(&id),
            "disk" if words.at(2)? == "roomy" => cluster.step(&id, Event::DiskHasSpace),
            "disk" => {
                cluster.node(&id).disk_answers = words.at(2)? == "answers";
                if cluster.node(&id).disk_answers {
                    cluster.flush_disk(&id);
                }
            }
            "sync" if !cluster.node(&id).disk.is_busy() => return Err("its disk is idle".to_owned()),
            "sync" => cluster.flush_disk(&id),
            "fail" => cluster.step(&id, Event::DiskFailed { reason: "the disk is broken".to_owned() }),
            "flip" => {
                let key = kv::Key::new(words.at(2)?).map_err(|error| error.to_string())?;
                if !cluster.node(&id).memory.flip_bit(&key) {
                    return Err("it has no such value".to_owned());
                }
            }
            "crash" => {
                let torn = words.at(2).is_ok_and(|word| word == "torn");
                cluster.crash(&id, if torn { UnsyncedWrites::Torn } else { UnsyncedWrites::Lost });
            }
            "kill" => {
                cluster.crash(&id, UnsyncedWrites::Kept);
                for peer in cluster.ids().into_iter().filter(|peer| *peer != id) {
                    if cluster.network.link(&id, &peer).open {
                        cluster.disconnect(&id, &peer, true);
                    }
                }
            }
            "restart" => {
                change_settings(cluster.node(&id), words)?;
                cluster.restart(&id);
            }
            _ => {
                if cluster.is_up(&id) {
                    cluster.crash(&id, UnsyncedWrites::Lost);
                }
                cluster.wipe(&id);
            }
        }
        Ok(())
    }

    fn disk_or_release(&mut self, words: &Arguments<'_>) -> Outcome {
        let id = words.node(1)?;
        let cluster = self.cluster()?;
        match words.at(0)? {
            "save" => cluster.node(&id).saved = Some(cluster.node(&id).disk.clone()),
            "turn-back" => cluster.turn_back(&id),
            "upgrade" => cluster.node(&id).level = Level::LATEST,
            "machine" => cluster.machine_hangs(&id, words.at(2)? == "hangs"),
            "object" => {
                cluster.node(&id).object.as_ref().ok_or("it has no object")?.hang(words.at(2)? == "hangs");
            }
            _ => cluster.node(&id).level = Level::FIRST,
        }
        Ok(())
    }

    pub(crate) fn request(&mut self, text: &str) -> Result<Token, String> {
        let token = self.cluster()?.token();
        let mut words = text.split_whitespace();
        let verb = words.next().unwrap_or_default();
        let rest: Vec<&str> = words.skip(1).filter(|word| !word.starts_with("within=")).collect();
        self.requests.insert(token, format!("{verb} {}", rest.join(" ")).trim_end().to_owned());
        Ok(token)
    }

    fn write(&mut self, line: &str, words: &Arguments<'_>) -> Outcome {
        let id = words.node(1)?;
        let data = match words.at(0)? {
            "put" => {
                let word = line.split_whitespace().nth(2).ok_or("put what?")?;
                let (key, value) = word.split_once('=').ok_or("key=value is wanted")?;
                set(key, value)
            }
            "delete" => kv::Command::Delete { key: kv::Key::new(words.at(2)?).expect("valid") }.encode(),
            _ => Bytes::new(),
        };
        let data = if words.named.contains_key("on") { object_address().command(&data) } else { data };
        let client = |name: &str| ClientId::new(name.as_bytes()).map_err(|error| error.to_string());
        let step = match (words.named.get("key"), words.named.get("session")) {
            (Some(key), _) => Some(SessionStep { client: client(key)?, sequence: Sequence::Only }),
            (None, Some(session)) => {
                let sequence = match words.number("number")? {
                    None => Sequence::Open,
                    Some(number) => {
                        let answered_below = words.number("below")?.unwrap_or_default();
                        Sequence::Number { number, answered_below }
                    }
                };
                Some(SessionStep { client: client(session)?, sequence })
            }
            (None, None) => None,
        };
        let within = words.named.get("within").map_or(Ok(Duration::from_secs(5)), |text| duration(text))?;
        for _ in 0..words.number("times")?.unwrap_or(1) {
            let token = self.request(line)?;
            let cluster = self.cluster()?;
            let deadline = cluster.now + within;
            let command = Command { session: step.clone().map(Box::new), data: data.clone() };
            cluster.step(&id, Event::Propose { token, deadline, command });
        }
        Ok(())
    }

    fn ask(&mut self, line: &str, words: &Arguments<'_>) -> Outcome {
        let id = words.node(1)?;
        let within = words.named.get("within").map_or(Ok(Duration::from_secs(5)), |text| duration(text))?;
        match words.at(0)? {
            "get" => {
                let token = self.request(line)?;
                let stale = words.at(3).is_ok_and(|word| word == "stale");
                let consistency = if stale { Consistency::Stale } else { Consistency::Linearizable };
                let key = kv::Key::new(words.at(2)?).map_err(|error| error.to_string())?;
                let query = kv::Query::Get { key }.encode();
                let cluster = self.cluster()?;
                let deadline = cluster.now + within;
                cluster.step(&id, Event::Query { token, deadline, consistency, query });
            }
            "transfer" | "snapshot" => {
                let token = self.request(line)?;
                let task = match words.at(0)? {
                    "snapshot" => Task::Snapshot,
                    _ => Task::Transfer { to: words.plain.get(2).map(|_| words.node(2)).transpose()? },
                };
                let cluster = self.cluster()?;
                let deadline = cluster.now + within;
                cluster.step(&id, Event::Administer { token, deadline, task });
            }
            "stop" => {
                let cluster = self.cluster()?;
                let deadline = cluster.now + within;
                cluster.step(&id, Event::Stop { deadline });
            }
            "call" => {
                let token = self.request(line)?;
                let from = NodeId::new(words.named.get("from").ok_or("from= is missing")?)
                    .map_err(|error| error.to_string())?;
                let call = match self.rpc(words)? {
                    Message::RequestVote(request) => Call::RequestVote(request),
                    Message::AppendEntries(append) => Call::AppendEntries(append),
                    _ => return Err("vote or append".to_owned()),
                };
                self.cluster()?.step(&id, Event::Called { token, from, call });
            }
            _ => {
                let from = id;
                let to = words.node(2)?;
                let message = self.rpc(words)?;
                let cluster = self.cluster()?;
                let incarnation = cluster.node(&from).incarnation;
                cluster.network.send(&from, &to, Packet { incarnation, message });
            }
        }
        Ok(())
    }

    /// Builds the message that a `call` or `forge` command describes.
    fn rpc(&mut self, words: &Arguments<'_>) -> Result<Message, String> {
        let term = Term(words.number("term")?.unwrap_or_default());
        if words.plain.contains(&"timeout-now") {
            return Ok(Message::TimeoutNow { term });
        }
        if words.plain.contains(&"task") {
            let request = RequestId(words.number("request")?.unwrap_or_default());
            return Ok(Message::Administer { request, task: Task::Transfer { to: None } });
        }
        if words.plain.contains(&"vote") {
            let (last_log_index, last_log_term) = words.position("last")?;
            let pre_vote = words.plain.contains(&"pre");
            let transfer = words.plain.contains(&"transfer");
            let request = RequestVote { term, last_log_index, last_log_term, pre_vote, transfer };
            return Ok(Message::RequestVote(request));
        }
        if words.plain.contains(&"received") {
            let (index, its_term) = words.position("snapshot")?;
            let received = SnapshotReceipt::UpTo(words.number("bytes")?.unwrap_or_default());
            let round = Round::default();
            let snapshot = EntryId { index, term: its_term };
            return Ok(Message::InstallReply(InstallReply { term, round, snapshot, received }));
        }
        if words.plain.contains(&"removed") {
            let index = LogIndex(words.number("index")?.unwrap_or_default());
            return Ok(Message::HelloRejected(HelloRejection::Removed { index }));
        }
        if words.plain.contains(&"welcome") {
            let to = words.node(2)?;
            let known = self.cluster()?.node(&to).incarnation;
            return Ok(Message::Welcome { known, by: IncarnationSource::Record });
        }
        if words.plain.contains(&"diverged") {
            let from = words.node(1)?;
            let cluster = self.cluster()?;
            cluster.invariants.expect_divergence();
            let sender = cluster.replica(&from).ok_or("the sender is down")?;
            let last = sender.last_applied();
            let hash = sender.applied_hash();
            let index = words.number("index")?.map_or(last, LogIndex);
            return Ok(Message::Diverged { term, at: Applied { index, hash } });
        }
        let members = self.cluster()?.ids();
        let (prev_log_index, prev_log_term) = words.position("prev")?;
        let terms = words.named.get("terms").copied().unwrap_or_default();
        let terms: Vec<u64> =
            terms.split(',').filter(|term| !term.is_empty()).map(number).collect::<Result<_, _>>()?;
        let first = prev_log_index.0.wrapping_add(1);
        let entries = (0..).zip(terms).map(|(i, term)| entry_of(first.wrapping_add(i), term, &members));
        Ok(Message::AppendEntries(AppendEntries {
            term,
            prev_log_index,
            prev_log_term,
            entries: entries.collect(),
            leader_commit: LogIndex(words.number("commit")?.unwrap_or_default()),
            round: Round(words.number("round")?.unwrap_or_default()),
        }))
    }

    fn look(&mut self, words: &Arguments<'_>) -> Outcome {
        let verb = words.at(0)?;
        let one = words.node(1).ok();
        let cluster = self.cluster()?;
        let mut lines = Vec::new();
        if verb == "queue" {
            let wanted = (one, words.node(2).ok());
            for ((from, to), link) in cluster.network.links() {
                if wanted.0.as_ref().is_none_or(|id| id == from)
                    && wanted.1.as_ref().is_none_or(|id| id == to)
                {
                    let shown = link.queue.iter().map(|packet| describe::message(&packet.message));
                    lines.extend(shown.map(|message| format!("waiting: {from} -> {to} {message}")));
                }
            }
            lines.is_empty().then(|| lines.push("nothing is under way".to_owned()));
        } else {
            for id in one.map_or(cluster.ids(), |id| vec![id]) {
                lines.push(match (verb, cluster.replica(&id)) {
                    ("disk", _) => match cluster.node(&id).disk.durable(&id) {
                        Some(found) => format!("{id} {}", describe::durable(&found)),
                        None => format!("{id} has an empty disk"),
                    },
                    (_, None) => format!("{id} is down"),
                    ("state", Some(replica)) => format!("{id} {}", describe::state(replica)),
                    ("members" | "roles", Some(replica)) => format!("{id} {}", members::look(verb, replica)),
                    ("snapshots", Some(replica)) => format!("{id} {}", describe::snapshots(replica)),
                    ("compared", Some(replica)) => format!("{id} {}", describe::compared(replica)),
                    ("votes", Some(replica)) => format!("{id} {}", describe::votes(replica)),
                    ("log" | "terms", Some(replica)) => {
                        let log = replica.consensus().log();
                        let entries: Vec<Entry> =
                            log.range(LogIndex(1)..=log.last_index()).cloned().collect();
                        let text = if verb == "log" {
                            describe::entries(&entries)
                        } else {
                            describe::terms(&entries)
                        };
                        format!("{id} log: {text}")
                    }
                    _ => return Err("there is no such command".to_owned()),
                });
            }
        }
        self.lines.append(&mut lines);
        Ok(())
    }
}

/// Applies the options of a `restart` command.
fn change_settings(node: &mut Node, words: &Arguments<'_>) -> Outcome {
    if let Some(members) = words.named.get("members") {
        node.members = members.split(',').map(|m| NodeId::new(m).expect("valid")).collect();
    }
    if let Some(address) = words.named.get("address") {
        (*address).clone_into(&mut node.address);
    }
    if let Some(waits) = words.named.get("waits") {
        node.waits = duration(waits)?;
    }
    if words.named.get("with") == Some(&"dials") {
        node.dials = true;
    }
    if words.named.get("without") == Some(&"dials") {
        node.dials = false;
    }
    Ok(())
}

fn place_in(place: &str, waiting: usize) -> Result<usize, String> {
    let at = if place == "last" { waiting } else { usize::try_from(number(place)?).unwrap_or(usize::MAX) };
    if (1..=waiting).contains(&at) { Ok(at - 1) } else { Err(format!("only {waiting} messages wait there")) }
}
