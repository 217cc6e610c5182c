//! The text of a log event, for the bindings.

use std::fmt::{Debug, Write as _};

use tracing::Event;
use tracing::field::{Field, Visit};

use crate::system::threads;

/// Returns the message, followed by ` name=value` for each field, and for the node that logs it.
pub fn log_line(event: &Event<'_>, quotes_strings: bool) -> String {
    let mut line = LogLine { message: String::new(), fields: String::new(), quotes_strings };
    event.record(&mut line);
    let node = threads::node().map(|node| format!(" node={node}")).unwrap_or_default();
    line.message + &line.fields + &node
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
