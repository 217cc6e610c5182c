//! Expands paths that no shell has expanded: in `raft.toml`, in the environment, and after `--data-dir=`.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Once;

use clap::builder::{OsStringValueParser, TypedValueParser};
use raft_common::system::text::trim_setting;

use crate::failure::print_notice;

/// Parses a path. As in a shell, `~` is the home directory and `$NAME` an environment variable.
///
/// A directory whose name is literally the given text is used if it is not empty, unless the expanded path
/// exists as well. So a node keeps using the data that it has.
///
/// # Errors
/// When a variable or the home directory is unknown.
pub(crate) fn parse(text: &str) -> Result<PathBuf, String> {
    static WARNED: Once = Once::new();
    let read = expand(trim_setting(text));
    let literal = Path::new(text);
    match &read {
        Ok(path) if path == literal || is_used(path) => return read,
        _ if !is_used(literal) => return read,
        _ => {}
    }
    WARNED.call_once(|| {
        let other = read.map_or_else(|reason| reason, |path| format!("it would mean {}", path.display()));
        print_notice(format!(
            "the path {text:?} is used unchanged, because a file or directory has that name; otherwise \
             {other}. Rename the file or directory while no node uses it"
        ));
    });
    // Add `./`, so that other processes read the path in the same way.
    Ok(Path::new(".").join(literal))
}

fn expand(text: &str) -> Result<PathBuf, String> {
    let expanded = shellexpand::full(text).map_err(|error| {
        format!(
            "{text:?} names the variable {}, which is not set; a $ that belongs to the path is written $$",
            error.var_name
        )
    })?;
    if text.starts_with('~') && expanded.starts_with('~') {
        return Err(format!("{text:?}: write the home directory in full, or ./~ for a directory called ~"));
    }
    if expanded.contains(char::is_control) {
        return Err(format!(
            "{expanded:?} has a line break or another control character in it; in TOML, put a path with \
             backslashes in single quotes"
        ));
    }
    Ok(PathBuf::from(expanded.into_owned()))
}

/// Whether the path is a file or a directory that is not empty.
fn is_used(path: &Path) -> bool {
    match fs::read_dir(path) {
        Ok(mut names) => names.next().is_some(),
        Err(_) => path.exists(),
    }
}

/// Returns the text that [`parse`] converts back to this path.
pub(crate) fn escape(path: &Path) -> String {
    let text = path.display().to_string().replace('$', "$$");
    if text.starts_with('~') { format!("./{text}") } else { text }
}

/// Parses a path from the command line. If it is not UTF-8, it is used unchanged.
pub(crate) fn value_parser() -> impl TypedValueParser<Value = PathBuf> {
    OsStringValueParser::new().try_map(|given: OsString| match given.to_str() {
        Some("") | None => Ok(PathBuf::from(given)),
        Some(text) => parse(text),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_expanded_as_in_a_shell() {
        let home = std::env::var("HOME").unwrap();
        for text in ["~/raft", "$HOME/raft", "${HOME}/raft", " ~/raft\r", "\"$HOME/raft\""] {
            assert_eq!(parse(text).unwrap(), Path::new(&home).join("raft"), "{text}");
        }
        for text in ["raft", "/a b/c", "./~/raft", "a~b", "$$x", "a$"] {
            assert_eq!(parse(text).unwrap(), Path::new(&text.replace("$$", "$")), "{text}");
        }
    }

    #[test]
    fn unresolvable_paths_are_refused() {
        for (text, word) in [
            ("$NO_SUCH_VARIABLE/raft", "NO_SUCH_VARIABLE"),
            ("~nobody/raft", "in full"),
            ("a\nb", "line break"),
        ] {
            let refusal = parse(text).unwrap_err();
            assert!(refusal.contains(word), "{refusal}");
        }
    }

    #[test]
    fn a_written_file_round_trips() {
        for path in ["a", "/x/$HOME", "./~/a", "a$$b"] {
            assert_eq!(parse(&escape(Path::new(path))).unwrap(), Path::new(path));
        }
        assert_eq!(parse(&escape(Path::new("~/a"))).unwrap(), Path::new("./~/a"));
    }

    #[test]
    fn existing_data_is_found_under_its_own_name() {
        let directory = tempfile::tempdir().unwrap();
        let literal = directory.path().join("data\r");
        let text = literal.to_str().unwrap();
        assert_eq!(parse(text).unwrap(), directory.path().join("data"), "nothing is there");
        fs::create_dir(&literal).unwrap();
        assert_eq!(parse(text).unwrap(), directory.path().join("data"), "it is empty");
        fs::write(literal.join("identity"), "").unwrap();
        assert_eq!(parse(text).unwrap(), literal);
        fs::create_dir(directory.path().join("data")).unwrap();
        assert_eq!(parse(text).unwrap(), literal);
        fs::write(directory.path().join("data/identity"), "").unwrap();
        assert_eq!(parse(text).unwrap(), directory.path().join("data"), "both are there");
    }
}
