//! bank.rs: one node of a replicated bank. Start three, each in a terminal of its own, with
//! `cargo run -p raft-node --example bank -- node_0 12000`, and so on. A fourth joins with a member's address
//! as the third argument.
use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use raft_node::config::Storage;
use raft_node::{App, Config, NodeBuilder, Replicated};
use serde::{Deserialize, Serialize};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The state. Every node has a copy.
#[derive(Default, Serialize, Deserialize)]
struct Bank {
    accounts: BTreeMap<String, u64>,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Deposit { to: String, amount: u64 },
    Transfer { from: String, to: String, amount: u64 },
}

impl App for Bank {
    const NAME: &'static str = "bank";
    type Command = Command;
    /// The new balance of the account that gets the money, or why nothing happened.
    type Answer = Result<u64, String>;
    /// An account, or `None` for all of them.
    type Question = Option<String>;
    type Reply = u64;

    fn apply(&mut self, command: Command) -> Result<u64, String> {
        let (to, amount) = match command {
            Command::Deposit { to, amount } => (to, amount),
            Command::Transfer { from, to, amount } => {
                let balance = self.accounts.get_mut(&from).ok_or_else(|| format!("{from} has no account"))?;
                *balance = balance.checked_sub(amount).ok_or_else(|| format!("{from} has only {balance}"))?;
                (to, amount)
            }
        };
        let balance = self.accounts.entry(to).or_default();
        *balance = balance.saturating_add(amount);
        Ok(*balance)
    }

    fn query(&self, account: Option<String>) -> u64 {
        match account {
            Some(account) => self.accounts.get(&account).copied().unwrap_or(0),
            None => self.accounts.values().sum(),
        }
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut args = std::env::args().skip(1);
    let (Some(id), Some(port)) = (args.next(), args.next()) else {
        return Err("usage: bank NODE_ID PORT [MEMBER]".into());
    };
    let mut config = Config::new(id.parse()?, port.parse()?);
    config.storage = Storage::Directory(format!("raft-data/bank/{id}").into());
    if let Some(member) = args.next() {
        config.peers.clear();
        config.join = vec![member];
    }
    let bank: Replicated<Bank> = NodeBuilder::new(config).start_replicated(Bank::default())?;
    bank.node().ready(Duration::from_secs(60)).await?;
    let answer = bank.propose(&Command::Deposit { to: id.clone(), amount: 0 }).await?;
    println!("{id} has {answer:?} of {}", bank.query(&None).await?);
    // Serve the other nodes and clients until the process is killed, or the node fails.
    bank.node().stopped().await?;
    Ok(())
}

#[tokio::test]
async fn another_node_sees_a_deposit() -> Result<(), raft_node::Failure> {
    let banks = raft_node::testing::start(2, Bank::default).await?;
    let bank = &banks[1];
    let wait = async {
        let mut changes = bank.changes();
        while !bank.read(|bank| bank.accounts.contains_key("ann")).await? {
            changes.changed().await?;
        }
        Ok(())
    };
    let deposit = Command::Deposit { to: "ann".into(), amount: 100 };
    tokio::try_join!(wait, banks[0].propose(&deposit)).map(drop)
}

#[tokio::test]
async fn no_crash_loses_money() -> Result<(), raft_node::Failure> {
    let mut banks = raft_node::testing::start(3, Bank::default).await?;
    let deposit = Command::Deposit { to: "ann".into(), amount: 100 };
    assert_eq!(banks[0].propose(&deposit).await?, Ok(100));
    for n in 0..3 {
        banks.crash(n).await;
        banks.restart(n).await?;
        assert_eq!(banks[n].query(&None).await?, 100);
    }
    Ok(())
}
