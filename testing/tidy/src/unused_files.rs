//! Finds files that no crate compiles. They look like code, but no test runs them.

use std::collections::BTreeMap;

use crate::{Finding, SourceTree, tokens};

/// What a file is compiled for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CompiledFor {
    /// Only for tests, benchmarks or examples.
    Tests,
    /// For code that ships.
    Shipped,
}

/// Finds Rust files that no crate of their package compiles.
#[must_use]
pub fn check(tree: &SourceTree, reached: &CompiledFiles) -> Vec<Finding> {
    let lost = |path: &&str| !reached.contains_key(*path);
    tree.rust_files()
        .map(|(path, _)| path)
        .filter(lost)
        .map(|path| Finding::new(path, 1, "no crate compiles this file: declare it with `mod`, or delete it"))
        .collect()
}

/// The files that a crate compiles.
pub type CompiledFiles = BTreeMap<String, CompiledFor>;

/// Returns all files that a crate compiles.
#[must_use]
pub fn reached(tree: &SourceTree) -> CompiledFiles {
    let mut walk = ModuleWalker { tree, reached: BTreeMap::new() };
    for package in tree.packages() {
        let manifest = tree.get(&format!("{package}Cargo.toml")).unwrap_or_default();
        for (path, _) in tree.rust_files() {
            let Some(inside) = path.strip_prefix(package) else { continue };
            if let Some(reach) = root(inside).or_else(|| named_root(manifest, inside)) {
                walk.file(path, &parent(path), reach);
            }
        }
    }
    walk.reached
}

/// Returns whether cargo uses this file as a crate's root by default, and what for.
fn root(inside: &str) -> Option<CompiledFor> {
    if matches!(inside, "src/lib.rs" | "src/main.rs" | "build.rs") {
        return Some(CompiledFor::Shipped);
    }
    [
        ("src/bin/", CompiledFor::Shipped),
        ("tests/", CompiledFor::Tests),
        ("benches/", CompiledFor::Tests),
        ("examples/", CompiledFor::Tests),
    ]
    .into_iter()
    .find_map(|(below, reach)| {
        let rest = inside.strip_prefix(below)?;
        let is_root = match rest.split_once('/') {
            None => true,
            Some((_, file)) => file == "main.rs",
        };
        is_root.then_some(reach)
    })
}

/// Returns whether the manifest names this file as a root, and what for.
fn named_root(manifest: &str, inside: &str) -> Option<CompiledFor> {
    let mut section = "";
    for line in manifest.lines().map(str::trim) {
        if line.starts_with('[') {
            section = line;
        } else if line.replace(' ', "") == format!("path=\"{inside}\"") {
            let shipped = ["[lib]", "[[bin]]"].contains(&section);
            return Some(if shipped { CompiledFor::Shipped } else { CompiledFor::Tests });
        }
    }
    None
}

fn parent(path: &str) -> String {
    path.rsplit_once('/').map_or(String::new(), |(directory, _)| format!("{directory}/"))
}

struct ModuleWalker<'a> {
    tree: &'a SourceTree,
    reached: CompiledFiles,
}

impl ModuleWalker<'_> {
    /// Records a file, and follows its modules, whose files are in `below`.
    fn file(&mut self, path: &str, below: &str, reach: CompiledFor) {
        if self.reached.get(path).is_some_and(|known| *known >= reach) {
            return;
        }
        self.reached.insert(path.to_owned(), reach);
        let Some(file) = self.tree.get(path).and_then(tokens::parse) else { return };
        self.items(&file.items, path, below, reach);
    }

    fn items(&mut self, items: &[syn::Item], path: &str, below: &str, reach: CompiledFor) {
        for item in items {
            let syn::Item::Mod(module) = item else { continue };
            let reach = if tokens::only_for_tests(&module.attrs) { CompiledFor::Tests } else { reach };
            let inner = format!("{below}{}/", module.ident);
            match (&module.content, path_attribute(&module.attrs)) {
                (Some((_, items)), _) => self.items(items, path, &inner, reach),
                (None, Some(named)) => {
                    let target = format!("{}{named}", parent(path));
                    self.file(&target, &parent(&target), reach);
                }
                (None, None) => {
                    let flat = format!("{below}{}.rs", module.ident);
                    let target = if self.tree.get(&flat).is_some() { flat } else { format!("{inner}mod.rs") };
                    self.file(&target, &inner, reach);
                }
            }
        }
    }
}

fn path_attribute(attributes: &[syn::Attribute]) -> Option<String> {
    attributes.iter().find_map(|attribute| {
        let syn::Meta::NameValue(pair) = &attribute.meta else { return None };
        let syn::Expr::Lit(syn::ExprLit { lit: syn::Lit::Str(text), .. }) = &pair.value else { return None };
        pair.path.is_ident("path").then(|| text.value())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(tree: &SourceTree) -> Vec<Finding> {
        check(tree, &reached(tree))
    }

    fn tree(files: &[(&str, &str)]) -> SourceTree {
        let mut tree = SourceTree::default();
        tree.add("a/Cargo.toml", "[package]\n[[test]]\nname = \"n\"\npath = \"odd/n.rs\"\n");
        for (path, text) in files {
            tree.add(path, text);
        }
        tree
    }

    #[test]
    fn a_file_without_a_mod_line_is_found() {
        let findings = found(&tree(&[
            ("a/src/lib.rs", "mod used;"),
            ("a/src/used.rs", ""),
            ("a/src/unused.rs", ""),
            ("a/tests/t.rs", ""),
            ("a/tests/common/mod.rs", ""),
            ("stray.rs", ""),
        ]));
        let paths: Vec<&str> = findings.iter().map(|f| f.path.as_str()).collect();
        assert_eq!(paths, ["a/src/unused.rs", "a/tests/common/mod.rs", "stray.rs"]);
    }

    #[test]
    fn every_way_to_declare_a_module_is_followed() {
        let tree = tree(&[
            ("a/src/lib.rs", "mod b;\nmod c;\nmod d { mod e; }\n#[path = \"odd.rs\"]\nmod f;"),
            ("a/src/b.rs", "mod g;"),
            ("a/src/b/g.rs", ""),
            ("a/src/c/mod.rs", "mod h;"),
            ("a/src/c/h.rs", ""),
            ("a/src/d/e.rs", ""),
            ("a/src/odd.rs", ""),
            ("a/src/main.rs", ""),
            ("a/src/bin/x.rs", ""),
            ("a/src/bin/y/main.rs", "mod z;"),
            ("a/src/bin/y/z.rs", ""),
            ("a/tests/t/main.rs", "mod u;"),
            ("a/tests/t/u.rs", ""),
            ("a/odd/n.rs", ""),
            ("a/build.rs", ""),
        ]);
        assert_eq!(found(&tree), []);
    }

    #[test]
    fn test_only_files_are_distinguished() {
        let reached = reached(&tree(&[
            ("a/src/lib.rs", "#[cfg(test)]\nmod b;\nmod c;"),
            ("a/src/b.rs", "mod d;"),
            ("a/src/b/d.rs", ""),
            ("a/src/c.rs", ""),
            ("a/tests/t.rs", ""),
        ]));
        assert_eq!(reached["a/src/b/d.rs"], CompiledFor::Tests);
        assert_eq!(reached["a/tests/t.rs"], CompiledFor::Tests);
        assert_eq!(reached["a/src/c.rs"], CompiledFor::Shipped);
    }
}
