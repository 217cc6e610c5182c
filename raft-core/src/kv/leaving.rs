//! Lets the commands that the history forgets leave memory in the order in which they came.
//!
//! The history keeps a command until it forgets the change that replaced it. That order is random, and the
//! allocator would hand out the memory again in the same order. Each new command would then miss the cache.
//! So the command is kept a little longer after its own change is forgotten. For a key that changes often,
//! that is the last reference.

use alloc::collections::VecDeque;

use bytes::Bytes;

use crate::cache;

/// The most bytes of commands that wait. That is some thousands of small ones.
const ROOM: usize = 2 << 20;

/// Commands that wait to be dropped, oldest first.
#[derive(Debug, Default)]
pub(super) struct Leaving {
    commands: VecDeque<Bytes>,
    bytes: usize,
}

impl Leaving {
    pub(super) fn add(&mut self, command: Bytes) {
        self.bytes += cost(&command);
        self.commands.push_back(command);
    }

    /// Drops the oldest commands until the others fit.
    pub(super) fn release(&mut self) {
        while self.bytes > ROOM {
            let count = self.commands.len().min(cache::TOGETHER);
            // To free a buffer writes to its first line.
            cache::load(self.commands.range(..count), 1);
            self.bytes -= self.commands.drain(..count).map(|command| cost(&command)).sum::<usize>();
        }
    }
}

fn cost(command: &Bytes) -> usize {
    size_of::<Bytes>() + command.len()
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::super::command::Command;
    use super::super::history::ChangeHistory;
    use super::super::store::Store;
    use super::super::value::{Key, Value};
    use super::*;
    use crate::state_machine::{Committed, StateMachine as _};
    use crate::types::LogIndex;

    /// Sets 20 keys in a mixed order. Returns for each command whether the store has let go of it.
    fn let_go(count: u64, length: usize) -> Vec<bool> {
        let mut store = Store::with_history(ChangeHistory::MIN_HISTORY_BYTES);
        let set = |index: u64| {
            let key = Key::new(&alloc::format!("{}", crate::hash::of_words([index]) % 20)).unwrap();
            let command = Command::Set { key, value: Value::Bytes(alloc::vec![7; length].into()) }.encode();
            store.apply(&[Committed { index: LogIndex(index), command: &command }]);
            command
        };
        let commands: Vec<Bytes> = (1..=count).map(set).collect();
        commands.iter().map(Bytes::is_unique).collect()
    }

    #[test]
    fn the_commands_of_busy_keys_leave_in_their_order() {
        let gone = let_go(10_000, 1000);
        assert!(gone[0] && gone.is_sorted_by(|earlier, later| earlier >= later));
    }

    #[test]
    fn little_memory_waits() {
        for (count, length) in [(10_000, 1000), (200, 100_000)] {
            let kept = let_go(count, length).iter().filter(|is_gone| !**is_gone).count();
            assert!(
                (kept - 20) * length <= ChangeHistory::MIN_HISTORY_BYTES + ROOM,
                "{kept} of {length} bytes"
            );
        }
    }
}
