//! embedded.rs: node_0 of the default cluster runs in this program; node_1 and node_2 run elsewhere.
use std::collections::HashMap;
use std::error::Error;

use raft_node::blocking::Call;
use raft_node::machine::Machine;
use raft_node::store::Json;
use raft_node::value::{BytesAs, to_json};
use raft_node::{Config, NodeBuilder};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> Result<(), Box<dyn Error>> {
    let builder = NodeBuilder::new(Config::new("node_0".parse()?, 12000));
    let node = builder.start_blocking(Machine::store(), Call::default())?;
    let store = node.store();
    store.set("limits", Json(HashMap::from([("cpu", 2)])))?;
    if let Some(item) = store.get("limits")? {
        println!("{} at revision {}", to_json(&item.value, BytesAs::Text), item.revision);
    }
    node.stop(Call::default())?;
    Ok(())
}
