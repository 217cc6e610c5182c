//! Finds import cycles between the modules of a crate. Without cycles, a module can be read and tested
//! without the modules above it.
//!
//! A module here is one directly below the root of its crate, including everything in it. The folders in such
//! a module must not import each other in a cycle either.

use std::collections::{BTreeMap, BTreeSet};

use syn::visit::{self, Visit};

use crate::unused_files::{CompiledFiles, CompiledFor};
use crate::{Finding, SourceTree, tokens};

/// For each module, the modules that it imports, and the place of the first import.
type Imports = BTreeMap<String, BTreeMap<String, (String, usize)>>;

/// Finds cycles in all crates that ship.
#[must_use]
pub fn check(tree: &SourceTree, reached: &CompiledFiles) -> Vec<Finding> {
    let mut findings = Vec::new();
    for package in tree.packages() {
        let below = format!("{package}src/");
        let mut imports = Imports::new();
        for (path, text) in tree.rust_files() {
            let Some(inside) = path.strip_prefix(&below) else { continue };
            if reached.get(path) == Some(&CompiledFor::Shipped) {
                note(path, inside, text, &mut imports);
            }
        }
        findings.extend(cycles(&imports));
    }
    findings
}

/// Records what a file imports from other modules of its crate.
fn note(path: &str, inside: &str, text: &str, imports: &mut Imports) {
    let is_in_folder = inside.split('/').count() > 2;
    let inside = inside.trim_end_matches(".rs").trim_end_matches("/mod");
    let place: Vec<&str> = inside.split('/').collect();
    let Some(file) = tokens::parse(text) else { return };
    if ["lib", "main", "bin"].contains(&place[0]) {
        return;
    }
    let mut paths = PathCollector { depth: place.len(), found: Vec::new() };
    paths.visit_file(&file);
    let only_tests = tokens::test_lines(&file);
    for (names, line) in paths.found {
        let (module, name) = match &names[..] {
            [first, ..] if first != place[0] => (place[0].to_owned(), first.clone()),
            [first, second] if is_in_folder && second != place[1] => {
                (place[..2].join("::"), format!("{first}::{second}"))
            }
            _ => continue,
        };
        if !only_tests.iter().any(|lines| lines.contains(&line)) {
            imports.entry(module).or_default().entry(name).or_insert((path.to_owned(), line));
        }
    }
}

/// Collects the first two names after the crate's root from all paths in a file.
struct PathCollector {
    /// How many `super` lead to the root.
    depth: usize,
    found: Vec<(Vec<String>, usize)>,
}

impl PathCollector {
    fn take(&mut self, segments: &[&syn::Ident]) {
        let supers = segments.iter().take_while(|segment| **segment == "super").count();
        let root = if segments.first().is_some_and(|first| *first == "crate") { 1 } else { supers };
        let is_rooted = root > 0 && (supers == 0 || supers == self.depth);
        if let Some(name) = segments.get(root).filter(|_| is_rooted) {
            let names = segments[root..].iter().take(2).map(ToString::to_string).collect();
            self.found.push((names, name.span().start().line));
        }
    }

    fn take_use<'a>(&mut self, tree: &'a syn::UseTree, before: &mut Vec<&'a syn::Ident>) {
        match tree {
            syn::UseTree::Path(path) => {
                before.push(&path.ident);
                self.take_use(&path.tree, before);
                before.pop();
            }
            syn::UseTree::Group(group) => group.items.iter().for_each(|item| self.take_use(item, before)),
            syn::UseTree::Name(syn::UseName { ident })
            | syn::UseTree::Rename(syn::UseRename { ident, .. }) => {
                before.push(ident);
                self.take(before);
                before.pop();
            }
            syn::UseTree::Glob(_) => self.take(before),
        }
    }
}

impl<'ast> Visit<'ast> for PathCollector {
    fn visit_item_use(&mut self, item: &'ast syn::ItemUse) {
        self.take_use(&item.tree, &mut Vec::new());
    }

    fn visit_path(&mut self, path: &'ast syn::Path) {
        let segments: Vec<&syn::Ident> = path.segments.iter().map(|segment| &segment.ident).collect();
        self.take(&segments);
        visit::visit_path(self, path);
    }
}

/// Returns a finding for each cycle. Modules of an earlier cycle are not reported again.
fn cycles(imports: &Imports) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut reported = BTreeSet::new();
    for start in imports.keys() {
        let Some(circle) = shortest_cycle(imports, start).filter(|_| !reported.contains(start)) else {
            continue;
        };
        let (path, line) = &imports[start][&circle[1]];
        let names = circle.join(" → ");
        let message =
            format!("modules import each other in a cycle ({names}): move what both need below them");
        findings.push(Finding::new(path, *line, message));
        reported.extend(circle);
    }
    findings
}

/// Returns the shortest path from a module back to itself.
fn shortest_cycle(imports: &Imports, start: &str) -> Option<Vec<String>> {
    let mut ways = vec![vec![start.to_owned()]];
    let mut seen = BTreeSet::new();
    while !ways.is_empty() {
        let mut longer = Vec::new();
        for way in ways {
            for next in imports.get(way.last()?).into_iter().flat_map(BTreeMap::keys) {
                let mut way = way.clone();
                way.push(next.clone());
                if next == start {
                    return Some(way);
                }
                if seen.insert(next.clone()) {
                    longer.push(way);
                }
            }
        }
        ways = longer;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::unused_files::reached;

    fn found(files: &[(&str, &str)]) -> Vec<String> {
        let mut tree = SourceTree::default();
        tree.add("a/Cargo.toml", "[package]\n");
        tree.add("a/src/lib.rs", "mod b;\nmod c;\nmod d;");
        for (path, text) in files {
            tree.add(path, text);
        }
        check(&tree, &reached(&tree)).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_cycle_is_named() {
        let reported = found(&[
            ("a/src/b.rs", "mod e;"),
            ("a/src/b/e.rs", "\nuse super::super::c::{self, C};"),
            ("a/src/c.rs", "fn f() -> crate::d::D { crate::d::d() }"),
            ("a/src/d.rs", "use crate::{b::B, c};"),
        ]);
        assert_eq!(reported.len(), 1, "{reported:?}");
        assert!(
            reported[0].starts_with("a/src/b/e.rs:2: modules import each other in a cycle (b → c → d → b)")
        );
    }

    #[test]
    fn a_cycle_of_folders_in_a_module_is_named() {
        let reported = found(&[
            ("a/src/b.rs", "mod e;\nmod f;"),
            ("a/src/b/e/mod.rs", "use crate::b::f::F;"),
            ("a/src/b/f/mod.rs", "use crate::b::e::E;"),
        ]);
        assert!(reported[0].contains("(b::e → b::f → b::e)"), "{reported:?}");
    }

    #[test]
    fn imports_that_lead_down_and_those_of_tests_are_fine() {
        let reported = found(&[
            ("a/src/b.rs", "use crate::c::C;\nuse self::d::D;\nmod d { use super::D; }"),
            ("a/src/c.rs", "use crate::d;\n#[cfg(test)]\nmod tests {\n    use crate::b::B;\n}"),
            ("a/src/d.rs", "//! See [`crate::b`].\nuse std::fmt;"),
        ]);
        assert_eq!(reported, [""; 0]);
    }
}
