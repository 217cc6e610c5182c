//! The calls for operators: reports, leadership, members and snapshots.

use std::ffi::c_char;

use raft_node::blocking::NewMember;

use crate::both::both;
use crate::handle::Handle;
use crate::input::{self, NODE_ID, OLD_ID, Text};
use crate::output::Out;
use crate::problem::{Outcome, Problem};

fn new_member(node_id: Text, address: Text) -> Result<NewMember, Problem> {
    let node_id = node_id.read(NODE_ID)?.to_owned();
    Ok(NewMember { node_id, address: address.parse("the address")?, ..NewMember::default() })
}

both!(
    /// Reads the status of a node and its cluster: the JSON text of GET /api/status.
    ///
    /// Node: This node answers.
    ///
    /// Client: The text comes from the first node that answers.
    ///
    /// `timeout_ms`: the longest time that the call may take; 0 for the node's default. `*json` receives the
    /// text, to be freed with raft_string_free(), or NULL on failure.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node` is NULL, or came from this library and was not freed; `json` is NULL or may be written to.
    fn status(handle: &dyn Handle, timeout_ms: u32, json: Out<*mut c_char>) -> Outcome {
        json.require("the JSON text")?;
        json.give_text(handle.cluster()?.status(input::call(timeout_ms))?, "the node's answer")
    }

    /// Explains why the cluster has no leader or does not work otherwise, and what would help: the JSON text
    /// of GET /api/why.
    ///
    /// Client: The text combines what all nodes know that answer.
    ///
    /// `timeout_ms`: the longest time that the call may take; 0 for the node's default. `*json` receives the
    /// text, to be freed with raft_string_free(), or NULL on failure.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node` is NULL, or came from this library and was not freed; `json` is NULL or may be written to.
    fn explain(handle: &dyn Handle, timeout_ms: u32, json: Out<*mut c_char>) -> Outcome {
        json.require("the JSON text")?;
        json.give_text(handle.cluster()?.explain(input::call(timeout_ms))?, "the node's answer")
    }

    /// Transfers leadership to the voter `node_id`, or if that is NULL to the voter that has most of the log.
    /// Returns RAFT_OK once another leader is known, or at once if `node_id` already leads. Returns
    /// RAFT_CONFLICT if the old leader stays; raft_last_error_message() says why.
    ///
    /// `timeout_ms`: the longest time that the call may take; 0 for the node's default. `leader` receives the
    /// id of the new leader, to be freed with raft_string_free(), or NULL on failure; may be NULL.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node` is NULL, or came from this library and was not freed; `node_id` is NULL or a NUL-terminated
    /// text; `leader` is NULL or may be written to.
    fn transfer(handle: &dyn Handle, node_id: Text, timeout_ms: u32, leader: Out<*mut c_char>) -> Outcome {
        let to = if node_id.is_null() { None } else { Some(node_id.read(NODE_ID)?) };
        leader.give_text(handle.cluster()?.transfer(to, input::call(timeout_ms))?, "the leader's id")
    }

    /// Lists the members of the cluster: the JSON text of GET /api/members.
    ///
    /// `timeout_ms`: the longest time that the call may take; 0 for the node's default. `*json` receives the
    /// text, to be freed with raft_string_free(), or NULL on failure.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node` is NULL, or came from this library and was not freed; `json` is NULL or may be written to.
    fn members(handle: &dyn Handle, timeout_ms: u32, json: Out<*mut c_char>) -> Outcome {
        json.require("the JSON text")?;
        json.give_text(handle.cluster()?.members(input::call(timeout_ms))?, "the node's answer")
    }

    /// Adds the server `node_id` to the cluster. The other members reach it at `address` ("HOST:PORT").
    /// Returns once the server has caught up and votes, or, if `learner` is true, once it is a member without
    /// a vote. Returns RAFT_CONFLICT if the leader refuses; raft_last_error_message() says why. If the same
    /// change is already in progress, the call waits for it.
    ///
    /// `timeout_ms`: the longest time that the call may take; 0 for the node's default.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node` is NULL, or came from this library and was not freed; `node_id` and `address` are NULL or
    /// NUL-terminated texts.
    fn add_member(
        handle: &dyn Handle,
        node_id: Text,
        address: Text,
        learner: bool,
        timeout_ms: u32,
    ) -> Outcome {
        let member = NewMember { learner, ..new_member(node_id, address)? };
        handle.cluster()?.add_member(&member, input::call(timeout_ms))?;
        Ok(())
    }

    /// Makes the learner `node_id` a voter, once it has caught up. Otherwise like raft_node_add_member().
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node` is NULL, or came from this library and was not freed; `node_id` is NULL or a NUL-terminated
    /// text.
    fn promote_member(handle: &dyn Handle, node_id: Text, timeout_ms: u32) -> Outcome {
        let node_id = node_id.read(NODE_ID)?;
        handle.cluster()?.promote_member(node_id, input::call(timeout_ms))?;
        Ok(())
    }

    /// Replaces the voter `old_id` by the server `node_id`, once that has caught up. The other members reach
    /// the new server at `address` ("HOST:PORT"). Otherwise like raft_node_add_member().
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node` is NULL, or came from this library and was not freed; `old_id`, `node_id` and `address` are
    /// NULL or NUL-terminated texts.
    fn replace_member(
        handle: &dyn Handle,
        old_id: Text,
        node_id: Text,
        address: Text,
        timeout_ms: u32,
    ) -> Outcome {
        let replaces = Some(old_id.read(OLD_ID)?.to_owned());
        let member = NewMember { replaces, ..new_member(node_id, address)? };
        handle.cluster()?.add_member(&member, input::call(timeout_ms))?;
        Ok(())
    }

    /// Sets the priority of the member `node_id`. Of all members that can lead, the one with the highest
    /// priority does. Otherwise like raft_node_add_member().
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node` is NULL, or came from this library and was not freed; `node_id` is NULL or a NUL-terminated
    /// text.
    fn set_priority(handle: &dyn Handle, node_id: Text, priority: u8, timeout_ms: u32) -> Outcome {
        let node_id = node_id.read(NODE_ID)?;
        handle.cluster()?.set_priority(node_id, priority, input::call(timeout_ms))?;
        Ok(())
    }

    /// Takes a snapshot on all nodes now. It holds every write that was acknowledged before this call, and
    /// maybe later ones. Returns once the leader's snapshot is on its disk. Returns RAFT_CONFLICT if the
    /// leader cannot write one; raft_last_error_message() says why.
    ///
    /// `timeout_ms`: the longest time that the call may take; 0 for the node's default. `index` receives the
    /// log index of the snapshot, `bytes` the length of its file, and `took_ms` how many milliseconds the
    /// leader needed. Each is 0 on failure, and may be NULL.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node` is NULL, or came from this library and was not freed; `index`, `bytes` and `took_ms` are NULL
    /// or may be written to.
    fn snapshot(
        handle: &dyn Handle,
        timeout_ms: u32,
        index: Out<u64>,
        bytes: Out<u64>,
        took_ms: Out<u64>,
    ) -> Outcome {
        let taken = handle.cluster()?.snapshot(input::call(timeout_ms))?;
        index.set(taken.index);
        bytes.set(taken.bytes);
        took_ms.set(taken.took_ms);
        Ok(())
    }

    /// Removes the member `node_id`. Returns once that is committed. Returns RAFT_CONFLICT if a majority of
    /// the remaining voters cannot be reached, unless `force` is true. With `force`, the cluster accepts no
    /// writes until enough of them are back.
    ///
    /// `timeout_ms`: the longest time that the call may take; 0 for the node's default.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node` is NULL, or came from this library and was not freed; `node_id` is NULL or a NUL-terminated
    /// text.
    fn remove_member(handle: &dyn Handle, node_id: Text, force: bool, timeout_ms: u32) -> Outcome {
        let node_id = node_id.read(NODE_ID)?;
        handle.cluster()?.remove_member(node_id, force, input::call(timeout_ms))?;
        Ok(())
    }
);
