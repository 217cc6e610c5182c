//! Reads and writes of single keys, and the steps that all commands and queries of the store share.

use bytes::Bytes;
use raft_core::kv::{self, ExcerptPage};
use raft_core::replica::Outcome;

use super::delete_log::Deletes;
use super::{
    AuthorizedNode, Deleted, Item, Key, ListRequest, ReadOptions, RequestError, Value, WriteOptions, Written,
    session_result, unexpected_response,
};

/// The result of a read that limits the length of the value.
pub(crate) enum ShortRead {
    /// The item, or `None` if the key does not exist.
    Complete(Option<Item>),
    TooLong,
}

impl AuthorizedNode {
    /// Sets a key. Any node accepts the request and forwards it to the leader. Returns once the write is
    /// committed and applied.
    pub(crate) async fn set_key(
        &self,
        key: Key,
        value: Value,
        options: WriteOptions,
    ) -> Result<Written, RequestError> {
        check_json(&value)?;
        // A call of `set_parsed` would keep key and value a second time in this future.
        let command = self.encode_set(key, value)?;
        written(&self.commit(command, &options, Deletes::Few).await?)
    }

    /// Sets a key to a value that was parsed, so that its JSON is valid.
    pub(crate) async fn set_parsed(
        &self,
        key: Key,
        value: Value,
        options: &WriteOptions,
    ) -> Result<Written, RequestError> {
        let command = self.encode_set(key, value)?;
        written(&self.commit(command, options, Deletes::Few).await?)
    }

    fn encode_set(&self, key: Key, value: Value) -> Result<Bytes, RequestError> {
        self.node.check_size("the value", value.len())?;
        self.encode(&kv::Command::Set { key, value })
    }

    /// Deletes a key, in the same way as [`AuthorizedNode::set_key`].
    pub(crate) async fn delete_key(&self, key: Key, options: WriteOptions) -> Result<Deleted, RequestError> {
        let command = self.encode(&kv::Command::Delete { key })?;
        let outcome = self.commit(command, &options, Deletes::Few).await?;
        match answer_of(&outcome)? {
            kv::Answer::Deleted(deleted) => Ok(Deleted { deleted, revision: revision_of(&outcome) }),
            other => Err(unexpected_response(other)),
        }
    }

    /// Encodes a command for the store, if the caller may send it.
    pub(super) fn encode(&self, command: &kv::Command) -> Result<Bytes, RequestError> {
        self.caller.check_command(command)?;
        Ok(command.encode())
    }

    /// Reads a key.
    pub(crate) async fn get_key(&self, key: Key, options: ReadOptions) -> Result<Option<Item>, RequestError> {
        match self.query_store(&kv::Query::Get { key }, options).await? {
            kv::QueryAnswer::Item(item) => Ok(item),
            other => Err(unexpected_response(other)),
        }
    }

    /// Reads a key, unless its value is longer than `max_bytes` bytes.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub(crate) async fn get_short(
        &self,
        key: Key,
        max_bytes: u32,
        options: ReadOptions,
    ) -> Result<ShortRead, RequestError> {
        match self.query_store(&kv::Query::GetShort { key, max_bytes }, options).await? {
            kv::QueryAnswer::Item(item) => Ok(ShortRead::Complete(item)),
            kv::QueryAnswer::Long => Ok(ShortRead::TooLong),
            other => Err(unexpected_response(other)),
        }
    }

    /// Lists keys with the first `max_bytes` bytes of each value. Ignores `values` in the request.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub(crate) async fn excerpts(
        &self,
        request: ListRequest,
        max_bytes: u32,
        options: ReadOptions,
    ) -> Result<ExcerptPage, RequestError> {
        let ListRequest { prefix, after, limit, .. } = request;
        match self.query_store(&kv::Query::Excerpts { prefix, after, limit, max_bytes }, options).await? {
            kv::QueryAnswer::Excerpts(page) => Ok(page),
            other => Err(unexpected_response(other)),
        }
    }

    pub(super) async fn query_store(
        &self,
        query: &kv::Query,
        options: ReadOptions,
    ) -> Result<kv::QueryAnswer, RequestError> {
        self.caller.check_query(query)?;
        Ok(kv::QueryAnswer::decode(&self.query_machine(query.encode(), options).await?))
    }
}

/// Refuses invalid JSON, which would make every listing that contains it invalid.
pub(super) fn check_json(value: &Value) -> Result<(), RequestError> {
    raft_common::api::value::check(value).map_err(|error| RequestError::Invalid(format!("the value {error}")))
}

/// Returns what a command that sets a key has done.
fn written(outcome: &Outcome) -> Result<Written, RequestError> {
    let properties = match answer_of(outcome)? {
        kv::Answer::Set => None,
        kv::Answer::Written(properties) => Some(properties),
        other => return Err(unexpected_response(other)),
    };
    Ok(Written { revision: revision_of(outcome), properties })
}

/// Returns the revision of a command for the store.
pub(super) fn revision_of(outcome: &Outcome) -> raft_core::types::LogIndex {
    session_result(outcome).map_or(outcome.index, |reply| kv::Answer::revision(reply, outcome.index))
}

/// Returns the store's answer to a command.
pub(super) fn answer_of(outcome: &Outcome) -> Result<kv::Answer, RequestError> {
    session_result(outcome).map(|reply| kv::Answer::decode(reply))
}
