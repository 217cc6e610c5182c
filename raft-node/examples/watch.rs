//! watch.rs: prints the changes of keys that start with `lamp`.
use std::error::Error;

use raft_node::blocking::{Call, Client};
use raft_node::client::ClientConfig;
use raft_node::store::prefix;

fn main() -> Result<(), Box<dyn Error>> {
    let client = Client::new(ClientConfig::default())?;
    let watcher = client.store().watch(prefix("lamp"))?;
    while let Some(changes) = watcher.next(Call::default())? {
        println!("{changes:?}");
    }
    Ok(())
}
