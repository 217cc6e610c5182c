//! The text of a log event, for the bindings, and the escaping of errors in logs and reports.

use std::fmt::{Debug, Write as _};

use raft_core::describe::is_control_character;
use tracing::Event;
use tracing::field::{Field, Visit};

use raft_common::system::threads;

/// Returns the message, followed by ` name=value` for each field, and for the node that logs it.
pub fn log_line(event: &Event<'_>, quotes_strings: bool) -> String {
    let mut line = LogLine { message: String::new(), fields: String::new(), quotes_strings };
    event.record(&mut line);
    let node = threads::node().map(|node| format!(" node={node}")).unwrap_or_default();
    escape_controls(&(line.message + &line.fields + &node))
}

/// Escapes control characters. A traceback keeps its lines, but they are indented, so that none can be
/// mistaken for another log event or problem.
pub(crate) fn escape_controls(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '\n' => escaped.push_str("\n  "),
            _ if is_control_character(character) => escaped.extend(character.escape_default()),
            _ => escaped.push(character),
        }
    }
    escaped
}

struct LogLine {
    message: String,
    fields: String,
    quotes_strings: bool,
}

impl Visit for LogLine {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        // Writing into a String cannot fail.
        let _ = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            name => write!(self.fields, " {name}={value:?}"),
        };
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        let unquoted = format_args!("{value}");
        self.record_debug(field, if self.quotes_strings { &value } else { &unquoted });
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn an_error_can_neither_control_a_terminal_nor_forge_a_line() {
        assert_eq!(super::escape_controls("ö\r\u{1b}[2J\nWARN"), "ö\\r\\u{1b}[2J\n  WARN");
    }
}
