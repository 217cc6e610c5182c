//! Expands paths that no shell has expanded: in `raft.toml`, in the environment, and after `--data-dir=`.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

use clap::builder::{OsStringValueParser, TypedValueParser};
use raft_common::system::setting_text::trim_setting;

/// Parses a path. As in a shell, `~` is the home directory and `$NAME` an environment variable.
///
/// # Errors
/// When a variable or the home directory is unknown, or when the unexpanded text names other data. A node of
/// an earlier release may have stored it there, and must not start without it.
pub(crate) fn parse(text: &str) -> Result<PathBuf, String> {
    let path = expand(trim_setting(text))?;
    // Windows ignores spaces at the end, so both can be the same directory.
    if is_used(Path::new(text)) && fs::canonicalize(text).ok() != fs::canonicalize(&path).ok() {
        let remedy = if is_used(&path) {
            "move it away, and keep the expanded path, which has data too"
        } else {
            "move it to the expanded path, while no node uses it"
        };
        return Err(format!(
            "{text:?} means {path:?}, but a file or directory is literally named {text:?}: {remedy}"
        ));
    }
    Ok(path)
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

    #[cfg(unix)]
    #[test]
    fn data_under_the_unexpanded_name_is_never_ignored() {
        let directory = tempfile::tempdir().unwrap();
        let literal = directory.path().join("data\r");
        let text = literal.to_str().unwrap();
        assert_eq!(parse(text).unwrap(), directory.path().join("data"), "nothing is there");
        fs::create_dir(&literal).unwrap();
        assert_eq!(parse(text).unwrap(), directory.path().join("data"), "it is empty");
        fs::write(literal.join("identity"), "").unwrap();
        assert!(parse(text).unwrap_err().contains("move it to the expanded path"));
        fs::create_dir(directory.path().join("data")).unwrap();
        fs::write(directory.path().join("data/identity"), "").unwrap();
        assert!(parse(text).unwrap_err().contains("move it away"), "both have data");
        fs::remove_dir_all(&literal).unwrap();
        std::os::unix::fs::symlink("data", &literal).unwrap();
        assert_eq!(parse(text).unwrap(), directory.path().join("data"), "both are the same");
    }
}
