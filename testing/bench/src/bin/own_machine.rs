//! Compares state machines of your own with the key-value store: the same writes, 256 in flight, on clusters
//! of three nodes in this process. Prints CPU time and time for each write, and their ratios to the store.

#![forbid(unsafe_code)]
#![expect(clippy::unwrap_used, reason = "in a measurement a panic is the message")]

mod nodes;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use raft_node::machine::{App, Bytes, Committed, Machine, RestoreError, StateMachine};
use raft_node::store::Store;
use raft_node::{Config, Node, NodeBuilder, StartError};
use serde::{Deserialize, Serialize};

const IN_FLIGHT: usize = 256;
const WRITES: usize = 64;
const KEYS: usize = 1000;

/// A map of bytes. A command is a key of 8 bytes and its value.
#[derive(Default)]
struct BytesMap(BTreeMap<Bytes, Bytes>);

impl StateMachine for BytesMap {
    fn apply(&mut self, batch: &[Committed<'_>]) -> Vec<Bytes> {
        let insert = |one: &Committed<'_>| {
            self.0.insert(one.command.slice(..8), one.command.slice(8..));
            Bytes::new()
        };
        batch.iter().map(insert).collect()
    }

    fn query(&self, key: &Bytes) -> Bytes {
        self.0.get(key).cloned().unwrap_or_default()
    }

    fn restore_piece(&mut self, _: &Bytes) -> Result<(), RestoreError> {
        Err(RestoreError::new("this state machine takes no snapshots"))
    }

    fn restored(&mut self) -> Result<(), RestoreError> {
        Ok(())
    }
}

/// A map of text, with commands in JSON.
#[derive(Default, Serialize, Deserialize)]
struct JsonMap(BTreeMap<String, String>);

impl App for JsonMap {
    const NAME: &'static str = "typed";
    type Command = (String, String);
    type Answer = ();
    type Question = String;
    type Reply = Option<String>;

    fn apply(&mut self, (key, value): (String, String)) {
        self.0.insert(key, value);
    }

    fn query(&self, key: String) -> Option<String> {
        self.0.get(&key).cloned()
    }
}

#[derive(Clone, Copy, PartialEq)]
enum MachineKind {
    Store,
    Plain,
    Typed,
}

const KINDS: [(MachineKind, &str); 3] = [
    (MachineKind::Store, "key-value store"),
    (MachineKind::Plain, "StateMachine"),
    (MachineKind::Typed, "App, in JSON"),
];

fn start(kind: MachineKind, config: Config) -> Result<Node, StartError> {
    let builder = NodeBuilder::new(config);
    match kind {
        MachineKind::Store => builder.start(Machine::store()),
        MachineKind::Plain => builder.start(Machine::new("plain", BytesMap::default())),
        MachineKind::Typed => builder.start(JsonMap::default()),
    }
}

async fn write(kind: MachineKind, store: &Store, number: usize) {
    let key = format!("{:08}", number % KEYS);
    let value = "v".repeat(256);
    match kind {
        MachineKind::Store => {
            store.set(&key, value.into_bytes()).await.unwrap();
        }
        MachineKind::Plain => {
            store.propose(None, (key + &value).into()).await.unwrap();
        }
        MachineKind::Typed => {
            store.propose(None, serde_json::to_vec(&(key, value)).unwrap().into()).await.unwrap();
        }
    }
}

/// Returns the CPU time of this process.
fn processor_time() -> Duration {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap();
    let fields: Vec<&str> = stat.rsplit(')').next().unwrap().split_whitespace().collect();
    let ticks = |at: usize| fields[at].parse::<u64>().unwrap();
    Duration::from_millis(10 * (ticks(11) + ticks(12)))
}

/// Returns the CPU time and the time for each write, in microseconds.
async fn measure(kind: MachineKind, nodes: &[Node]) -> [f64; 2] {
    let leader = nodes::leader(nodes).await;
    let processor = processor_time();
    let clock = Instant::now();
    let tasks: Vec<_> = (0..IN_FLIGHT)
        .map(|task| {
            let store = leader.store();
            tokio::spawn(async move {
                for number in 0..WRITES {
                    write(kind, &store, task * WRITES + number).await;
                }
            })
        })
        .collect();
    for task in tasks {
        task.await.unwrap();
    }
    let each = |time: Duration| time.as_secs_f64() * 1e6 / (IN_FLIGHT * WRITES) as f64;
    [each(processor_time() - processor), each(clock.elapsed())]
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let rounds = std::env::var("ROUNDS").map_or(41, |rounds| rounds.parse().unwrap());
    let mut clusters = Vec::new();
    for (kind, _) in KINDS {
        let nodes = nodes::start(|config| start(kind, config)).await.unwrap();
        clusters.push((nodes, Vec::new()));
    }
    for round in 0..=rounds {
        for at in 0..KINDS.len() {
            // Each round begins with another one.
            let at = (at + round) % KINDS.len();
            let figures = measure(KINDS[at].0, &clusters[at].0).await;
            // The first round warms up.
            if round > 0 {
                clusters[at].1.push(figures);
            }
        }
    }
    println!("medians of {rounds} rounds: µs of CPU time and µs for each write, and ratios to the store");
    for ((_, name), (_, figures)) in KINDS.iter().zip(&clusters) {
        let of = |which: usize| median(figures.iter().map(|figures| figures[which]).collect());
        let ratio = |which: usize| {
            median(figures.iter().zip(&clusters[0].1).map(|(own, store)| own[which] / store[which]).collect())
        };
        println!("{name:16} {:6.1} {:6.1}   {:.3} {:.3}", of(0), of(1), ratio(0), ratio(1));
    }
}
