//! The Rust files and manifests of the repository, in memory.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::process::Command;

/// Why the repository could not be read.
#[derive(Debug)]
pub struct SourceTreeError(String);

impl fmt::Display for SourceTreeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for SourceTreeError {}

/// The text of each file, by its path from the top of the repository.
#[derive(Clone, Debug, Default)]
pub struct SourceTree {
    files: BTreeMap<String, String>,
}

impl SourceTree {
    /// Reads the files that git tracks, and new files that it does not ignore, so that files are checked
    /// before their first commit.
    ///
    /// # Errors
    /// When git fails, or a file cannot be read.
    pub fn of_repository(top: &Path) -> Result<SourceTree, SourceTreeError> {
        let listing = Command::new("git")
            .args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"])
            .args(["--", "*.rs", "Cargo.toml", "*/Cargo.toml"])
            .current_dir(top)
            .output()
            .map_err(|e| SourceTreeError(format!("cannot run git ls-files: {e}")))?;
        if !listing.status.success() {
            let message = String::from_utf8_lossy(&listing.stderr);
            return Err(SourceTreeError(format!("git ls-files failed: {}", message.trim())));
        }
        let mut tree = SourceTree::default();
        for path in String::from_utf8_lossy(&listing.stdout).split('\0').filter(|path| !path.is_empty()) {
            match std::fs::read_to_string(top.join(path)) {
                Ok(text) => tree.add(path, &text),
                Err(e) if e.kind() == std::io::ErrorKind::NotFound => {} // deleted, not yet committed
                Err(e) => return Err(SourceTreeError(format!("cannot read {path}: {e}"))),
            }
        }
        Ok(tree)
    }

    /// Adds a file.
    pub fn add(&mut self, path: &str, text: &str) {
        self.files.insert(path.to_owned(), text.to_owned());
    }

    /// Returns the text of a file.
    #[must_use]
    pub fn get(&self, path: &str) -> Option<&str> {
        self.files.get(path).map(String::as_str)
    }

    /// Returns all Rust files.
    pub fn rust_files(&self) -> impl Iterator<Item = (&str, &str)> {
        self.files.iter().filter(|(path, _)| path.ends_with(".rs")).map(|(p, t)| (p.as_str(), t.as_str()))
    }

    /// Returns the directories of all packages. The one at the top is `""`.
    pub fn packages(&self) -> impl Iterator<Item = &str> {
        self.files
            .iter()
            .filter(|(_, text)| text.lines().any(|line| line.trim() == "[package]"))
            .filter_map(|(path, _)| path.strip_suffix("Cargo.toml"))
    }
}
