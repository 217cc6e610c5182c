//! The executed commands of a numbered session.

use alloc::collections::VecDeque;

use serde::{Deserialize, Serialize};

use super::ExecutedCommand;

/// Commands in the order of their numbers. Most sessions belong to processes that have ended, and hold a
/// single command, for which a `BTreeMap` would allocate eleven slots. Snapshots encode both in the same way.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct NumberedCommands(VecDeque<(u64, ExecutedCommand)>);

impl NumberedCommands {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &ExecutedCommand> {
        self.0.iter().map(|(_, command)| command)
    }

    pub(super) fn values_mut(&mut self) -> impl Iterator<Item = &mut ExecutedCommand> {
        self.0.iter_mut().map(|(_, command)| command)
    }

    pub(super) fn get_mut(&mut self, number: u64) -> Option<&mut ExecutedCommand> {
        let position = self.search(number).ok()?;
        Some(&mut self.0[position].1)
    }

    /// Adds a command, and returns the one that had its number.
    pub(super) fn insert(&mut self, number: u64, command: ExecutedCommand) -> Option<ExecutedCommand> {
        match self.search(number) {
            Ok(position) => Some(core::mem::replace(&mut self.0[position].1, command)),
            Err(position) => {
                if self.0.is_empty() {
                    self.0.reserve_exact(1);
                }
                self.0.insert(position, (number, command));
                None
            }
        }
    }

    /// Removes the command with the lowest number, if that number satisfies the predicate.
    pub(super) fn pop_first_if(&mut self, holds: impl FnOnce(u64) -> bool) -> Option<(u64, ExecutedCommand)> {
        let first = self.0.pop_front_if(|(number, _)| holds(*number))?;
        // Free the memory of a burst of concurrent commands.
        let needed = self.0.len() + 1;
        if self.0.capacity() > needed * 4 {
            self.0.shrink_to(needed * 2);
        }
        Some(first)
    }

    fn search(&self, number: u64) -> Result<usize, usize> {
        match self.0.back() {
            Some((last, _)) if *last < number => Err(self.0.len()),
            _ => self.0.binary_search_by_key(&number, |(number, _)| *number),
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;
    use alloc::vec::Vec;

    use super::super::Fingerprint;
    use super::*;
    use crate::encoding;
    use crate::outcome::{CommandResult, Outcome};
    use crate::types::LogIndex;

    fn command(index: u64) -> ExecutedCommand {
        let outcome = Outcome { index: LogIndex(index), result: CommandResult::SequenceReused };
        ExecutedCommand { command: Fingerprint(index), outcome }
    }

    #[test]
    fn it_is_encoded_as_the_map_of_earlier_releases() {
        let (mut commands, mut map) = (NumberedCommands::default(), BTreeMap::new());
        for (index, number) in (1..).zip([300, 2, 7, 2, 301, 1]) {
            assert_eq!(commands.insert(number, command(index)), map.insert(number, command(index)));
            assert_eq!(encoding::append(&commands, Vec::new()), encoding::append(&map, Vec::new()));
        }
    }

    #[test]
    fn its_memory_follows_the_number_of_commands() {
        let mut commands = NumberedCommands::default();
        commands.insert(1, command(1));
        assert_eq!(commands.0.capacity(), 1);
        (2..1000).for_each(|number| drop(commands.insert(number, command(number))));
        while commands.pop_first_if(|number| number < 999).is_some() {}
        assert_eq!(commands.len(), 1);
        assert!(commands.0.capacity() <= 8);
    }
}
