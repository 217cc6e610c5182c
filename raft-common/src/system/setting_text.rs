//! Reads the text of a setting, as people type it into flags, files and the environment.

use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::time::Duration;

/// Pairs of quotes, as typed and as word processors write them.
const QUOTES: [(char, char); 4] = [('"', '"'), ('\'', '\''), ('“', '”'), ('‘', '’')];

/// Returns the text of a setting without surrounding spaces, invisible characters and one pair of quotes.
///
/// Files from Windows have a carriage return after each value. Copied text can contain spaces and invisible
/// characters. `docker run --env-file` keeps the quotes. No valid setting begins or ends with any of these.
#[must_use]
pub fn trim_setting(text: &str) -> &str {
    let text = text.trim_matches(is_invisible);
    let unquoted = QUOTES.iter().find_map(|(open, close)| {
        let inner = text.strip_prefix(*open)?.strip_suffix(*close)?;
        // Several quoted parts are not one quoted text.
        (!inner.contains([*open, *close])).then_some(inner)
    });
    unquoted.map_or(text, |inner| inner.trim_matches(is_invisible))
}

/// As [`trim_setting`], for a path. One that is not UTF-8 stays as it is.
pub fn trim_path(path: &OsStr) -> &Path {
    path.to_str().map_or(Path::new(path), |text| Path::new(trim_setting(text)))
}

/// Returns an environment variable. Its name may have a byte-order mark or spaces around it, as in the first
/// line of a file from Windows. Ignoring it could start a node without its tokens, or a client without TLS.
#[must_use]
pub fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).or_else(|| {
        std::env::vars_os()
            .find_map(|(given, value)| (trim_setting(given.to_str()?) == name).then_some(value))
    })
}

fn is_invisible(c: char) -> bool {
    c.is_whitespace()
        || c.is_control()
        || matches!(c, '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}' | '\u{feff}')
}

/// Parses a duration with a unit, such as `5s`. A number without a unit is in milliseconds.
///
/// # Errors
/// When the text is neither, or has a fraction of a millisecond.
pub fn duration(text: &str) -> Result<Duration, String> {
    let parsed = text.parse().map(Duration::from_millis).or_else(|_| humantime::parse_duration(text));
    let is_whole = |time: &Duration| {
        u64::try_from(time.as_millis()).is_ok_and(|millis| Duration::from_millis(millis) == *time)
    };
    let error = || format!("{text:?} is not a whole number of milliseconds: write 500, 500ms, 5s or 2m");
    parsed.ok().filter(is_whole).ok_or_else(error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_trimmed_and_unquoted() {
        for text in ["info", "info ", "info\r", "\tinfo\n", "\"info\"", "'info'\r", "“info”", "\" info \""]
        {
            assert_eq!(trim_setting(text), "info", "{text:?}");
        }
        for text in ["\u{feff}info", "\u{a0}info\u{200b}", "\u{202a}info"] {
            assert_eq!(trim_setting(text), "info", "{text:?}");
        }
        for (text, same) in [("", ""), (" \r\n", ""), ("\"", "\""), ("''", ""), ("it's", "it's")] {
            assert_eq!(trim_setting(text), same, "{text:?}");
        }
        assert_eq!(trim_setting("\"a=h:1\",\"b=h:2\""), "\"a=h:1\",\"b=h:2\"");
    }
}
