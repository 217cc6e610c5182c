//! first_write.rs: sets a key in the cluster on 127.0.0.1, ports 12000 to 12002.
use raft_client::blocking::Client;
use raft_client::{ClientConfig, Failure};

fn main() -> Result<(), Failure> {
    let store = Client::new(ClientConfig::default())?.store();
    store.set("name", "Raft")?;
    let name: Option<String> = store.get_json("name")?;
    assert_eq!(name.as_deref(), Some("Raft"));
    Ok(())
}
