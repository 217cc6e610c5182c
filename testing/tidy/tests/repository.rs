//! Checks this repository.

use std::fmt;
use std::io::Write;
use std::path::Path;

use tidy::unused_files::{self, CompiledFor};
use tidy::{Finding, PURE_CRATE, SourceTree, check, function_length, purity};

/// The findings. Their debug output is readable, because the test runner prints it when the test fails.
struct Findings(Vec<Finding>);

impl fmt::Debug for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} findings", self.0.len())?;
        self.0.iter().try_for_each(|finding| write!(f, "\n{finding}"))
    }
}

fn repository() -> SourceTree {
    let top =
        Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("the crate is in the repository");
    SourceTree::of_repository(top).expect("git knows the repository")
}

#[test]
fn the_repository_is_tidy() -> Result<(), Findings> {
    let tree = repository();
    print_sizes(&tree);
    let findings = check(&tree);
    if findings.is_empty() { Ok(()) } else { Err(Findings(findings)) }
}

#[test]
fn a_clock_in_any_file_of_the_core_is_found() {
    let tree = repository();
    let below = format!("{PURE_CRATE}/src/");
    let shipped =
        unused_files::reached(&tree).into_iter().filter(|(_, reach)| *reach == CompiledFor::Shipped);
    let core: Vec<String> = shipped.map(|(path, _)| path).filter(|path| path.starts_with(&below)).collect();
    assert!(core.len() > 30, "{core:?}");
    let mut bad = tree.clone();
    for path in &core {
        bad.add(path, &format!("{}\nfn late() -> u64 {{ Instant::now() }}\n", tree.get(path).unwrap()));
    }
    let found: Vec<String> =
        purity::check(&bad, &unused_files::reached(&bad)).into_iter().map(|finding| finding.path).collect();
    assert_eq!(found, core, "one finding a file");
}

/// Writes to stdout directly, because the test runner would hide the output of a successful test.
fn print_sizes(tree: &SourceTree) {
    let below = format!("{PURE_CRATE}/src/");
    let longest = function_length::longest(tree, &below).expect("raft-core has functions");
    let (largest, lines) = tree
        .rust_files()
        .filter(|(path, _)| path.starts_with(&below))
        .map(|(path, text)| (path, text.lines().count()))
        .max_by_key(|(_, lines)| *lines)
        .expect("raft-core has files");
    let function_length::Function { name, path, line, lines: length } = longest;
    let message = format!(
        "{PURE_CRATE}: longest function: {name}, {length} lines ({path}:{line}); largest file: {largest}, {lines} lines"
    );
    let mut out = std::io::stdout();
    writeln!(out, "{message}").expect("stdout is there");
}
