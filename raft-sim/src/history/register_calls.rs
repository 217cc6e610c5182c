//! Converts the clients' operations to calls of a register, for the linearizability check.

use raft_core::kv::{self, Answer};

use super::{ClientResult, ExecutedWrites, History, Operation, OperationKind};
use crate::keys_and_values::key_name;
use crate::linearizable::{RegisterCall, RegisterOp};
use crate::log_replay::{self, LogReplay};

impl Operation {
    fn register_call(&self, action: RegisterOp, suggested: u64) -> RegisterCall {
        RegisterCall { action, asked: self.asked, answered: self.answered, suggested }
    }
}

impl History {
    /// Converts the effects of transactions on one key to calls of a register.
    pub(super) fn calls_of_transactions(
        &self,
        key: usize,
        keys: usize,
        past: &LogReplay,
    ) -> Vec<RegisterCall> {
        let mut calls = Vec::new();
        for operation in self.operations.iter().filter(|operation| !operation.command.is_empty()) {
            let Some(kv::Command::Transact(transaction)) = kv::Command::decode(&operation.command) else {
                continue;
            };
            let effects = match &operation.reported {
                Some(ClientResult::Did(Answer::Transacted(result))) => {
                    log_replay::seen(&transaction, result, keys)
                }
                Some(_) => continue,
                None => past.unseen(&operation.command, keys),
            };
            for (_, action) in effects.into_iter().filter(|(at, _)| *at == key) {
                let suggested = past.ran.get(&operation.command).copied().unwrap_or(u64::MAX);
                calls.push(operation.register_call(action, suggested));
            }
        }
        calls
    }

    /// Converts the operations on one key to calls of a register.
    pub(super) fn calls(
        &self,
        key: usize,
        ran: &ExecutedWrites,
        unacknowledged: Vec<u64>,
    ) -> Vec<RegisterCall> {
        let mut unacknowledged = unacknowledged.into_iter();
        let mut calls = Vec::new();
        for (number, operation) in self.operations.iter().enumerate() {
            let written = number as u64;
            let action = match (operation.kind, &operation.reported) {
                (OperationKind::Set { key: at, .. }, reported) if at == key => {
                    if reported.is_none() && !ran.contains_key(&(written, key_name(key).to_string())) {
                        continue;
                    }
                    RegisterOp::Write(written)
                }
                (OperationKind::Delete { key: at, .. }, reported) if at == key => match reported {
                    Some(ClientResult::Deleted(existed)) => RegisterOp::Delete(Some(*existed)),
                    _ if operation.attempts == operation.without_effect => continue,
                    _ => RegisterOp::Delete(None),
                },
                (OperationKind::Get { key: at }, Some(ClientResult::Found(found))) if at == key => {
                    RegisterOp::Read(*found)
                }
                (OperationKind::List, Some(ClientResult::Listed(found))) => {
                    RegisterOp::Read(found.get(key_name(key).as_str()).copied())
                }
                _ => continue,
            };
            let suggested = match action {
                RegisterOp::Delete(None) => unacknowledged.next().unwrap_or_default(),
                _ => ran.get(&(written, key_name(key).to_string())).copied().unwrap_or(operation.index),
            };
            let suggested = if suggested == 0 { u64::MAX } else { suggested };
            calls.push(operation.register_call(action, suggested));
        }
        calls
    }
}
