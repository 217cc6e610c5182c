//! Finds the file for the history of the shell.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use raft_platform::permissions::create_private_dir_all;

/// Returns the path according to the XDG base directory specification or Windows' convention. Returns `None`
/// without a home directory.
pub(super) fn path(variable: impl Fn(&str) -> Option<OsString>) -> Option<PathBuf> {
    // The specification says to ignore relative paths.
    let absolute = |name| variable(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let state = absolute("XDG_STATE_HOME")
        .or_else(|| absolute("LOCALAPPDATA"))
        .or_else(|| Some(absolute("HOME")?.join(".local/state")))?;
    Some(state.join("raft-server/history"))
}

/// Creates the file's directory. Only this user can read it, because values may be secrets.
///
/// # Errors
/// The operating system's error.
pub(super) fn prepare(file: &Path) -> io::Result<()> {
    let Some(directory) = file.parent() else { return Ok(()) };
    create_private_dir_all(directory)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn the_history_file_is_in_the_state_directory() {
        let at = |xdg: Option<&str>, home: Option<&str>| {
            let texts = [("XDG_STATE_HOME", xdg), ("HOME", home)];
            path(|name| texts.iter().find(|(known, _)| *known == name)?.1.map(OsString::from))
        };
        assert_eq!(at(Some("/s"), Some("/h")), Some("/s/raft-server/history".into()));
        for none in [None, Some(""), Some("relative")] {
            assert_eq!(at(none, Some("/h")), Some("/h/.local/state/raft-server/history".into()), "{none:?}");
        }
        assert_eq!(at(None, None), None);
    }

    #[test]
    fn the_directory_is_private_to_its_user() {
        let base = tempfile::tempdir().unwrap();
        let file = base.path().join("state/raft-server/history");
        prepare(&file).unwrap();
        let mode = file.parent().unwrap().metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o700);
        prepare(&file).unwrap();
    }
}
