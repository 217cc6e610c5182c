//! Checks that `include/raft.h` is what cbindgen generates from the source. `UPDATE_HEADER=1 cargo test -p
//! raft-ffi --test header` writes it.
//!
//! cbindgen does not expand macros. So it reads a copy of the source, in which the functions of `exported!`
//! and `both!` are written out.

use std::fs;
use std::path::Path;

const PREAMBLE: &str = "\
/*
 * An embeddable Raft: a replicated key-value store, or a replicated state machine of your own. A program can
 * run a node in its own process, or use nodes elsewhere as a client.
 *
 * Written by cbindgen from raft-ffi/src; do not edit.
 *
 * Errors: most functions return a raft_status. If that is not RAFT_OK, raft_last_error_message() returns the
 * reason, and every out-parameter has a safe value: NULL, 0 or false.
 *
 * Memory: free every object that you receive through an out-parameter, with the function for its type:
 * raft_node_free(), raft_client_free(), raft_value_free(), raft_keys_free(), raft_string_free() for a char *,
 * and the _free() of each configuration. Freeing NULL does nothing. Never free a const char * that a function
 * returns: it belongs to the library, or to the value or list that you passed in. The library copies what it
 * needs from your arguments, so you may free or change them once the call has returned.
 *
 * Threads: any thread may call any function at any time, with one exception: free a handle only once, when no
 * other call uses it. A call blocks its thread until it is done, at most until its timeout. For event loops,
 * a raft_queue has calls that return at once.
 *
 * fork(): a child has to open its own handles. Calls with the parent's handles return RAFT_FORKED there. The
 * child has no copy of the parent's ports, connections and files. A program that becomes a daemon should
 * start its node after that.
 *
 * Texts are UTF-8. Other interfaces allow keys that contain a NUL byte. From C, such keys can be listed, but
 * not read or written.
 *
 * The library installs no signal handlers, does not change how signals are handled, and never ends the
 * process, except when memory runs out. Its threads block all signals, so yours receive them. You may leave
 * SIGPIPE at its default.
 *
 * Debian's libraft-dev is another project. Its files have the same names (raft.h, libraft.so, raft.pc), but
 * its symbols differ. Install one of the two under its own prefix.
 */";

/// cbindgen finds only constants with a literal value.
const VERSION: &str = concat!(
    "
/**
 * The version of this header: for 1.2.3, RAFT_VERSION_NUMBER is 1002003. A program that supports several
 * versions of the library can test it with #if. raft_version_number() returns the version of the library
 * with which the program runs.
 */
",
    "#define RAFT_VERSION_MAJOR ",
    env!("CARGO_PKG_VERSION_MAJOR"),
    "\n",
    "#define RAFT_VERSION_MINOR ",
    env!("CARGO_PKG_VERSION_MINOR"),
    "\n",
    "#define RAFT_VERSION_PATCH ",
    env!("CARGO_PKG_VERSION_PATCH"),
    "\n",
    "#define RAFT_VERSION_NUMBER \\\n",
    "    (RAFT_VERSION_MAJOR * 1000000 + RAFT_VERSION_MINOR * 1000 + RAFT_VERSION_PATCH)",
);

/// The types of arguments in Rust, and the pointers that they wrap.
const POINTERS: [(&str, &str); 5] = [
    ("Out<", "*mut "),
    ("Object<", "*mut "),
    (">", ""),
    (": Text", ": *const c_char"),
    (": Options", ": *const raft_write_options"),
];

/// Returns the comment and the signature of each function in the body of a macro.
fn functions(body: &str) -> impl Iterator<Item = (String, &str)> {
    body.split("\n    }\n").map(|function| {
        let (comment, rest) = function.split_once("\n    fn ").expect("a comment, then a function");
        let lines: Vec<&str> = comment.lines().filter_map(|line| line.strip_prefix("    ///")).collect();
        (lines.join("\n"), rest.split_once("-> Outcome").expect("it returns Outcome").0)
    })
}

/// Writes out a function for cbindgen.
fn declaration(comment: &str, signature: &str) -> String {
    let comment = comment.replace('\n', "\n///");
    let signature = POINTERS.iter().fold(signature.to_owned(), |text, (rust, c)| text.replace(rust, c));
    format!(
        "///{comment}\n#[unsafe(no_mangle)]\npub unsafe extern \"C\" fn {signature} -> raft_status {{}}\n"
    )
}

/// Writes out a function of `both!`. `handle` is `Node` or `Client`.
fn declaration_for(handle: &str, comment: &str, signature: &str) -> String {
    let paragraphs = comment.split("\n\n").filter_map(|paragraph| match paragraph.split_once(':') {
        Some((only @ (" Node" | " Client"), text)) => (only.trim() == handle).then_some(text),
        _ => Some(paragraph),
    });
    let name = handle.to_lowercase();
    let comment = ["raft_node_", "`node`", "node's default", "node's\n default"]
        .iter()
        .fold(paragraphs.collect::<Vec<_>>().join("\n\n"), |text, words| {
            text.replace(words, &words.replace("node", &name))
        });
    let signature = signature.replace("handle: &dyn Handle", &format!("{name}: *mut raft_{name}"));
    declaration(&comment, &format!("raft_{name}_{signature}"))
}

/// Replaces each use of a macro by what `write` returns for its functions.
fn written_out(source: &str, name: &str, write: impl Fn(&str, &str) -> String) -> String {
    let start = format!("\n{name}!(\n");
    let mut parts = source.split(&start);
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (body, rest) = part.split_once("\n);\n").expect("the end of the macro");
        text.extend(functions(body).map(|(comment, signature)| write(&comment, signature)));
        text.push_str(rest);
    }
    text
}

/// Copies the source files, without the macros.
fn copy_source(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a folder for the copy");
    for file in fs::read_dir(from).expect("the source").flatten() {
        if file.path().is_dir() {
            copy_source(&file.path(), &to.join(file.file_name()));
            continue;
        }
        let source = written_out(&fs::read_to_string(file.path()).expect("a file"), "exported", declaration);
        let source = written_out(&source, "both", |comment, signature| {
            ["Node", "Client"].map(|handle| declaration_for(handle, comment, signature)).concat()
        });
        fs::write(to.join(file.file_name()), source).expect("a copy");
    }
}

fn generated() -> String {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let copy = Path::new(env!("CARGO_TARGET_TMPDIR")).join("header");
    copy_source(&package.join("src"), &copy);
    let mut config = cbindgen::Config::from_file(package.join("cbindgen.toml")).expect("a configuration");
    config.header = Some(PREAMBLE.to_owned());
    config.after_includes = Some(VERSION.to_owned());
    let bindings = cbindgen::Builder::new()
        .with_src(copy.join("lib.rs"))
        .with_config(config)
        .generate()
        .expect("the source parses");
    let mut text = Vec::new();
    bindings.write(&mut text);
    // Turns the heading for Rustdoc into a paragraph for C.
    String::from_utf8(text).expect("UTF-8").replace(" * # Safety\n * ", " * Pointers: ")
}

#[test]
fn the_header_is_current() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../include/raft.h");
    let wanted = generated();
    if std::env::var_os("UPDATE_HEADER").is_some() {
        fs::write(&path, wanted).unwrap();
        return;
    }
    let there = fs::read_to_string(&path).unwrap_or_default();
    let line = wanted.lines().zip(there.lines()).position(|(wanted, there)| wanted != there);
    assert!(
        there == wanted,
        "include/raft.h is not what the source says (first difference: line {}): run ./fix",
        line.map_or(1 + there.lines().count().min(wanted.lines().count()), |line| line + 1)
    );
}
