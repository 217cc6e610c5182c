//! Runs the scenarios in `tests/scenarios/`. Each file names the section of the paper that it shows.
//!
//! `UPDATE_SCENARIOS=1 cargo test -p raft-core --test integration scenarios` rewrites the expected output.
//! Read the difference before you commit it. `SCENARIO=name` runs a single file and prints it.

use std::path::{Path, PathBuf};

use crate::scenario::paper_coverage::PAPER;
use crate::scenario::script;

fn files() -> Vec<PathBuf> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scenarios");
    let mut files: Vec<PathBuf> = std::fs::read_dir(directory)
        .expect("the directory of scenarios")
        .map(|entry| entry.expect("a directory entry").path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "txt"))
        .collect();
    files.sort();
    files
}

fn name(path: &Path) -> &str {
    path.file_stem().and_then(|stem| stem.to_str()).unwrap_or_default()
}

/// Runs one file and describes what is wrong, if anything.
fn problem(path: &Path, update: bool) -> Option<String> {
    let text = std::fs::read_to_string(path).expect("a scenario");
    let description = match script::run(&text) {
        Ok(description) => description,
        Err(problem) => return Some(format!("{}:\n{problem}", name(path))),
    };
    if update {
        std::fs::write(path, description).expect("a writable scenario");
        return None;
    }
    (description != text).then(|| format!("{}:\n{}", name(path), script::difference(&text, &description)))
}

#[test]
fn every_scenario_gives_its_expected_output() {
    let update = std::env::var_os("UPDATE_SCENARIOS").is_some();
    let only = std::env::var("SCENARIO").ok();
    let wanted = |path: &&PathBuf| only.as_deref().is_none_or(|only| only == name(path));
    let problems: Vec<String> =
        files().iter().filter(wanted).filter_map(|path| problem(path, update)).collect();
    assert!(
        problems.is_empty(),
        "{} scenarios gave another output\n\n{}",
        problems.len(),
        problems.join("\n\n")
    );
}

#[test]
fn scenarios_cover_the_paper() {
    for (section, rule, scenarios) in PAPER {
        for scenario in *scenarios {
            let path = files().into_iter().find(|path| name(path) == *scenario);
            let path = path.unwrap_or_else(|| panic!("{section}, {rule}: there is no {scenario}"));
            let text = std::fs::read_to_string(path).expect("a scenario");
            let mut why = text.lines().take_while(|line| line.starts_with('#'));
            assert!(why.any(|line| line.contains(section)), "{scenario} is not about {section}");
        }
    }
}
