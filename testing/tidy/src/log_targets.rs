//! Checks that every released log target is still the target of a log call.
//!
//! Users filter logs by target, and Python derives its logger names from them. A target defaults to the
//! module path, so moving a file would change it unnoticed.

use std::collections::BTreeSet;

use crate::tokens::{self, Token};
use crate::unused_files::{CompiledFiles, CompiledFor};
use crate::{Finding, SourceTree};

/// The released targets, one per line. Lines that begin with `#` are comments.
pub const RELEASED: &str = include_str!("../released_log_targets.txt");
const RELEASED_PATH: &str = "testing/tidy/released_log_targets.txt";
const LOG_MACROS: [&str; 6] = ["trace", "debug", "info", "warn", "error", "event"];

/// Finds the targets in `released` that no log call in shipped code has.
#[must_use]
pub fn check(tree: &SourceTree, compiled: &CompiledFiles, released: &str) -> Vec<Finding> {
    let in_use = targets_in_use(tree, compiled);
    released
        .lines()
        .zip(1..)
        .filter(|(target, _)| !target.starts_with('#') && !in_use.contains(*target))
        .map(|(target, line)| {
            let message = format!(
                "no log call has the released target {target}: add `const LOG_TARGET: &str = \"{target}\";` \
                 to the file that was moved, and pass `target: LOG_TARGET` to its log calls"
            );
            Finding::new(RELEASED_PATH, line, message)
        })
        .collect()
}

fn targets_in_use(tree: &SourceTree, compiled: &CompiledFiles) -> BTreeSet<String> {
    let files: Vec<(&str, Vec<Token>)> = tree
        .rust_files()
        .filter(|(path, _)| compiled.get(*path) == Some(&CompiledFor::Shipped))
        .map(|(path, text)| (path, shipped_tokens(text)))
        .collect();
    let mut targets = BTreeSet::new();
    for (path, tokens) in &files {
        for arguments in log_calls(tokens) {
            match explicit_target(arguments) {
                None => targets.extend(module_path(tree, path)),
                Some(Token { string: Some(target), .. }) => {
                    targets.insert(target.clone());
                }
                Some(Token { text: name, .. }) => match constant(tokens, name) {
                    Some(target) => {
                        targets.insert(target);
                    }
                    // Imports are not resolved, so any constant of this name counts. The compiler warns of
                    // one that nothing uses.
                    None => targets.extend(files.iter().filter_map(|(_, tokens)| constant(tokens, name))),
                },
            }
        }
    }
    targets
}

fn shipped_tokens(text: &str) -> Vec<Token> {
    let test_lines = tokens::parse(text).map(|file| tokens::test_lines(&file)).unwrap_or_default();
    let mut tokens = tokens::flat(text);
    tokens.retain(|token| !test_lines.iter().any(|lines| lines.contains(&token.line)));
    tokens
}

/// Returns, for each log call, the tokens from its first argument to the end of the file.
fn log_calls(tokens: &[Token]) -> impl Iterator<Item = &[Token]> {
    (0..tokens.len()).filter_map(|at| match &tokens[at..] {
        [name, bang, open, arguments @ ..]
            if bang.text == "!" && open.text == "(" && LOG_MACROS.contains(&name.text.as_str()) =>
        {
            Some(arguments)
        }
        _ => None,
    })
}

/// Returns the last token of the `target:` argument: a string, or the name of a constant.
fn explicit_target(arguments: &[Token]) -> Option<&Token> {
    let [key, colon, value @ ..] = arguments else { return None };
    if key.text != "target" || colon.text != ":" {
        return None;
    }
    value.iter().take_while(|token| token.text != ",").last()
}

/// Returns the value of the string constant `name`, if these tokens define it.
fn constant(tokens: &[Token], name: &str) -> Option<String> {
    let start = tokens.windows(2).position(|pair| pair[0].text == "const" && pair[1].text == name)?;
    tokens[start..].iter().take_while(|token| token.text != ";").last()?.string.clone()
}

/// Derives a file's module path from its location below `src/`.
fn module_path(tree: &SourceTree, path: &str) -> Option<String> {
    let (package, file) = path.split_once("/src/")?;
    let manifest = tree.get(&format!("{package}/Cargo.toml"))?;
    let name = name_in(manifest, "[lib]").or_else(|| name_in(manifest, "[package]"))?.replace('-', "_");
    let modules = file.strip_suffix(".rs").filter(|file| !matches!(*file, "lib" | "main"));
    Some(match modules {
        Some(modules) => format!("{name}::{}", modules.trim_end_matches("/mod").replace('/', "::")),
        None => name,
    })
}

fn name_in<'a>(manifest: &'a str, section: &str) -> Option<&'a str> {
    let lines = manifest.lines().skip_while(|line| *line != section).skip(1);
    lines
        .take_while(|line| !line.starts_with('['))
        .find_map(|line| line.strip_prefix("name = \"")?.strip_suffix('"'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::unused_files::reached;

    /// Whether `a_b::old` counts as in use, in a crate with this one module.
    fn is_in_use(module: &str, text: &str) -> bool {
        let mut tree = SourceTree::default();
        tree.add("a/Cargo.toml", "[package]\nname = \"a-b\"\n");
        tree.add("a/src/lib.rs", &format!("mod {module};\nconst SHARED: &str = \"a_b::old\";"));
        tree.add(&format!("a/src/{module}/mod.rs"), text);
        check(&tree, &reached(&tree), "# A comment.\na_b::old\n").is_empty()
    }

    #[test]
    fn a_target_is_kept_by_the_module_path_or_explicitly() {
        assert!(is_in_use("old", r#"fn f() { tracing::warn!(target = 1, "x"); }"#));
        assert!(is_in_use("new", r#"fn f() { tracing::warn!(target: "a_b::old", "x"); }"#));
        assert!(is_in_use("new", r#"fn f() { tracing::warn!(target: crate::SHARED, "x"); }"#));
        let pinned = r#"const LOG_TARGET: &str = "a_b::old"; fn f() { info!(target: LOG_TARGET, "x"); }"#;
        assert!(is_in_use("new", pinned));
    }

    #[test]
    fn a_lost_target_is_found() {
        assert!(!is_in_use("new", r#"fn f() { tracing::warn!("x"); }"#));
        assert!(!is_in_use("new", r#"const LOG_TARGET: &str = "a_b::old"; fn f() { warn!("x"); }"#));
        assert!(!is_in_use("old", r#"fn f() { tracing::warn!(target: "other", "x"); }"#));
        assert!(!is_in_use("old", "fn f() {}\n#[test]\nfn t() { tracing::warn!(\"x\"); }"));
    }
}
