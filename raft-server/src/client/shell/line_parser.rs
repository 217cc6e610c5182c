//! Parses a line of the shell. It has the same commands as `raft-server client`, and the usual quotes.

use std::cell::RefCell;

use clap::error::ErrorKind;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use super::commands;
use crate::arg_parsers::summarize_clap_error;
use crate::client::args::{ClientCommand, RequestOptions};
use crate::client::usage_hint;
use crate::failure::Failure;

const HELP_FOOTER: &str = "\
help COMMAND explains a command. Every command accepts --timeout 5s, --output
text|json and --consistency linearizable|stale; the defaults are the options that
raft-server client was started with.

Quote words as in other shells. A JSON object or array needs no quotes, and
# begins a comment:
  set greeting 'hello, world'
  set config {\"nodes\": 3} --json

Tab completes commands, options and keys. Ctrl-C cancels the line or the running
command; Ctrl-D or exit quits. A line that begins with a space is not kept in the
history.";

thread_local! {
    /// Building it takes longer than executing a command.
    static PARSER: RefCell<clap::Command> = RefCell::new(ShellLine::command());
}

#[derive(Debug, Parser)]
#[command(
    name = "",
    no_binary_name = true,
    subcommand_required = true,
    help_template = "Commands:\n{subcommands}{after-help}\n",
    after_help = HELP_FOOTER,
    disable_version_flag = true,
    max_term_width = 100
)]
pub(super) struct ShellLine {
    #[command(flatten)]
    pub(super) options: RequestOptions,
    #[command(subcommand)]
    pub(super) command: LineCommand,
}

#[derive(Debug, Subcommand)]
pub(super) enum LineCommand {
    #[command(flatten)]
    Client(ClientCommand),
    /// Exit the shell, as Ctrl-D does
    #[command(visible_alias = "quit")]
    Exit,
}

/// The meaning of a line.
#[derive(Debug)]
pub(super) enum ParsedLine {
    /// An empty line or a comment.
    Nothing,
    /// A request for help, with the text.
    Help(String),
    /// A command.
    Line(Box<ShellLine>),
}

/// Parses a line.
///
/// # Errors
/// A message in one line if the line is invalid.
pub(super) fn parse(text: &str) -> Result<ParsedLine, Failure> {
    let text = &commands::split(text)?.join("\n");
    let words = shlex::split(text)
        .ok_or_else(|| Failure::usage("a quote is not closed, or the line ends with a backslash"))?;
    if has_several_commands(text, words.len()) {
        return Err(Failure::usage(
            "this line holds several commands, separated by carriage returns: save the text with the line \
             ends of Unix or Windows",
        ));
    }
    if words.is_empty() {
        return Ok(ParsedLine::Nothing);
    }
    let matches = PARSER.with_borrow_mut(|parser| parser.try_get_matches_from_mut(&words));
    match matches.and_then(|mut matches| ShellLine::from_arg_matches_mut(&mut matches)) {
        Ok(line) => check(line, &words).map(ParsedLine::Line),
        Err(error) if matches!(error.kind(), ErrorKind::DisplayHelp) => {
            Ok(ParsedLine::Help(error.to_string()))
        }
        Err(error) => {
            let known = command().find_subcommand(&words[0]).is_some();
            let more = if known { format!("help {}", words[0]) } else { "help".to_owned() };
            let cause = usage_hint(&error).unwrap_or_else(|| summarize_clap_error(&error.to_string(), true));
            Err(Failure::usage(format!("{cause} (see: {more})")))
        }
    }
}

/// Whether a line contains a carriage return that ends a command. Within quotes it would be text.
fn has_several_commands(text: &str, words: usize) -> bool {
    text.contains('\r')
        && shlex::split(&text.replace('\r', "\n")).is_none_or(|separate| separate.len() != words)
}

/// Rejects values that mean something else in the shell, and explains invalid JSON whose quotes are missing.
fn check(mut line: ShellLine, words: &[String]) -> Result<Box<ShellLine>, Failure> {
    if let LineCommand::Client(command) = &mut line.command {
        command.mark_literal_value(words);
    }
    if let LineCommand::Client(command) = &mut line.command
        && let Some((value, input)) = command.value_argument()
    {
        let value = &value.to_string_lossy();
        if value == "-" && !input.is_literal {
            return Err(Failure::usage(
                "- stands for stdin, from which the shell reads its commands; give the value itself, or run \
                 the command on its own, as in raft-server client set KEY -",
            ));
        }
        if input.json
            && let Err(error) = raft_node::value::from_json(value)
        {
            return Err(Failure::usage(format!(
                "the value {error} (it arrived as {value}; quote it, as in '\"text\"')"
            )));
        }
    }
    Ok(Box::new(line))
}

/// Returns the definition of all commands.
pub(super) fn command() -> clap::Command {
    let mut command = ShellLine::command();
    command.build();
    command
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn client(text: &str) -> ClientCommand {
        match parse(text) {
            Ok(ParsedLine::Line(line)) => match line.command {
                LineCommand::Client(command) => command,
                LineCommand::Exit => panic!("{text}: leaves"),
            },
            other => panic!("{text}: {other:?}"),
        }
    }

    fn set(text: &str) -> (String, String, bool) {
        match client(text) {
            ClientCommand::Set { key, value, change } => {
                (key, value.into_string().unwrap(), change.input.json)
            }
            other => panic!("{text}: {other:?}"),
        }
    }

    fn refusal(text: &str) -> String {
        let failure = parse(text).unwrap_err();
        assert_eq!(failure.code(), crate::failure::EXIT_USAGE);
        failure.message().unwrap().to_owned()
    }

    #[test]
    fn the_clap_definition_is_valid() {
        ShellLine::command().debug_assert();
    }

    #[test]
    fn words_are_quoted_as_in_a_shell() {
        for (text, value) in [
            ("set k v", "v"),
            ("  set  k\t'a b'  # comment", "a b"),
            (r#"set k "it's""#, "it's"),
            (r"set k a\ b", "a b"),
            ("set k ''", ""),
            ("set k 'two\nlines'", "two\nlines"),
            ("set k -5", "-5"),
            ("set k a#b", "a#b"),
            ("set k 'a\rb'", "a\rb"),
        ] {
            assert_eq!(set(text), ("k".into(), value.into(), false), "{text}");
        }
        assert_eq!(set(r#"set k '{"a": 1}' --json"#), ("k".into(), r#"{"a": 1}"#.into(), true));
        assert_eq!(set("set -- -k --json"), ("-k".into(), "--json".into(), false));
    }

    #[test]
    fn options_hold_for_the_line() {
        let Ok(ParsedLine::Line(line)) = parse("get k --timeout 7 --consistency stale") else { panic!() };
        assert_eq!(line.options.timeout().as_millis(), 7);
        let base = match parse("get k --timeout 9 --output json") {
            Ok(ParsedLine::Line(line)) => line.options,
            other => panic!("{other:?}"),
        };
        let both = line.options.or(base);
        assert_eq!((both.timeout().as_millis(), both.output()), (7, crate::client::args::OutputFormat::Json));
        assert_matches!(parse("--timeout 7 get k"), Ok(ParsedLine::Line(_)));
    }

    #[test]
    fn a_line_does_not_depend_on_earlier_ones() {
        let lines =
            ["help", "set --help", "set k v --timeout 7", "set k", "lease", "help lease grant", "get k"];
        let alone =
            lines.map(|text| std::thread::spawn(move || format!("{:?}", parse(text))).join().unwrap());
        for _ in 0..2 {
            assert_eq!(lines.map(|text| format!("{:?}", parse(text))), alone);
        }
    }

    #[test]
    fn empty_lines_and_exit_are_parsed() {
        for text in ["", "   ", "# set k v"] {
            assert_matches!(parse(text), Ok(ParsedLine::Nothing), "{text}");
        }
        for text in ["exit", "quit"] {
            let Ok(ParsedLine::Line(line)) = parse(text) else { panic!("{text}") };
            assert_matches!(line.command, LineCommand::Exit);
        }
    }

    #[test]
    fn lines_of_old_macs_are_refused() {
        for text in ["# fruit\rset a 1", "set a 1\rget a", "set a b\rexit"] {
            assert!(refusal(text).contains("carriage return"), "{text}");
        }
    }

    #[test]
    fn open_quotes_are_refused() {
        for text in ["set k 'a", "set k \"a", "set k a\\"] {
            assert!(refusal(text).contains("not closed"), "{text}");
        }
    }

    #[test]
    fn help_has_a_text_for_all_and_for_each() {
        let help = |text| match parse(text) {
            Ok(ParsedLine::Help(help)) => help,
            other => panic!("{text}: {other:?}"),
        };
        let all = help("help");
        for word in ["set", "get", "delete", "keys", "status", "why", "demo", "exit", "--timeout", "Ctrl-D"] {
            assert!(all.contains(word), "{word} is missing in\n{all}");
        }
        for text in ["help set", "set --help"] {
            let set = help(text);
            assert!(set.contains("Usage: set [OPTIONS] <KEY> <VALUE>"), "{set}");
        }
    }

    #[test]
    fn refusals_are_one_line_and_say_what_to_do() {
        for (text, words) in [
            ("sett k v", &["sett", "'set'", "(see: help)"][..]),
            ("set k", &["<VALUE>", "(see: help set)"]),
            ("set k two words", &["'words'", "; quote a key or value with spaces (see: help set)"]),
            ("set k -", &["stdin"]),
            ("set k \"abc\" --json", &["is not JSON", "as abc", "quote"]),
            ("get k --output xml", &["xml", "text", "json"]),
        ] {
            let message = refusal(text);
            assert_eq!(message.lines().count(), 1, "{message}");
            for word in words {
                assert!(message.contains(word), "{text}: {word} is missing in {message}");
            }
        }
    }
}
