//! `raft-server client` without a command: a shell that reads commands line by line.

mod completion;
mod editor;
mod history_file;
mod line_parser;
mod script_input;

use std::future::Future;
use std::io::{self, BufRead, IsTerminal};
use std::time::Duration;

use raft_node::client::{Client, Consistency, ListOptions};
use tokio::runtime::Runtime;
use tokio::time::timeout;

use super::args::{ClientCommand, RequestOptions};
use super::execute::{StdoutKind, execute, print};
use crate::failure::{EXIT_INTERRUPTED, Failure, print_stderr};
use line_parser::{LineCommand, ParsedLine};

/// How many keys are offered as completions.
const MAX_COMPLETIONS: u32 = 100;
/// How long the prompt waits for the cluster, for example for completions.
const PROMPT_REQUEST_TIMEOUT: Duration = Duration::from_millis(400);

/// Reads commands from stdin until its end.
///
/// # Errors
/// On a terminal, only when the terminal fails. Otherwise the exit code of the first failed command, whose
/// message was already printed.
pub(super) fn run(runtime: Runtime, client: Client, options: RequestOptions) -> Result<(), Failure> {
    let shell = Shell { runtime, client, options };
    if io::stdin().is_terminal() {
        return editor::run(shell);
    }
    let commands = script_input::commands(io::stdin()).map_err(|error| unreadable(&error))?;
    shell.run_all(commands)
}

/// What the commands need. They share one client, and therefore one session.
struct Shell {
    runtime: Runtime,
    client: Client,
    options: RequestOptions,
}

/// Whether to read another line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ShellAction {
    Continue,
    Exit,
}

impl Shell {
    /// Executes a line, unless `stop` ends first.
    fn run_line(
        &self,
        text: &str,
        stdout_kind: StdoutKind,
        stop: impl Future<Output = ()>,
    ) -> Result<ShellAction, Failure> {
        let line = match line_parser::parse(text)? {
            ParsedLine::Nothing => return Ok(ShellAction::Continue),
            ParsedLine::Help(help) => return print(help.as_bytes()).map(|()| ShellAction::Continue),
            ParsedLine::Line(line) => *line,
        };
        let command = match line.command {
            LineCommand::Exit => return Ok(ShellAction::Exit),
            LineCommand::Client(command) => command,
        };
        let options = line.options.or(self.options);
        let client = self.client.with_timeout(options.timeout()).with_consistency(options.consistency());
        let writes = matches!(
            command,
            ClientCommand::Set { .. }
                | ClientCommand::Delete { .. }
                | ClientCommand::CoordinationCommand(_)
                | ClientCommand::Propose { .. }
                | ClientCommand::Tokens { .. }
                | ClientCommand::Demo
        );
        self.runtime.block_on(async {
            tokio::select! {
                done = execute(&client, command, options, stdout_kind) => {
                    done.map(|()| ShellAction::Continue)
                }
                () = stop => Err(Failure::new(EXIT_INTERRUPTED, interrupted(writes))),
            }
        })
    }

    /// Executes commands that are not typed. After a failure it prints the line number and continues.
    fn run_all(&self, mut input: impl BufRead) -> Result<(), Failure> {
        let mut first = None;
        for number in 1_u64.. {
            let mut line = Vec::new();
            if input.read_until(b'\n', &mut line).map_err(|error| unreadable(&error))? == 0 {
                break;
            }
            let done = match std::str::from_utf8(&line) {
                Ok(text) => self.run_line(text.trim_end(), StdoutKind::Plain, std::future::pending()),
                Err(_) => Err(Failure::usage("it is not UTF-8: save the text as UTF-8")),
            };
            match done {
                Ok(ShellAction::Continue) => {}
                Ok(ShellAction::Exit) => break,
                // stdout is closed, so nobody reads the results.
                Err(failure) if failure.code() == 0 => break,
                Err(failure) => {
                    print_stderr(&format!(
                        "raft-server: line {number}: {}",
                        failure.message().unwrap_or_default()
                    ));
                    first.get_or_insert(failure.code());
                }
            }
        }
        first.map_or(Ok(()), |code| Err(Failure::silent(code)))
    }

    /// Returns keys with this prefix, and whether there are more. Returns `None` if the cluster does not
    /// respond quickly.
    fn keys_for_completion(&self, prefix: &str) -> Option<(Vec<String>, bool)> {
        let limit = Some(MAX_COMPLETIONS);
        let options = ListOptions { prefix: prefix.to_owned(), limit, values: false, after: None };
        // A stale read works even without a leader.
        let client = self.client.with_timeout(PROMPT_REQUEST_TIMEOUT).with_consistency(Consistency::Stale);
        let page =
            self.runtime.block_on(async { timeout(PROMPT_REQUEST_TIMEOUT, client.list(&options)).await });
        let page = page.ok()?.ok()?;
        Some((page.entries.into_iter().map(|(key, _)| key).collect(), page.more))
    }

    /// Describes in a few words who leads.
    fn leader_summary(&self) -> String {
        let client = self.client.with_timeout(PROMPT_REQUEST_TIMEOUT);
        let views = self.runtime.block_on(client.status_of_all());
        let all = views.len();
        let known: Vec<_> = views.into_iter().filter_map(|view| view.status.ok()).collect();
        let newest =
            known.iter().filter(|status| status.leader_id.is_some()).max_by_key(|status| status.term);
        match newest.and_then(|status| Some((status.leader_id.as_ref()?, status.term))) {
            _ if known.is_empty() => "no endpoint responds; status shows why".to_owned(),
            None => "no leader is known; why explains it".to_owned(),
            Some((leader, term)) => {
                format!("{leader} leads in term {term}; {} of {all} endpoints respond", known.len())
            }
        }
    }
}

fn unreadable(error: &io::Error) -> Failure {
    Failure::usage(format!("cannot read stdin: {error}"))
}

fn interrupted(writes: bool) -> &'static str {
    if writes { "interrupted: the write may or may not have happened" } else { "interrupted" }
}
