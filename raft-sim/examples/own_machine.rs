//! Runs a state machine of your own on 200 simulated clusters:
//! `cargo run --profile proof -p raft-sim --example own_machine`

use std::collections::BTreeMap;
use std::process::ExitCode;

use bytes::Bytes;
use raft_core::state_machine::{Committed, RestoreError, StateMachine};
use raft_sim::SeededRng;
use raft_sim::custom_machine::StateMachineTest;

/// The seats of a theatre. The command `12 Ada` books seat 12 for Ada, if it is free.
#[derive(Default)]
struct Seats {
    booked: BTreeMap<u64, String>,
    frozen: Option<Bytes>,
    restoring: BTreeMap<u64, String>,
}

fn read(line: &str) -> Option<(u64, String)> {
    let (seat, person) = line.split_once(' ')?;
    Some((seat.parse().ok()?, person.to_owned()))
}

impl StateMachine for Seats {
    fn apply(&mut self, batch: &[Committed<'_>]) -> Vec<Bytes> {
        let command_log = |committed: &Committed<'_>| {
            let command = String::from_utf8_lossy(committed.command);
            let Some((seat, person)) = read(&command) else { return Bytes::from("what?") };
            // Try `Instant::now()` in the result, or a `HashMap` instead of the `BTreeMap`.
            Bytes::from(format!("{seat} is {}'s", self.booked.entry(seat).or_insert(person)))
        };
        batch.iter().map(command_log).collect()
    }

    fn query(&self, _: &Bytes) -> Bytes {
        Bytes::from(self.booked.len().to_string())
    }

    fn takes_snapshots(&self) -> bool {
        true
    }

    fn freeze(&mut self) {
        let lines: Vec<String> =
            self.booked.iter().map(|(seat, person)| format!("{seat} {person}\n")).collect();
        self.frozen = Some(Bytes::from(lines.concat()));
    }

    fn next_piece(&mut self) -> Option<Bytes> {
        self.frozen.take()
    }

    fn restore_piece(&mut self, piece: &Bytes) -> Result<(), RestoreError> {
        self.restoring.extend(String::from_utf8_lossy(piece).lines().filter_map(read));
        Ok(())
    }

    fn restored(&mut self) -> Result<(), RestoreError> {
        self.booked = std::mem::take(&mut self.restoring);
        Ok(())
    }
}

fn main() -> ExitCode {
    let draw = |rng: &mut SeededRng| {
        let person = ["Ada", "Ben", "Cleo"][rng.index(3)];
        Bytes::from(format!("{} {person}", rng.below(40)))
    };
    match StateMachineTest::new(|| Box::new(Seats::default()), draw)
        .with_queries(|_| Bytes::new())
        .check(0..200)
    {
        Ok(counts) => println!("{} clusters, {} commands: all agree", counts.seeds, counts.answered),
        Err(failure) => {
            println!("{failure}");
            return ExitCode::FAILURE;
        }
    }
    ExitCode::SUCCESS
}
