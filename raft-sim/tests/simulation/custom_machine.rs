//! Tests the simulation of a custom state machine, with one that is right and some that are wrong.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use raft_core::state_machine::{Committed, RestoreError, StateMachine};
use raft_sim::custom_machine::{Failure, StateMachineTest};
use raft_sim::{Fault, Options, SeededRng};

/// What is wrong with a [`Shop`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    None,
    /// Nothing, but its results are worded differently.
    OtherWords,
    /// Answers contain the nanoseconds of the clock.
    Clock,
    /// Answers contain the seconds of the clock.
    Seconds,
    /// All instances number their orders together.
    SharedCounter,
    /// A response has the length of its batch.
    Batches,
    /// A response lists a hash set.
    HashSetOrder,
    /// A snapshot lists a hash set.
    HashSetInSnapshot,
    /// A snapshot lacks the number of orders.
    ForgetsOrders,
    /// The same, and only queries show that number.
    ForgetsQuietly,
    /// Restoring a snapshot loses its first piece.
    RestoresWrongly,
    /// A snapshot shows the number of orders when it is written.
    NotFrozen,
    /// A query counts as an order.
    QueryCounts,
    /// A query causes a panic.
    QueryPanics,
    /// A query reads the clock.
    QueryReadsClock,
    /// Some command causes a panic.
    Panics,
    /// A batch gets one answer too few.
    TooFewAnswers,
    /// It refuses its own snapshots.
    RefusesSnapshot,
    /// Its state cannot become a snapshot.
    HasNoSnapshot,
}

/// Counts what is sold. A command is the name of a product.
struct Shop {
    bug: Bug,
    shared: Arc<AtomicU64>,
    sold: BTreeMap<String, u64>,
    orders: u64,
    version: u32,
    /// How many queries were answered.
    queries: AtomicU64,
    frozen: Vec<Bytes>,
    restoring: Vec<String>,
}

impl Shop {
    fn new(bug: Bug, shared: &Arc<AtomicU64>) -> Shop {
        let sold = BTreeMap::new();
        let frozen = Vec::new();
        let restoring = Vec::new();
        let shared = shared.clone();
        let queries = AtomicU64::new(0);
        Shop { bug, shared, sold, orders: 0, version: 1, queries, frozen, restoring }
    }

    fn sell(&mut self, ware: &str) -> String {
        assert!(self.bug != Bug::Panics || ware != "plum", "no plums today");
        *self.sold.entry(ware.to_owned()).or_default() += 1;
        self.orders += 1;
        let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970");
        let wares: HashSet<&String> = self.sold.keys().collect();
        match self.bug {
            Bug::Clock => format!("sold at {}", since_1970.as_nanos()),
            Bug::Seconds => format!("sold at {}", since_1970.as_secs()),
            Bug::SharedCounter => format!("order {}", self.shared.fetch_add(1, Ordering::Relaxed)),
            Bug::HashSetOrder => format!("sold so far: {wares:?}"),
            Bug::OtherWords => format!("sale {}", self.orders),
            Bug::QueryCounts => format!("order {}", self.orders + self.queries.load(Ordering::Relaxed)),
            _ if self.version > 1 => format!("order {} at version {}", self.orders, self.version),
            _ => format!("order {}, {ware} number {}", self.orders, self.sold[ware]),
        }
    }
}

impl StateMachine for Shop {
    fn apply(&mut self, batch: &[Committed<'_>]) -> Vec<Bytes> {
        let text = |committed: &Committed<'_>| String::from_utf8_lossy(committed.command).into_owned();
        let mut results: Vec<Bytes> = batch.iter().map(|one| Bytes::from(self.sell(&text(one)))).collect();
        if self.bug == Bug::Batches {
            results.fill(Bytes::from(format!("one of {}", batch.len())));
        }
        if self.bug == Bug::ForgetsQuietly {
            results.fill(Bytes::from("sold"));
        }
        if self.bug == Bug::TooFewAnswers {
            results.pop();
        }
        results
    }

    fn query(&self, ware: &Bytes) -> Bytes {
        assert!(self.bug != Bug::QueryPanics || ware != "plum", "no plums today");
        self.queries.fetch_add(1, Ordering::Relaxed);
        if self.bug == Bug::QueryReadsClock {
            return Bytes::from(format!("{:?}", SystemTime::now()));
        }
        if self.bug == Bug::ForgetsQuietly {
            return Bytes::from(format!("{} orders", self.orders));
        }
        let sold = self.sold.get(&String::from_utf8_lossy(ware).into_owned());
        Bytes::from(format!("{} sold", sold.copied().unwrap_or_default()))
    }

    fn version_raised(&mut self, version: u32) {
        self.version = version;
    }

    fn takes_snapshots(&self) -> bool {
        true
    }

    fn freeze(&mut self) {
        let mut wares: Vec<String> =
            self.sold.iter().map(|(ware, count)| format!("{ware} {count}")).collect();
        if self.bug == Bug::HashSetInSnapshot {
            wares = wares.into_iter().collect::<HashSet<String>>().into_iter().collect();
        }
        let forgets = matches!(self.bug, Bug::ForgetsOrders | Bug::ForgetsQuietly);
        let orders = if forgets { 0 } else { self.orders };
        self.frozen = wares.into_iter().chain([format!("orders {orders}")]).rev().map(Bytes::from).collect();
    }

    fn next_piece(&mut self) -> Option<Bytes> {
        let piece = self.frozen.pop()?;
        let shows_now = self.bug == Bug::NotFrozen && piece.starts_with(b"orders");
        Some(if shows_now { Bytes::from(format!("orders {}", self.orders)) } else { piece })
    }

    fn snapshot_problem(&self) -> Option<String> {
        (self.bug == Bug::HasNoSnapshot).then(|| "not today".to_owned())
    }

    fn restore_piece(&mut self, piece: &Bytes) -> Result<(), RestoreError> {
        if self.bug == Bug::RefusesSnapshot {
            return Err(RestoreError::new("not mine"));
        }
        self.restoring.push(String::from_utf8_lossy(piece).into_owned());
        Ok(())
    }

    fn restored(&mut self) -> Result<(), RestoreError> {
        if self.bug == Bug::RestoresWrongly {
            self.restoring.remove(0);
        }
        self.sold.clear();
        for piece in std::mem::take(&mut self.restoring) {
            let (ware, count) = piece.split_once(' ').expect("two words");
            self.sold.insert(ware.to_owned(), count.parse().expect("a number"));
        }
        self.orders = self.sold.remove("orders").expect("it is in each snapshot");
        Ok(())
    }

    fn abandon_restore(&mut self) {
        self.restoring.clear();
    }
}

fn trial(bug: Bug) -> StateMachineTest {
    let shared = Arc::new(AtomicU64::new(0));
    let wares = ["apple", "pear", "plum", "quince", "cherry", "fig"];
    let draw = move |rng: &mut SeededRng| Bytes::from(wares[rng.index(wares.len())]);
    StateMachineTest::new(move || Box::new(Shop::new(bug, &shared)), draw).with_queries(draw).with_version(3)
}

/// Returns how a state machine fails within a few seeds, after showing it.
fn failure(bug: Bug) -> Failure {
    let failure = trial(bug).check(0..10).expect_err("it is wrong");
    println!("{bug:?}\n{failure}\n");
    let alone = trial(bug).check(failure.seed..failure.seed + 1).expect_err("it fails alone too");
    assert_eq!(alone.seed, failure.seed);
    failure
}

fn assert_says(bug: Bug, parts: &[&str]) {
    let text = failure(bug).to_string();
    for part in parts {
        assert!(text.contains(part), "{part:?} is missing in:\n{text}");
    }
}

#[test]
fn a_correct_state_machine_passes() {
    let counts = trial(Bug::None).check(0..25).unwrap_or_else(|failure| panic!("{failure}"));
    assert!(counts.answered > 1200 && counts.crashes > 150 && counts.snapshots > 200, "{counts:?}");
    assert!(counts.installed > 5, "some servers fell behind: {counts:?}");
    assert!(counts.fired[Fault::Wipe as usize] > 0, "some disks were lost: {counts:?}");
}

#[test]
fn a_seed_is_deterministic() {
    let trace = |bug: Bug, options: Options| {
        let counts = trial(bug).with(options).run(3).unwrap_or_else(|failure| panic!("{failure}"));
        counts.trace
    };
    let usual = trace(Bug::None, Options::default());
    assert_eq!(usual, trace(Bug::None, Options { wants_story: true, ..Options::default() }));
    assert_ne!(usual, trace(Bug::None, Options { operations: Some(5), ..Options::default() }));
    assert_ne!(usual, trace(Bug::OtherWords, Options::default()), "the trace depends on the answers");
}

#[test]
fn nondeterminism_is_caught() {
    let cause = ["reads a clock", "random numbers", "iterates over a hash set", "To run this seed alone"];
    let results = ["answered the same command differently", "command at log index", "answered: "];
    for bug in [Bug::Clock, Bug::SharedCounter, Bug::HashSetOrder] {
        assert_says(bug, &[&results[..], &cause[..]].concat());
    }
    assert_says(Bug::HashSetInSnapshot, &[&["different snapshots", "differ at byte"], &cause[..]].concat());
}

#[test]
fn dependence_on_batch_boundaries_is_caught() {
    assert_says(Bug::Batches, &["answered: one of", "how the\ncommands are divided into batches"]);
}

#[test]
fn a_panic_in_the_constructor_is_reported() {
    let mut trial = StateMachineTest::new(|| panic!("no shop today"), |_| Bytes::new());
    let text = trial.run(0).expect_err("there is none").to_string();
    assert!(text.contains("panicked on n1 while being made: no shop today"), "{text}");
}

#[test]
fn a_query_that_changes_the_state_is_caught() {
    assert_says(Bug::QueryCounts, &["answered the same command differently", "So a query changes the state"]);
    let query = ["answered the same query differently", "\n  query: ", "reads a clock"];
    assert_says(Bug::QueryReadsClock, &query);
}

#[test]
fn a_clock_that_shows_only_seconds_is_caught_too() {
    assert_says(Bug::Seconds, &["answered: sold at", "reads a clock"]);
}

#[test]
fn an_incomplete_snapshot_is_caught() {
    let cause = ["had restored a snapshot", "forgets something in its snapshots, or restores it\nwrongly"];
    assert_says(Bug::ForgetsOrders, &[&["answered: order"], &cause[..]].concat());
    assert_says(Bug::ForgetsQuietly, &[&["the same query differently"], &cause[..]].concat());
    let bytes = ["its next snapshot is different", "differ at byte 0"];
    assert_says(Bug::RestoresWrongly, &[&bytes[..], &cause[..]].concat());
    assert_says(Bug::NotFrozen, &["different snapshots", "must show the state at `freeze`"]);
}

#[test]
fn a_panic_and_a_broken_rule_name_the_command() {
    assert_says(Bug::Panics, &["panicked", "applying: no plums today", "log index", ": plum"]);
    assert_says(Bug::QueryPanics, &["panicked", "answering: no plums today\n  query: plum\n"]);
    assert_says(Bug::TooFewAnswers, &["`apply` got", "answers"]);
    assert_says(Bug::RefusesSnapshot, &["`restore_piece` refused its own snapshot: not mine"]);
    assert_says(Bug::HasNoSnapshot, &["there is no snapshot: not today"]);
}
