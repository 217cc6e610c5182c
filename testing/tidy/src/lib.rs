//! Tests the style rules of this repository that rustfmt and clippy cannot check.
//!
//! `cargo test -p tidy` reads every Rust file that git knows. It fails with a list of findings, each with the
//! place, the rule and what to do. Each rule has its own file:
//!
//! - [`text`]: files of at most 600 lines, lines of at most 110 characters, no trailing blanks, no unfinished
//!   work, no banner comments;
//! - [`functions`]: functions of at most 70 lines;
//! - [`purity`]: no clock, file, socket, thread or ambient randomness in raft-core;
//! - [`roots`]: `forbid(unsafe_code)` in every crate, `no_std` in raft-core;
//! - [`reach`]: no Rust file that no crate compiles;
//! - [`circles`]: no modules of a crate that import each other in a circle.
//!
//! Each rule has a test that shows that it finds violations.
#![forbid(unsafe_code)]

pub mod circles;
pub mod functions;
pub mod purity;
pub mod reach;
pub mod roots;
pub mod text;
mod tokens;
mod tree;

use std::fmt;

pub use tree::{Tree, TreeError};

/// The crate that must be pure.
pub const PURE_CRATE: &str = "raft-core";

/// A violation of a rule.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Finding {
    /// The path from the top of the repository.
    pub path: String,
    /// The line, counted from 1.
    pub line: usize,
    /// What is wrong, and what to do.
    pub message: String,
}

impl Finding {
    fn new(path: &str, line: usize, message: impl Into<String>) -> Finding {
        Finding { path: path.to_owned(), line, message: message.into() }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {}", self.path, self.line, self.message)
    }
}

/// Returns the findings of all rules, ordered by file and line.
#[must_use]
pub fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in tree.rust_files() {
        findings.extend(text::check(path, text));
        findings.extend(functions::check(path, text));
    }
    findings.extend(roots::check(tree));
    let reached = reach::reached(tree);
    findings.extend(reach::check(tree, &reached));
    findings.extend(circles::check(tree, &reached));
    findings.extend(purity::check(tree, &reached));
    findings.sort();
    findings
}
