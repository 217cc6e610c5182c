//! Checks this repository.

use std::fmt;
use std::path::Path;

use tidy::{Finding, SourceTree, check};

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
    let findings = check(&repository());
    if findings.is_empty() { Ok(()) } else { Err(Findings(findings)) }
}
