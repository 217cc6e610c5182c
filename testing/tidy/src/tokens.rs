//! Parses files, and converts them to a flat list of tokens, for rules that look for a sequence of them.

use std::cell::RefCell;
use std::collections::HashMap;
use std::ops::Range;
use std::rc::Rc;

use proc_macro2::{Delimiter, TokenStream, TokenTree};
use syn::spanned::Spanned;
use syn::visit::{self, Visit};

/// A token and its line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Token {
    /// `""` for every literal, so that no pattern matches its content.
    pub(crate) text: String,
    /// The source text between the quotes, if the token is a string literal.
    pub(crate) string: Option<String>,
    pub(crate) line: usize,
}

impl Token {
    fn new(text: String, line: usize) -> Token {
        Token { text, string: None, line }
    }
}

/// Parses a file. If that is impossible, returns none: the compiler will report the reason.
pub(crate) fn parse(text: &str) -> Option<Rc<syn::File>> {
    thread_local! {
        // Most rules parse each file, and parsing takes longer than everything else.
        static PARSED: RefCell<HashMap<String, Option<Rc<syn::File>>>> = RefCell::default();
    }
    PARSED.with_borrow_mut(|parsed| match parsed.get(text) {
        Some(file) => file.clone(),
        None => parsed.entry(text.to_owned()).or_insert(syn::parse_file(text).ok().map(Rc::new)).clone(),
    })
}

/// Returns all tokens outside strings and comments. If the file cannot be parsed, returns none: the compiler
/// will report the reason.
pub(crate) fn flat(text: &str) -> Vec<Token> {
    let mut tokens = Vec::new();
    if let Ok(stream) = text.parse() {
        flatten(stream, &mut tokens);
    }
    tokens
}

fn flatten(stream: TokenStream, to: &mut Vec<Token>) {
    for tree in stream {
        let line = tree.span().start().line;
        match tree {
            TokenTree::Group(group) => {
                let (open, close) = match group.delimiter() {
                    Delimiter::Parenthesis => ("(", ")"),
                    Delimiter::Brace => ("{", "}"),
                    Delimiter::Bracket => ("[", "]"),
                    Delimiter::None => ("", ""),
                };
                to.push(Token::new(open.to_owned(), line));
                flatten(group.stream(), to);
                to.push(Token::new(close.to_owned(), group.span_close().end().line));
            }
            TokenTree::Ident(ident) => to.push(Token::new(ident.to_string(), line)),
            TokenTree::Punct(punct) => to.push(Token::new(punct.as_char().to_string(), line)),
            TokenTree::Literal(literal) => {
                let source = literal.to_string();
                let string = source.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
                to.push(Token { text: "\"\"".to_owned(), string: string.map(str::to_owned), line });
            }
        }
    }
}

/// Returns the line of each place with these tokens in sequence. For example, `"std :: fs"` matches
/// `std::fs`.
pub(crate) fn find<'a>(tokens: &'a [Token], pattern: &str) -> impl Iterator<Item = usize> + 'a {
    let wanted: Vec<String> = pattern.replace("::", ": :").split(' ').map(ToOwned::to_owned).collect();
    tokens
        .windows(wanted.len())
        .filter(move |window| window.iter().map(|t| &t.text).eq(&wanted))
        .map(|window| window[0].line)
}

/// Whether the attributes limit an item to tests.
pub(crate) fn only_for_tests(attributes: &[syn::Attribute]) -> bool {
    attributes.iter().any(|attribute| {
        let syn::Meta::List(list) = &attribute.meta else { return attribute.path().is_ident("test") };
        let message = list.tokens.to_string().replace(' ', "");
        list.path.is_ident("cfg") && (message == "test" || message.starts_with("all(test,"))
    })
}

/// Returns the lines of items that only tests compile.
pub(crate) fn test_lines(file: &syn::File) -> Vec<Range<usize>> {
    let mut found = TestItems::default();
    found.visit_file(file);
    found.lines
}

#[derive(Default)]
struct TestItems {
    lines: Vec<Range<usize>>,
}

impl<'ast> Visit<'ast> for TestItems {
    fn visit_item(&mut self, item: &'ast syn::Item) {
        if only_for_tests(attributes(item)) {
            let span = item.span();
            self.lines.push(span.start().line..span.end().line + 1);
        } else {
            visit::visit_item(self, item);
        }
    }

    fn visit_impl_item_fn(&mut self, item: &'ast syn::ImplItemFn) {
        if only_for_tests(&item.attrs) {
            let span = item.span();
            self.lines.push(span.start().line..span.end().line + 1);
        }
    }
}

fn attributes(item: &syn::Item) -> &[syn::Attribute] {
    match item {
        syn::Item::Fn(item) => &item.attrs,
        syn::Item::Mod(item) => &item.attrs,
        syn::Item::Impl(item) => &item.attrs,
        syn::Item::Struct(item) => &item.attrs,
        syn::Item::Enum(item) => &item.attrs,
        syn::Item::Use(item) => &item.attrs,
        syn::Item::Const(item) => &item.attrs,
        syn::Item::Static(item) => &item.attrs,
        syn::Item::Type(item) => &item.attrs,
        syn::Item::Trait(item) => &item.attrs,
        syn::Item::Macro(item) => &item.attrs,
        syn::Item::ExternCrate(item) => &item.attrs,
        _ => &[],
    }
}
