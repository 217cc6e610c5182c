//! first_write.rs: sets a key in the cluster on 127.0.0.1, ports 12000 to 12002.
use raft_client::blocking::{Client, JsonStore};
use raft_client::{ClientConfig, Failure};

fn main() -> Result<(), Failure> {
    let client = Client::new(ClientConfig::default())?;
    client.set_json("name", "Raft")?;
    let name: Option<String> = client.get_json("name")?;
    assert_eq!(name.as_deref(), Some("Raft"));
    Ok(())
}
