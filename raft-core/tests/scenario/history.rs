//! Records what clients requested and received, and checks that it is linearizable for each key.
//!
//! The log gives the order: a write stands at its log index, and a read stands after the write whose value it
//! returned. The check is that this order agrees with real time, with the commands that the servers executed,
//! and with the requests that were refused "without effect".

use std::collections::BTreeMap;

use bytes::Bytes;
use raft_core::entry::Command;
use raft_core::kv::{self, Item, Key, Query, QueryAnswer, Value};
use raft_core::replica::{CommandResult, Consistency, Refused, Reply, Token};

use super::machine::Executed;

/// A client's request. Retries of a write with the same key count as one operation.
#[derive(Debug)]
struct Operation {
    kind: OperationKind,
    key: String,
    asked: u64,
    answered: Option<u64>,
    /// The operation's position in the order of the log.
    place: Option<u64>,
    attempts: u32,
    /// The number of attempts that certainly had no effect.
    refused: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OperationKind {
    Write(u64),
    Read,
    StaleRead,
}

#[derive(Default)]
pub(crate) struct History {
    now: u64,
    operations: Vec<Operation>,
    by_token: BTreeMap<Token, usize>,
    found: Vec<(String, Option<Item>)>,
    protected: BTreeMap<usize, Command>,
    repeatable: Vec<usize>,
}

impl History {
    pub(crate) fn step(&mut self) {
        self.now += 1;
    }

    pub(crate) fn set(key: &str, value: u64) -> Bytes {
        let key = Key::new(key).expect("valid");
        kv::Command::Set { key, value: Value::Json(Bytes::from(value.to_string())) }.encode()
    }

    fn asked(&mut self, token: Token, kind: OperationKind, key: &str) {
        self.by_token.insert(token, self.operations.len());
        self.operations.push(Operation {
            kind,
            key: key.to_owned(),
            asked: self.now,
            answered: None,
            place: None,
            attempts: 1,
            refused: 0,
        });
    }

    pub(crate) fn write(&mut self, token: Token, key: &str, value: u64, command: &Command) {
        self.asked(token, OperationKind::Write(value), key);
        if command.session.is_some() {
            self.repeatable.push(self.operations.len() - 1);
            self.protected.insert(self.operations.len() - 1, command.clone());
        }
    }

    /// The writes that a client can safely retry.
    pub(crate) fn repeatable(&self) -> &[usize] {
        &self.repeatable
    }

    pub(crate) fn again(&mut self, token: Token, write: usize) -> Command {
        self.by_token.insert(token, write);
        self.operations[write].attempts += 1;
        self.protected[&write].clone()
    }

    pub(crate) fn read(&mut self, token: Token, key: &str, consistency: Consistency) -> Bytes {
        let kind =
            if consistency == Consistency::Stale { OperationKind::StaleRead } else { OperationKind::Read };
        self.asked(token, kind, key);
        Query::Get { key: Key::new(key).expect("valid") }.encode()
    }

    pub(crate) fn answered(&mut self, token: Token, reply: &Reply) {
        let operation = &mut self.operations[self.by_token[&token]];
        let place = match reply {
            Reply::Done(outcome) => {
                let is_answer = matches!(outcome.result, CommandResult::Answer(_));
                assert!(is_answer, "{operation:?} got {outcome:?}");
                outcome.index.0
            }
            Reply::Found(result) => {
                let QueryAnswer::Item(item) = QueryAnswer::decode(result) else { panic!("not an item") };
                let place = item.as_ref().map_or(0, |item| item.revision.0);
                self.found.push((operation.key.clone(), item));
                place
            }
            Reply::Refused(
                Refused::NoLeader
                | Refused::Overloaded
                | Refused::ShuttingDown
                | Refused::DiskFull
                | Refused::LevelTooLow(_),
            ) => {
                operation.refused += 1;
                return;
            }
            Reply::Refused(Refused::Unknown | Refused::ReadTimeout | Refused::Failed) => return,
            Reply::Administered(_) | Reply::Declined(_) => panic!("{operation:?} is no task"),
        };
        assert!(operation.place.is_none_or(|known| known == place), "{operation:?} is now at {place}");
        operation.place = Some(place);
        operation.answered.get_or_insert(self.now);
    }

    /// Checks all operations against the commands that the servers executed.
    pub(crate) fn check(&self, executed: &[Executed]) {
        let mut values: BTreeMap<u64, (u64, String)> = BTreeMap::new();
        let mut places: BTreeMap<u64, (String, Bytes)> = BTreeMap::new();
        for Executed { index, command, .. } in executed {
            let Some(kv::Command::Set { key, value: Value::Json(text) }) = kv::Command::decode(command)
            else {
                panic!("{index} executed what nobody asked for");
            };
            let value = std::str::from_utf8(&text).ok().and_then(|text| text.parse().ok()).expect("a number");
            let before = values.insert(value, (index.0, key.as_str().to_owned()));
            assert!(before.is_none(), "write {value} was executed twice, at {before:?} and {index}");
            places.insert(index.0, (key.as_str().to_owned(), text));
        }
        for operation in &self.operations {
            check_write(operation, &values);
        }
        for (key, item) in self.found.iter().filter_map(|(key, item)| Some((key, item.as_ref()?))) {
            let Value::Json(text) = &item.value else { panic!("not the value that was written") };
            assert_eq!(
                places.get(&item.revision.0),
                Some(&(key.clone(), text.clone())),
                "a value from nowhere"
            );
        }
        self.check_real_time();
    }

    fn check_real_time(&self) {
        let done =
            |operation: &&Operation| operation.place.is_some() && operation.kind != OperationKind::StaleRead;
        let done: Vec<&Operation> = self.operations.iter().filter(done).collect();
        for before in &done {
            for after in done.iter().filter(|after| after.key == before.key) {
                if before.answered.is_none_or(|answered| answered >= after.asked) {
                    continue;
                }
                let in_order = match after.kind {
                    OperationKind::Write(_) => before.place < after.place,
                    OperationKind::Read | OperationKind::StaleRead => before.place <= after.place,
                };
                assert!(in_order, "not linearizable: {before:?}\nwas answered before {after:?}");
            }
        }
    }
}

fn check_write(operation: &Operation, values: &BTreeMap<u64, (u64, String)>) {
    let OperationKind::Write(value) = operation.kind else { return };
    let executed = values.get(&value);
    if let Some(place) = operation.place {
        let expected = (place, operation.key.clone());
        assert_eq!(executed, Some(&expected), "{operation:?} was acknowledged and not executed there");
    }
    if operation.refused == operation.attempts {
        assert_eq!(executed, None, "{operation:?} was refused without effect, and executed");
    }
}
