//! Finds uses of former names. They exist only for programs that were written against earlier releases.
//!
//! A former name is declared as `#[doc(hidden)] pub use New as Old`. `#[deprecated]` has no effect there.

use std::collections::BTreeMap;

use crate::{Finding, SourceTree, tokens};

/// The only file that must use former names.
const TEST_OF_FORMER_NAMES: &str = "raft-core/tests/integration/other_names.rs";

/// The present name, by the name of the module and the former name.
type Renames = BTreeMap<(String, String), String>;

/// Finds all paths that contain a former name.
#[must_use]
pub fn check(tree: &SourceTree) -> Vec<Finding> {
    let mut renames = Renames::new();
    for (path, text) in tree.rust_files() {
        let Some(file) = tokens::parse(text) else { continue };
        for item in &file.items {
            if let syn::Item::Use(item) = item
                && item.attrs.iter().any(is_doc_hidden)
            {
                collect(&item.tree, &module_name(path), &mut renames);
            }
        }
    }
    let files = tree.rust_files().filter(|(path, _)| *path != TEST_OF_FORMER_NAMES);
    files.flat_map(|(path, text)| uses(path, text, &renames)).collect()
}

fn is_doc_hidden(attribute: &syn::Attribute) -> bool {
    attribute.path().is_ident("doc") && attribute.parse_args::<syn::Ident>().is_ok_and(|it| it == "hidden")
}

fn module_name(path: &str) -> String {
    let module = path.trim_end_matches(".rs").trim_end_matches("/mod").trim_end_matches("/src/lib");
    module.rsplit('/').next().unwrap_or(module).replace('-', "_")
}

fn collect(tree: &syn::UseTree, module: &str, renames: &mut Renames) {
    match tree {
        syn::UseTree::Path(path) => collect(&path.tree, module, renames),
        syn::UseTree::Group(group) => group.items.iter().for_each(|item| collect(item, module, renames)),
        syn::UseTree::Rename(name) => {
            renames.insert((module.to_owned(), name.rename.to_string()), name.ident.to_string());
        }
        syn::UseTree::Name(_) | syn::UseTree::Glob(_) => {}
    }
}

/// Reads tokens, because the syntax tree lacks the paths in arguments of macros.
fn uses(path: &str, text: &str, renames: &Renames) -> Vec<Finding> {
    let mut findings = Vec::new();
    // For each open brace, the module before it if it is the group of an import.
    let mut groups = Vec::new();
    let tokens = tokens::flat(text);
    for [first, second, previous, token] in tokens.array_windows() {
        let qualifier = (second.text == ":" && previous.text == ":").then_some(first.text.as_str());
        match token.text.as_str() {
            "{" => groups.push(qualifier),
            "}" => drop(groups.pop()),
            name if previous.text != "as" => {
                let module = match qualifier.or(groups.last().copied().flatten()) {
                    None => continue,
                    Some("crate") => module_name(path.split("/src/").next().unwrap_or(path)),
                    Some("super") => {
                        module_name(path.trim_end_matches("/mod.rs").rsplit_once('/').map_or(path, |it| it.0))
                    }
                    Some("core") => "raft_core".to_owned(),
                    Some(module) => module.to_owned(),
                };
                if let Some(present) = renames.get(&(module, name.to_owned())) {
                    findings.push(Finding::new(
                        path,
                        token.line,
                        format!("{name} is a former name: use {present}"),
                    ));
                }
            }
            _ => {}
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(text: &str) -> Vec<String> {
        let mut tree = SourceTree::default();
        tree.add("a/src/lib.rs", "#[doc(hidden)] pub use recording as record; pub use b as visible;");
        tree.add("a/src/kv/mod.rs", "#[doc(hidden)] pub use self::{Quota as Room};");
        tree.add("a/src/kv/user.rs", text);
        check(&tree).into_iter().map(|finding| finding.message).collect()
    }

    #[test]
    fn former_names_are_found_in_imports_and_macros() {
        for text in ["use a::{b::{C}, kv::{Item, Room}};", "use super::Room;", "m!(kv::Room::new());"] {
            assert_eq!(found(text), ["Room is a former name: use Quota"], "{text}");
        }
        assert_eq!(found("use crate::record::Step;"), ["record is a former name: use recording"]);
    }

    #[test]
    fn other_items_may_have_the_same_name() {
        assert_eq!(found("use a::{kv::{Quota}, hotel::Room, visible}; enum E { Room }"), [""; 0]);
    }
}
