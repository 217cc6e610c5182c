//! timer.rs: holds on seats, which expire. Start three nodes, each in a terminal of its own, with
//! `cargo run -p raft-node --example timer -- node_0 12000`, and so on.
use std::collections::BTreeMap;
use std::error::Error;
use std::future::pending;
use std::time::{Duration, SystemTime};

use raft_node::config::Storage;
use raft_node::store::Consistency;
use raft_node::{App, Config, Failure, NodeBuilder, Replicated};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

const RETRY_DELAY: Duration = Duration::from_millis(100);

#[derive(Default, Serialize, Deserialize)]
struct Hall {
    /// When the hold on each seat expires.
    holds: BTreeMap<String, SystemTime>,
    /// The number of holds that have expired.
    expired: usize,
}

/// Commands carry the time, because `apply` must not read a clock.
#[derive(Serialize, Deserialize)]
enum Command {
    Hold { seat: String, until: SystemTime },
    Expire { now: SystemTime },
}

impl Hall {
    fn next_expiry(&self) -> Option<SystemTime> {
        self.holds.values().min().copied()
    }
}

impl App for Hall {
    const NAME: &'static str = "hall";
    type Command = Command;
    type Answer = ();
    type Question = ();
    /// The seats that are held.
    type Reply = Vec<String>;

    fn apply(&mut self, command: Command) {
        match command {
            Command::Hold { seat, until } => _ = self.holds.insert(seat, until),
            // The state decides what is due, so a hold expires once even if two leaders propose this.
            Command::Expire { now } => {
                self.expired += self.holds.extract_if(.., |_, until| *until <= now).count();
            }
        }
    }

    fn query(&self, (): ()) -> Vec<String> {
        self.holds.keys().cloned().collect()
    }
}

/// Expires holds whenever this node leads, until it stops. Every node runs this.
async fn run_timer(hall: Replicated<Hall>) {
    let mut changes = hall.changes();
    let mut leadership = hall.node().leadership();
    while hall.node().is_running() {
        // An outage or a halted object may end, so a failure only delays the next attempt.
        let delay = expire_if_due(&hall).await.unwrap_or(Some(RETRY_DELAY));
        let due = async {
            match delay {
                Some(delay) => sleep(delay).await,
                None => pending().await,
            }
        };
        tokio::select! {
            () = due => {}
            _ = leadership.next() => {}
            changed = changes.changed() => if changed.is_err() {
                sleep(RETRY_DELAY).await;
            },
        }
    }
}

/// Returns when to call it again. `None` means after a change of the state or of the leader.
async fn expire_if_due(hall: &Replicated<Hall>) -> Result<Option<Duration>, Failure> {
    if !hall.node().leader().is_leader {
        return Ok(None);
    }
    let Some(expiry) = hall.with_consistency(Consistency::Stale).read(Hall::next_expiry).await? else {
        return Ok(None);
    };
    let now = SystemTime::now();
    if expiry <= now {
        hall.propose(&Command::Expire { now }).await?;
    }
    Ok(expiry.duration_since(now).ok())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut args = std::env::args().skip(1);
    let (Some(id), Some(port)) = (args.next(), args.next()) else {
        return Err("usage: timer NODE_ID PORT".into());
    };
    let mut config = Config::new(id.parse()?, port.parse()?);
    config.storage = Storage::Directory(format!("raft-data/timer/{id}").into());
    let hall: Replicated<Hall> = NodeBuilder::new(config).start_replicated(Hall::default())?;
    tokio::spawn(run_timer(hall.clone()));
    hall.node().ready(Duration::from_secs(60)).await?;
    let mut changes = hall.changes();
    hall.propose(&Command::Hold { seat: id, until: SystemTime::now() + Duration::from_secs(5) }).await?;
    loop {
        changes.changed().await?;
        println!("held: {:?}", hall.with_consistency(Consistency::Stale).query(&()).await?);
    }
}

#[tokio::test]
async fn holds_expire_once_and_on_time_also_under_a_new_leader() -> Result<(), Failure> {
    let halls = raft_node::testing::start(3, Hall::default).await?;
    let timers: Vec<_> = halls.iter().map(|hall| tokio::spawn(run_timer(hall.clone()))).collect();
    let leader = halls.leader().await?;
    let hall = &halls[(leader + 1) % 3];
    let mut changes = hall.changes();
    let later = SystemTime::now() + Duration::from_hours(1);
    hall.propose(&Command::Hold { seat: "later".into(), until: later }).await?;
    for round in 1..=2 {
        let until = SystemTime::now() + Duration::from_millis(300);
        hall.propose(&Command::Hold { seat: "soon".into(), until }).await?;
        if round == 2 {
            halls.crash(leader).await;
        }
        while hall.read(|hall| hall.expired).await? < round {
            tokio::time::timeout(Duration::from_secs(30), changes.changed()).await.expect("a timer runs")?;
        }
        assert!(SystemTime::now() >= until);
        assert_eq!(hall.query(&()).await?, ["later"]);
    }
    assert_eq!(hall.read(|hall| hall.expired).await?, 2);
    for (number, timer) in timers.into_iter().enumerate() {
        halls.stop(number).await;
        timer.await.expect("the timer ends with its node");
    }
    Ok(())
}
