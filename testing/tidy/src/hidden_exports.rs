//! Checks that the boundary of raft-client is its public API, apart from a few hidden items.

use crate::{Finding, SourceTree, tokens};

const MAX_HIDDEN: usize = 20;

/// raft-client re-exports types of raft-common, so their hidden items count too.
const DIRECTORIES: [&str; 2] = ["raft-client/src/", "raft-common/src/"];

/// Reports hidden modules, which would export any number of items, and every hidden item if there are too
/// many.
#[must_use]
pub fn check(tree: &SourceTree) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut hidden = Vec::new();
    for (path, text) in tree.rust_files() {
        if !DIRECTORIES.iter().any(|directory| path.starts_with(directory)) {
            continue;
        }
        let tokens = tokens::flat(text);
        hidden.extend(tokens::find(&tokens, "doc ( hidden )").map(|line| (path, line)));
        for line in tokens::find(&tokens, "doc ( hidden ) ] pub mod") {
            findings.push(Finding::new(
                path,
                line,
                "a hidden module: move it to raft-common, or to its user",
            ));
        }
    }
    if hidden.len() > MAX_HIDDEN {
        let message = format!(
            "one of {} hidden items, but the limit is {MAX_HIDDEN}: make one private or public, or move it \
             to raft-common or to its user",
            hidden.len()
        );
        findings.extend(hidden.into_iter().map(|(path, line)| Finding::new(path, line, &message)));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(path: &str, text: &str) -> usize {
        let mut tree = SourceTree::default();
        tree.add(path, text);
        check(&tree).len()
    }

    #[test]
    fn too_many_hidden_items() {
        let items = |count| "#[doc(hidden)]\npub fn f() {}\n".repeat(count);
        assert_eq!(found("raft-client/src/a.rs", &items(MAX_HIDDEN)), 0);
        assert_eq!(found("raft-client/src/a.rs", &items(MAX_HIDDEN + 1)), MAX_HIDDEN + 1);
        assert_eq!(found("raft-node/src/a.rs", &items(MAX_HIDDEN + 1)), 0);
    }

    #[test]
    fn a_hidden_module() {
        assert_eq!(found("raft-client/src/lib.rs", "#[doc(hidden)]\npub mod a;\n"), 1);
    }
}
