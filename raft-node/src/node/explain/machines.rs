//! Explains a state machine of the user's own that does not answer.

use raft_core::types::NodeId;

use super::Reason;
use crate::machine::{ADVICE, Running, describe};

pub(in crate::node) fn hung_machine(node_id: &NodeId, running: &Running) -> Option<Reason> {
    let (work, took) = running.calls.hung()?;
    let detail = format!("This node's {}", describe(&running.name, work, took));
    Some(Reason::about(node_id, "machine_hung", detail, format!("{ADVICE}.")))
}
