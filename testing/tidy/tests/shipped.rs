//! Checks that shipped code contains nothing that is only for tests: no planted bugs, nothing for the model
//! checker, no access for fuzzers. None of the builds below may enable these features.

use std::path::Path;
use std::process::Command;

const SHIPPED_BUILDS: [&[&str]; 4] =
    [&["-p", "raft-server"], &["-p", "raft-ffi"], &["-p", "raft-py"], &["--workspace"]];

/// Returns a line for tokio and each crate of this repository that cargo would build, with its features.
///
/// Cargo may have to download crates for this: no other step of `./test` needs those of the model checker.
fn features(arguments: &[&str]) -> Vec<String> {
    let top = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("below the workspace");
    let cargo = std::env::var("CARGO").unwrap_or_else(|_| "cargo".to_owned());
    let tree = Command::new(cargo)
        .current_dir(top)
        .args(["tree", "--locked", "--edges", "normal,build", "--prefix", "none"])
        .args(["--format", "{p} features: {f}"])
        .args(arguments)
        .output()
        .expect("cargo runs");
    assert!(tree.status.success(), "{}", String::from_utf8_lossy(&tree.stderr));
    let tree = String::from_utf8(tree.stdout).expect("names are text");
    tree.lines()
        .filter(|line| line.starts_with("raft-") || line.starts_with("tokio v"))
        .map(str::to_owned)
        .collect()
}

/// Returns the lines of one crate. The build must contain it.
fn features_of(package: &str, arguments: &[&str]) -> Vec<String> {
    let name = format!("{package} v");
    let lines: Vec<String> = features(arguments).into_iter().filter(|line| line.starts_with(&name)).collect();
    assert!(!lines.is_empty(), "{package} is not built by {arguments:?}");
    lines
}

#[test]
fn nothing_that_ships_can_be_given_a_bug() {
    for build in SHIPPED_BUILDS {
        for line in features(build) {
            let on = line.split_once("features: ").expect("as asked for").1;
            assert!(!on.contains("planted-bugs") && !on.contains("model"), "{build:?} builds {line}");
        }
    }
}

#[test]
fn nothing_that_ships_can_be_fuzzed_from_within() {
    for build in SHIPPED_BUILDS {
        let lines = features(build);
        assert!(lines.iter().any(|line| line.starts_with("raft-node v")), "{build:?} builds {lines:?}");
        assert!(!lines.iter().any(|line| line.contains("fuzzing")), "{build:?} builds {lines:?}");
    }
}

#[test]
fn nothing_that_ships_has_the_clock_and_the_hosts_of_tests() {
    for build in SHIPPED_BUILDS {
        for line in features_of("raft-common", build) {
            assert!(!line.contains("features: testing"), "{build:?} builds {line}");
        }
    }
}

/// With these features, all runtimes share a socket pair, which a forked child may have closed.
#[cfg(unix)]
#[test]
fn no_dependency_gives_tokio_a_process_wide_descriptor() {
    for build in SHIPPED_BUILDS {
        for line in features_of("tokio", build) {
            assert!(!line.contains("signal") && !line.contains("process"), "{build:?} builds {line}");
        }
    }
}

#[test]
fn the_checks_detect_a_violation() {
    for (package, feature) in [("raft-core", "model"), ("raft-model", "planted-bugs")] {
        for line in features_of(package, &["-p", "raft-model", "--features", "planted-bugs"]) {
            assert!(line.contains(feature), "{line}");
        }
    }
    for package in ["raft-node", "raft-server"] {
        for line in features_of(package, &["-p", "raft-fuzz", "--features", "targets"]) {
            assert!(line.contains("fuzzing"), "{line}");
        }
    }
}
