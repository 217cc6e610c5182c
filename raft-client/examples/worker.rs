//! worker.rs: returns the length of each text in the queue `lengths`.
use raft_client::blocking::{Client, QueueOptions};
use raft_client::queue::DEFAULT_KEEP;
use raft_client::store::ValueExt as _;
use raft_client::{ClientConfig, Failure};

fn main() -> Result<(), Failure> {
    let store = Client::new(ClientConfig::default())?.store();
    for job in store.queue("lengths", QueueOptions::default()).jobs(1) {
        let job = job?;
        match job.value().decode::<String>() {
            Ok(text) => _ = job.ack_with([], text.len(), DEFAULT_KEEP)?,
            Err(error) => job.release(Some(&error.to_string()), None)?,
        }
    }
    Ok(())
}
