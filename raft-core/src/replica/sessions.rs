//! The session table, which deduplicates retries so that a command is executed only once (dissertation §6.3).
//!
//! The table is part of the replicated state. Every server builds it from the log alone, so a new leader
//! knows which commands its predecessor executed. When the table is full, the least recently used session by
//! log index is evicted; clocks play no part. The commands of an evicted session cannot be executed twice,
//! because numbered commands of an unknown session are refused.

mod numbered_commands;
mod snapshot;

use alloc::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::access::{is_refusal, without_caller};
use crate::checksum::crc64;
use crate::entry::{ClientId, Sequence, SessionStep};
use crate::outcome::{CommandResult, Outcome};
use crate::types::LogIndex;

use numbered_commands::NumberedCommands;
use snapshot::SessionSnapshots;

/// The maximum number of sessions.
pub const MAX_SESSIONS: usize = 262_144;

/// The maximum number of cached responses for a session whose client does not acknowledge any.
pub const MAX_ANSWERS: usize = 1024;

/// The maximum size of all cached responses, each with a fixed overhead. Beyond that, the cluster evicts the
/// responses of the least recently used sessions. It still knows that their commands were executed.
pub const MAX_ANSWER_BYTES: usize = 256 << 20;

/// The overhead of a cached response, in bytes.
const RESPONSE_COST: usize = 64;

/// The maximum number of sessions whose responses one command of a leader evicts.
const MAX_EVICTIONS: usize = 16_384;

/// A command's checksum. It shows whether a retried command is the same one, also if its caller has a new
/// token by then.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Fingerprint(u64);

impl Fingerprint {
    fn of(command: &Bytes) -> Fingerprint {
        Fingerprint(crc64(&without_caller(command)))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ExecutedCommand {
    command: Fingerprint,
    outcome: Outcome,
}

impl ExecutedCommand {
    /// The memory that the response takes.
    fn cost(&self) -> usize {
        match &self.outcome.result {
            CommandResult::Answer(answer) => answer.len() + RESPONSE_COST,
            _ => 0,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Session {
    /// A single command with a key of its own. `None` while it is being executed. The session is added before
    /// that, so that the division into batches does not influence which session is removed when the table is
    /// full.
    Only(Option<ExecutedCommand>),
    /// Numbered commands. Answers below `floor` are no longer kept.
    Numbered { floor: u64, executed: NumberedCommands },
}

impl Session {
    /// The memory that the responses take.
    fn cost(&self) -> usize {
        match self {
            Session::Only(executed) => executed.as_ref().map_or(0, ExecutedCommand::cost),
            Session::Numbered { executed, .. } => executed.values().map(ExecutedCommand::cost).sum(),
        }
    }

    /// The command with this place in the session, if it was executed.
    fn executed(&mut self, sequence: Sequence) -> Option<&mut ExecutedCommand> {
        match (self, sequence) {
            (Session::Only(executed), Sequence::Only) => executed.as_mut(),
            (Session::Numbered { executed, .. }, Sequence::Number { number, .. }) => executed.get_mut(number),
            _ => None,
        }
    }

    /// The outcomes that have a cached response.
    fn responses(&mut self) -> impl Iterator<Item = &mut Outcome> {
        let (only, numbered) = match self {
            Session::Only(executed) => (executed.as_mut(), None),
            Session::Numbered { executed, .. } => (None, Some(executed.values_mut())),
        };
        let outcomes = only.into_iter().chain(numbered.into_iter().flatten()).map(|it| &mut it.outcome);
        outcomes.filter(|outcome| matches!(outcome.result, CommandResult::Answer(_)))
    }

    /// Fills in the response to the command at `index`. Returns false if the session has evicted it.
    fn fill_in(&mut self, sequence: Sequence, index: LogIndex, answer: &Bytes) -> bool {
        match self.executed(sequence).map(|executed| &mut executed.outcome) {
            Some(Outcome { index: at, result: CommandResult::Answer(place) }) if *at == index => {
                *place = answer.clone();
                true
            }
            _ => false,
        }
    }

    /// Evicts the responses, but keeps the record that the commands were executed.
    fn forget_results(&mut self) {
        match self {
            Session::Only(None) => {}
            Session::Only(Some(executed)) => executed.outcome.result = CommandResult::SequenceReused,
            Session::Numbered { floor, executed } => {
                while executed.pop_first_if(|first| first == *floor).is_some() {
                    *floor += 1;
                }
                // A command with a lower number may still be on its way.
                executed
                    .values_mut()
                    .for_each(|executed| executed.outcome.result = CommandResult::SequenceReused);
            }
        }
    }
}

/// A session, with the log index of its last use.
type SessionByLastUse = (LogIndex, Session);

/// The sessions of all clients.
#[derive(Clone, Debug)]
pub(crate) struct Sessions {
    sessions: BTreeMap<ClientId, SessionByLastUse>,
    by_use: BTreeMap<LogIndex, ClientId>,
    capacity: usize,
    /// The memory that all cached responses take, and its limit.
    answer_bytes: usize,
    max_answer_bytes: usize,
    /// Sessions that were last used before this index have no responses.
    forgotten_to: LogIndex,
    snapshots: SessionSnapshots,
}

/// Whether to execute a command.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum DedupDecision {
    /// The command is new. Execute it, then call [`Sessions::executed`] before another command of the same
    /// session is judged.
    Execute,
    /// The command must not be executed. This is its outcome.
    Answer(Outcome),
}

impl Sessions {
    pub(crate) fn new() -> Sessions {
        Sessions {
            sessions: BTreeMap::new(),
            by_use: BTreeMap::new(),
            capacity: MAX_SESSIONS,
            answer_bytes: 0,
            max_answer_bytes: MAX_ANSWER_BYTES,
            forgotten_to: LogIndex::ZERO,
            snapshots: SessionSnapshots::default(),
        }
    }

    pub(crate) fn limit_answers(&mut self, bytes: usize) {
        self.max_answer_bytes = bytes;
    }

    #[cfg(test)]
    pub(crate) fn with_limits(capacity: usize, max_answer_bytes: usize) -> Sessions {
        Sessions { capacity, max_answer_bytes, ..Sessions::new() }
    }

    /// Returns how many sessions are remembered.
    pub(crate) fn len(&self) -> usize {
        self.sessions.len()
    }

    /// Decides whether to execute the command at `index`.
    pub(crate) fn deduplicate(
        &mut self,
        index: LogIndex,
        step: &SessionStep,
        command: &Bytes,
    ) -> DedupDecision {
        let answer = |result| DedupDecision::Answer(Outcome { index, result });
        self.save(&step.client);
        let known = self.touch(index, &step.client);
        let mut freed = 0;
        let verdict = match (step.sequence, known) {
            (Sequence::Open, None) => {
                let executed = NumberedCommands::default();
                self.insert(index, &step.client, Session::Numbered { floor: 1, executed });
                answer(CommandResult::SessionOpen)
            }
            (Sequence::Open, Some(Session::Numbered { .. })) => answer(CommandResult::SessionOpen),
            (Sequence::Only, None) => {
                self.insert(index, &step.client, Session::Only(None));
                DedupDecision::Execute
            }
            (Sequence::Only, Some(Session::Only(executed))) => {
                let executed = executed.as_ref().expect("a session's commands are judged one by one");
                repeat(index, executed, command)
            }
            (Sequence::Number { .. }, None) => answer(CommandResult::SessionExpired),
            (Sequence::Number { number, answered_below }, Some(Session::Numbered { floor, executed })) => {
                *floor = answered_below.min(number).max(*floor);
                while let Some((_, answered)) = executed.pop_first_if(|first| first < *floor) {
                    freed += answered.cost();
                }
                match executed.get_mut(number) {
                    Some(executed) => repeat(index, executed, command),
                    None if number < *floor => answer(CommandResult::SequenceReused),
                    None => DedupDecision::Execute,
                }
            }
            // The client has already used this name for the other kind of session.
            (Sequence::Open | Sequence::Number { .. }, Some(Session::Only(_)))
            | (Sequence::Only, Some(Session::Numbered { .. })) => answer(CommandResult::CommandDiffers),
        };
        self.answer_bytes -= freed;
        verdict
    }

    /// The index at which a command was executed, if this step is a retry.
    pub(crate) fn original_of(&mut self, step: &SessionStep) -> Option<LogIndex> {
        let (_, session) = self.sessions.get_mut(&step.client)?;
        session.executed(step.sequence).map(|executed| executed.outcome.index)
    }

    /// Fills in an object's response to the command at `index`. A snapshot whose mark follows the command
    /// gets the response too.
    pub(crate) fn answered(&mut self, step: &SessionStep, index: LogIndex, answer: &Bytes) {
        if let Some((_, session)) = self.sessions.get_mut(&step.client)
            && session.fill_in(step.sequence, index, answer)
        {
            self.answer_bytes += answer.len();
        }
        if let Some((_, frozen)) = self.saved(&step.client) {
            frozen.fill_in(step.sequence, index, answer);
        }
    }

    /// Remembers a command's outcome. If an object has yet to answer, the outcome has an empty answer until
    /// [`Sessions::answered`].
    pub(crate) fn executed(&mut self, step: &SessionStep, command: &Bytes, outcome: &Outcome) {
        let entry = ExecutedCommand { command: Fingerprint::of(command), outcome: outcome.clone() };
        let cost = entry.cost();
        match (step.sequence, self.sessions.get_mut(&step.client)) {
            (Sequence::Only, Some((_, Session::Only(executed)))) => {
                let before = executed.replace(entry);
                self.answer_bytes += cost;
                self.answer_bytes -= before.as_ref().map_or(0, ExecutedCommand::cost);
            }
            (Sequence::Number { number, .. }, Some((_, Session::Numbered { floor, executed }))) => {
                let before = executed.insert(number, entry);
                self.answer_bytes += cost;
                self.answer_bytes -= before.as_ref().map_or(0, ExecutedCommand::cost);
                if executed.len() > MAX_ANSWERS
                    && let Some((oldest, forgotten)) = executed.pop_first_if(|_| true)
                {
                    *floor = oldest + 1;
                    self.answer_bytes -= forgotten.cost();
                }
            }
            _ => {}
        }
    }

    /// Evicts old responses if all of them take too much memory. Every server must call this after the same
    /// commands.
    pub(crate) fn evict_old_results(&mut self) {
        while self.answer_bytes > self.max_answer_bytes {
            if !self.forget_next(LogIndex(u64::MAX)) {
                break;
            }
        }
    }

    /// Evicts the responses of the sessions that were last used before an index.
    pub(crate) fn evict_results_before(&mut self, index: LogIndex) {
        while self.forget_next(index) {}
    }

    /// If the responses take too much memory, returns an index for [`Sessions::evict_results_before`] that
    /// frees enough for a while.
    pub(crate) fn excess(&self) -> Option<LogIndex> {
        if self.answer_bytes <= self.max_answer_bytes {
            return None;
        }
        let mut excess = self.answer_bytes - (self.max_answer_bytes - self.max_answer_bytes / 64);
        let mut before = None;
        for (used, client) in self.by_use.range(self.forgotten_to..).take(MAX_EVICTIONS) {
            before = Some(used.next());
            excess =
                excess.saturating_sub(self.sessions.get(client).map_or(0, |(_, session)| session.cost()));
            if excess == 0 {
                break;
            }
        }
        before
    }

    /// Evicts the responses of the next session. Returns false if no further one was used before this index.
    fn forget_next(&mut self, before: LogIndex) -> bool {
        let next = self.by_use.range(self.forgotten_to..).next().filter(|(used, _)| **used < before);
        let Some((used, client)) = next else { return false };
        let client = client.clone();
        self.forgotten_to = used.next();
        if self.sessions.get(&client).is_some_and(|(_, session)| session.cost() > 0) {
            self.save(&client);
            if let Some((_, session)) = self.sessions.get_mut(&client) {
                self.answer_bytes -= session.cost();
                session.forget_results();
            }
        }
        true
    }

    fn touch(&mut self, index: LogIndex, client: &ClientId) -> Option<&mut Session> {
        let (used, session) = self.sessions.get_mut(client)?;
        self.by_use.remove(used);
        self.by_use.insert(index, client.clone());
        *used = index;
        Some(session)
    }

    fn insert(&mut self, index: LogIndex, client: &ClientId, session: Session) {
        self.sessions.insert(client.clone(), (index, session));
        self.by_use.insert(index, client.clone());
        while self.sessions.len() > self.capacity
            && let Some((_, forgotten)) = self.by_use.pop_first()
        {
            self.save(&forgotten);
            let removed = self.sessions.remove(&forgotten);
            self.answer_bytes -= removed.map_or(0, |(_, session)| session.cost());
        }
        debug_assert_eq!(self.sessions.len(), self.by_use.len());
    }
}

fn repeat(index: LogIndex, executed: &ExecutedCommand, command: &Bytes) -> DedupDecision {
    match &executed.outcome.result {
        _ if executed.command != Fingerprint::of(command) => {
            DedupDecision::Answer(Outcome { index, result: CommandResult::CommandDiffers })
        }
        // It had no effect, and the caller may have a valid token now.
        CommandResult::Answer(answer) if is_refusal(answer) => DedupDecision::Execute,
        _ => DedupDecision::Answer(executed.outcome.clone()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::{Caller, REFUSED, TokenId};

    fn step(client: &str, sequence: Sequence) -> SessionStep {
        SessionStep { client: ClientId::new(client.as_bytes()).unwrap(), sequence }
    }

    fn number(number: u64, answered_below: u64) -> Sequence {
        Sequence::Number { number, answered_below }
    }

    /// Runs a command the way the replica does; the state machine's response is the command itself.
    fn run(sessions: &mut Sessions, index: u64, step: &SessionStep, command: &'static str) -> Outcome {
        let index = LogIndex(index);
        let command = Bytes::from_static(command.as_bytes());
        match sessions.deduplicate(index, step, &command) {
            DedupDecision::Answer(outcome) => outcome,
            DedupDecision::Execute => {
                let outcome = Outcome { index, result: CommandResult::Answer(command.clone()) };
                sessions.executed(step, &command, &outcome);
                outcome
            }
        }
    }

    fn answer(index: u64, text: &'static str) -> Outcome {
        Outcome { index: LogIndex(index), result: CommandResult::Answer(Bytes::from_static(text.as_bytes())) }
    }

    #[test]
    fn a_key_executes_one_command_once() {
        let mut sessions = Sessions::new();
        let only = step("k", Sequence::Only);
        assert_eq!(run(&mut sessions, 1, &only, "a"), answer(1, "a"));
        assert_eq!(run(&mut sessions, 2, &only, "a"), answer(1, "a"));
        assert_eq!(run(&mut sessions, 3, &only, "b").result, CommandResult::CommandDiffers);
    }

    #[test]
    fn a_command_may_be_retried_with_another_token() {
        let mut sessions = Sessions::new();
        let refused = Bytes::from_static(REFUSED);
        let done = Bytes::from_static(b"done");
        let mut run = |index, step: &SessionStep, token, answer: &Bytes| {
            let command = Caller::Token(TokenId(LogIndex(token))).call(&Bytes::from_static(b"a"));
            match sessions.deduplicate(LogIndex(index), step, &command) {
                DedupDecision::Answer(outcome) => outcome,
                DedupDecision::Execute => {
                    let result = CommandResult::Answer(answer.clone());
                    let outcome = Outcome { index: LogIndex(index), result };
                    sessions.executed(step, &command, &outcome);
                    outcome
                }
            }
        };
        run(1, &step("numbered", Sequence::Open), 1, &done);
        for (index, step) in [(2, step("once", Sequence::Only)), (5, step("numbered", number(1, 1)))] {
            assert_eq!(run(index, &step, 1, &refused).result, CommandResult::Answer(refused.clone()));
            let executed = run(index + 1, &step, 2, &done);
            assert_eq!(executed.index, LogIndex(index + 1), "the refused attempt had no effect");
            assert_eq!(run(index + 2, &step, 3, &refused), executed);
        }
    }

    #[test]
    fn numbered_commands_need_an_open_session() {
        let mut sessions = Sessions::new();
        assert_eq!(
            run(&mut sessions, 1, &step("c", number(1, 1)), "a").result,
            CommandResult::SessionExpired
        );
        for index in 2..4 {
            assert_eq!(
                run(&mut sessions, index, &step("c", Sequence::Open), "").result,
                CommandResult::SessionOpen
            );
        }
        assert_eq!(
            run(&mut sessions, 4, &step("c", number(2, 1)), "b"),
            answer(4, "b"),
            "out of order is fine"
        );
        assert_eq!(run(&mut sessions, 5, &step("c", number(1, 1)), "a"), answer(5, "a"));
        assert_eq!(run(&mut sessions, 6, &step("c", number(2, 1)), "b"), answer(4, "b"));
        assert_eq!(run(&mut sessions, 7, &step("c", number(3, 3)), "c"), answer(7, "c"));
        let stale = run(&mut sessions, 8, &step("c", number(2, 1)), "b");
        assert_eq!(stale.result, CommandResult::SequenceReused, "its answer was received long ago");
    }

    #[test]
    fn a_client_that_acknowledges_no_results_costs_bounded_memory() {
        let mut sessions = Sessions::new();
        run(&mut sessions, 1, &step("c", Sequence::Open), "");
        let max = MAX_ANSWERS as u64;
        for n in 1..=max {
            run(&mut sessions, n + 1, &step("c", number(n, 1)), "x");
        }
        assert_eq!(
            run(&mut sessions, 5000, &step("c", number(1, 1)), "x"),
            answer(2, "x"),
            "the first of all"
        );
        run(&mut sessions, 5001, &step("c", number(max + 1, 1)), "x");
        let late = run(&mut sessions, 5002, &step("c", number(1, 1)), "x");
        assert_eq!(late.result, CommandResult::SequenceReused, "forgotten, and not executed again");
        assert_eq!(run(&mut sessions, 5003, &step("c", number(2, 1)), "x"), answer(3, "x"));
    }

    #[test]
    fn the_least_recently_used_results_are_evicted_and_not_executed_again() {
        let mut sessions = Sessions { max_answer_bytes: 3 * (RESPONSE_COST + 4), ..Sessions::new() };
        let mut run = |index, step: &SessionStep, command| {
            let outcome = run(&mut sessions, index, step, command);
            sessions.evict_old_results();
            outcome
        };
        run(1, &step("s", Sequence::Open), "");
        // The second command overtakes the first.
        run(2, &step("s", number(2, 1)), "four");
        run(3, &step("a", Sequence::Only), "four");
        run(4, &step("b", Sequence::Only), "four");
        assert_eq!(run(5, &step("c", Sequence::Only), "four"), answer(5, "four"));
        assert_eq!(run(6, &step("s", number(2, 1)), "four").result, CommandResult::SequenceReused);
        assert_eq!(run(7, &step("s", number(1, 1)), "four"), answer(7, "four"), "it was not executed yet");
        assert_eq!(run(8, &step("a", Sequence::Only), "four").result, CommandResult::SequenceReused);
        assert_eq!(run(9, &step("b", Sequence::Only), "four"), answer(4, "four"));
        let all: usize = sessions.sessions.values().map(|(_, session)| session.cost()).sum();
        assert_eq!(sessions.answer_bytes, all);
    }

    #[test]
    fn the_least_recently_used_session_is_evicted_and_never_executed_twice() {
        let mut sessions = Sessions { capacity: 2, ..Sessions::new() };
        run(&mut sessions, 1, &step("a", Sequence::Open), "");
        run(&mut sessions, 2, &step("b", Sequence::Open), "");
        run(&mut sessions, 3, &step("a", number(1, 1)), "x");
        run(&mut sessions, 4, &step("c", Sequence::Open), "");
        assert_eq!(
            run(&mut sessions, 5, &step("b", number(1, 1)), "x").result,
            CommandResult::SessionExpired
        );
        assert_eq!(run(&mut sessions, 6, &step("a", number(1, 1)), "x"), answer(3, "x"));
    }

    #[test]
    fn one_name_is_one_kind_of_session() {
        let mut sessions = Sessions::new();
        run(&mut sessions, 1, &step("k", Sequence::Only), "a");
        for (index, sequence) in [(2, Sequence::Open), (3, number(1, 1))] {
            let outcome = run(&mut sessions, index, &step("k", sequence), "a");
            assert_eq!(outcome.result, CommandResult::CommandDiffers);
        }
    }
}
