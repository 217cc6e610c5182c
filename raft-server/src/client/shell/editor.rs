//! The interactive shell, with a prompt, history and completion.

use std::ops::ControlFlow;
use std::path::PathBuf;
use std::rc::Rc;

use clap::Command;
use rustyline::completion::{Completer, Pair};
use rustyline::error::ReadlineError;
use rustyline::highlight::Highlighter;
use rustyline::hint::Hinter;
use rustyline::history::FileHistory;
use rustyline::validate::Validator;
use rustyline::{Behavior, CompletionType, Config, Context, Editor, Helper};

use super::completion::{CompletionKind, completion_request, quoted};
use super::{MAX_COMPLETIONS, Shell, commands, history_file, line_parser};
use crate::client::stdio::StdoutKind;
use crate::failure::{EXIT_INTERRUPTED, Failure, print_notice, print_stderr};

const PROMPT: &str = "raft> ";
/// The number of lines in the history.
const MAX_HISTORY_LINES: usize = 1000;

/// Reads and executes lines until Ctrl-D.
///
/// # Errors
/// When the terminal fails.
pub(super) fn run(shell: Shell) -> Result<(), Failure> {
    let shell = Rc::new(shell);
    let mut editor = editor(&shell).map_err(no_terminal)?;
    let mut history = HistoryFile::open(&mut editor);
    print_stderr(&format!(
        "raft-server {}: {}.\nhelp lists the commands, Ctrl-D exits.",
        env!("CARGO_PKG_VERSION"),
        shell.leader_summary()
    ));
    loop {
        let text = match editor.readline(PROMPT) {
            Ok(text) => text,
            Err(ReadlineError::Interrupted) => continue,
            Err(ReadlineError::Eof) => return Ok(()),
            Err(error) => return Err(no_terminal(error)),
        };
        // Pasted text can hold several commands. Running invalid text reports its error.
        for command in commands::split(&text).unwrap_or_else(|_| vec![text]) {
            history.keep(&mut editor, &command);
            match shell.run_line(&command, StdoutKind::Prompted) {
                Ok(ControlFlow::Continue(())) => {}
                Ok(ControlFlow::Break(())) => return Ok(()),
                Err(failure) => {
                    failure.message().into_iter().for_each(print_stderr);
                    if failure.code() == EXIT_INTERRUPTED {
                        break;
                    }
                }
            }
        }
    }
}

fn no_terminal(error: ReadlineError) -> Failure {
    Failure::usage(format!("cannot read from the terminal: {error}"))
}

type LineEditor = Editor<TabCompleter, FileHistory>;

fn editor(shell: &Rc<Shell>) -> Result<LineEditor, ReadlineError> {
    let config = Config::builder()
        .max_history_size(MAX_HISTORY_LINES)?
        .history_ignore_dups(true)?
        // Lets users keep secrets out of the history.
        .history_ignore_space(true)
        .completion_type(CompletionType::List)
        // There are few completions, so show them without asking.
        .completion_prompt_limit(MAX_COMPLETIONS as usize + 1)
        // stdout may be a file, and is only for results.
        .behavior(Behavior::PreferTerm)
        .build();
    let mut editor = Editor::with_config(config)?;
    editor.set_helper(Some(TabCompleter { shell: Rc::clone(shell), command: line_parser::command() }));
    Ok(editor)
}

/// The file with the history, or `None` if it cannot be used.
struct HistoryFile(Option<PathBuf>);

impl HistoryFile {
    fn open(editor: &mut LineEditor) -> HistoryFile {
        let Some(file) = history_file::path(|name| std::env::var_os(name)) else {
            print_notice("the shell keeps no history: neither XDG_STATE_HOME nor HOME is a full path");
            return HistoryFile(None);
        };
        let prepared = history_file::prepare(&file).map_err(ReadlineError::from);
        let loaded = prepared.and_then(|()| if file.exists() { editor.load_history(&file) } else { Ok(()) });
        let mut history = HistoryFile(Some(file));
        if let Err(error) = loaded {
            history.disable(&error);
        }
        history
    }

    /// Saves a line at once, so that it is kept even if the process is killed.
    fn keep(&mut self, editor: &mut LineEditor, text: &str) {
        // This fails only for histories in a database.
        let added = editor.add_history_entry(text).unwrap_or(false);
        let Some(file) = self.0.as_ref().filter(|_| added) else { return };
        if let Err(error) = editor.append_history(file) {
            self.disable(&error);
        }
    }

    fn disable(&mut self, error: &ReadlineError) {
        if let Some(file) = self.0.take() {
            print_notice(format!("the shell keeps no history: {}: {error}", file.display()));
        }
    }
}

/// Completes words.
struct TabCompleter {
    shell: Rc<Shell>,
    command: Command,
}

impl Completer for TabCompleter {
    type Candidate = Pair;

    fn complete(&self, line: &str, pos: usize, _: &Context<'_>) -> Result<(usize, Vec<Pair>), ReadlineError> {
        let nothing = Ok((pos, Vec::new()));
        let Some(completion_request) =
            line.get(..pos).and_then(|head| completion_request(&self.command, head))
        else {
            return nothing;
        };
        let (words, more) = match completion_request.kind {
            CompletionKind::OneOf(words) => (words, false),
            CompletionKind::Key { dashed } => {
                let Some((mut keys, more)) = self.shell.keys_for_completion(&completion_request.word) else {
                    return nothing;
                };
                keys.retain(|key| dashed || !key.starts_with('-'));
                (keys, more)
            }
        };
        let words = words.into_iter().filter(|word| word.starts_with(&completion_request.word)).collect();
        let mut offered: Vec<Pair> =
            quoted(words).into_iter().map(|word| Pair { display: word.clone(), replacement: word }).collect();
        if let [only] = &mut offered[..]
            && !more
        {
            only.replacement.push(' ');
        }
        if more {
            // These keys may have a longer common prefix than all keys, so prevent the editor from inserting
            // it.
            let typed = line[completion_request.start..pos].to_owned();
            offered.push(Pair { display: "… and more".to_owned(), replacement: typed });
        }
        Ok((completion_request.start, offered))
    }
}

impl Helper for TabCompleter {}
impl Highlighter for TabCompleter {}
impl Validator for TabCompleter {}
impl Hinter for TabCompleter {
    type Hint = String;
}
