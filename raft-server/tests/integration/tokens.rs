//! Tests which token `raft-server` sends, and `client tokens`, with a server that only knows tokens.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::Output;
use std::sync::{Arc, Mutex};

use crate::common::{client, command, run, stderr, stdout};
use tempfile::{TempDir, tempdir};

const TOKEN: &str = "s3cret/+=";

/// A request: its first line, its token, and its body.
type Seen = (String, String, String);

/// A server that responds like a node, but only to the right token.
struct TokenCheckingServer {
    endpoint: String,
    seen: Arc<Mutex<Vec<Seen>>>,
    directory: TempDir,
}

impl TokenCheckingServer {
    fn open() -> TokenCheckingServer {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = listener.local_addr().unwrap().to_string();
        let seen = Arc::default();
        let directory = tempdir().unwrap();
        std::fs::write(directory.path().join("token"), format!("\u{feff}\"{TOKEN}\"\r\n")).unwrap();
        let all = Arc::clone(&seen);
        // The thread ends with the process.
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let all = Arc::clone(&all);
                std::thread::spawn(move || serve(&stream.unwrap(), &all));
            }
        });
        TokenCheckingServer { endpoint, seen, directory }
    }

    fn path(&self) -> &Path {
        self.directory.path()
    }

    fn client(&self, arguments: &[&str]) -> Output {
        client(self.path(), &self.endpoint, arguments).output().unwrap()
    }

    /// The requests since the last call.
    fn seen(&self) -> Vec<Seen> {
        std::mem::take(&mut self.seen.lock().unwrap())
    }
}

fn serve(stream: &TcpStream, all: &Mutex<Vec<Seen>>) -> Option<()> {
    let mut reader = BufReader::new(stream);
    loop {
        let mut lines = (&mut reader).lines().map_while(Result::ok).take_while(|line| !line.is_empty());
        let first = lines.next()?;
        let headers: Vec<String> = lines.collect();
        let header = |name: &str| {
            let found = headers.iter().filter_map(|line| line.split_once(": "));
            found.filter(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value.to_owned()).next()
        };
        let mut body = vec![0; header("content-length").map_or(0, |text| text.parse().unwrap())];
        reader.read_exact(&mut body).ok()?;
        let token = header("authorization").unwrap_or_default();
        let (status, text) = if token == format!("Bearer {TOKEN}") {
            answer(&first)
        } else {
            (401, r#"{"type":"urn:raft:problem:unauthorized","code":"unauthorized","detail":"no"}"#)
        };
        all.lock().unwrap().push((first, token, String::from_utf8(body).unwrap()));
        let length = text.len();
        let head = format!("HTTP/1.1 {status} X\r\nRaft-Revision: 3\r\nContent-Length: {length}\r\n\r\n");
        (&mut &*stream).write_all(format!("{head}{text}").as_bytes()).ok()?;
    }
}

fn answer(first: &str) -> (u16, &'static str) {
    match &first.split_whitespace().collect::<Vec<_>>()[..2] {
        ["POST", _] => {
            (200, r#"{"name":"app","token":"t0ken","role":"write","prefixes":["app/","x y"],"revision":7}"#)
        }
        ["DELETE", path] if path.starts_with("/api/tokens/app?") => (200, r#"{"revoked":true,"revision":8}"#),
        ["DELETE", _] => (200, r#"{"revoked":false,"revision":8}"#),
        ["GET", "/api/tokens"] => (
            200,
            r#"{"required":false,"tokens":[{"name":"app","role":"write","prefixes":["app/"],"revision":7},
                {"name":"root","role":"admin","prefixes":[],"revision":2}]}"#,
        ),
        _ => (200, r#"{"node_id":"a"}"#),
    }
}

#[test]
fn a_command_finds_its_token() {
    let server = TokenCheckingServer::open();
    let by_flag = ["--token-file", "token", "get", "k"];
    assert_eq!(stdout(&server.client(&by_flag)), "{\"node_id\":\"a\"}");
    let in_endpoint = format!("http://{}@{}", "s3cret%2F+=", server.endpoint);
    let output = run(server.path(), &["client", "get", "k", "--endpoints", &in_endpoint]);
    assert!(output.status.success(), "{output:?}");
    for (name, value) in [("RAFT_TOKEN", TOKEN), ("RAFT_TOKEN_FILE", "token")] {
        let arguments = ["client", "get", "k", "--endpoints", &server.endpoint];
        let output = command(server.path(), &arguments).env(name, value).output().unwrap();
        assert!(output.status.success(), "{name}: {output:?}");
    }
    assert!(server.seen().iter().all(|(_, token, _)| token.ends_with(TOKEN)));

    let output = server.client(&["get", "k"]);
    assert_eq!(output.status.code(), Some(2));
    let advice = "requires a token: set RAFT_TOKEN, or name a file in RAFT_TOKEN_FILE\n";
    assert_eq!(stderr(&output), format!("raft-server: {} {advice}", server.endpoint));
    assert_eq!(server.seen().len(), 1, "it was not sent again");
    let backup = run(server.path(), &["backup", "--endpoints", &server.endpoint]);
    assert!(stderr(&backup).contains(advice), "{backup:?}");
    run(server.path(), &["backup", "--endpoints", &server.endpoint, "--token-file", "token"]);
    assert_eq!(server.seen().last().unwrap().1, format!("Bearer {TOKEN}"));
}

#[test]
fn a_token_among_the_arguments_is_refused_and_not_shown() {
    let server = TokenCheckingServer::open();
    for arguments in
        [&["--token", TOKEN, "get", "k"][..], &["get", "k", "--token=s3cret/+="], &["get", "k", "--token"]]
    {
        let output = server.client(arguments);
        assert_eq!(output.status.code(), Some(2));
        assert!(stderr(&output).contains("give --token-file FILE"), "{output:?}");
        assert!(!stderr(&output).contains("s3cret"), "{output:?}");
    }
    for command in ["backup", "dashboard"] {
        let output = run(server.path(), &[command, "--token", TOKEN]);
        assert!(stderr(&output).contains("give --token-file FILE"), "{output:?}");
    }
    let file = server.path().join("token");
    let blank = format!("{TOKEN} {TOKEN}");
    std::fs::write(&file, &blank).unwrap();
    let output = server.client(&["--token-file", "token", "get", "k"]);
    assert!(stderr(&output).starts_with("raft-server: the token in token has a blank"), "{output:?}");
    let arguments = ["client", "get", "k", "--endpoints", &server.endpoint];
    let output = command(server.path(), &arguments).env("RAFT_TOKEN", &blank).output().unwrap();
    assert!(stderr(&output).starts_with("raft-server: the token in RAFT_TOKEN has a blank"), "{output:?}");
    assert_eq!(server.seen(), []);
}

#[test]
fn tokens_are_added_listed_and_revoked() {
    let server = TokenCheckingServer::open();
    let tokens =
        |arguments: &[&str]| server.client(&[&["--token-file", "token", "tokens"], arguments].concat());
    let output = tokens(&["add", "app", "--role", "write", "--prefix", "app/", "--prefix", "x y"]);
    assert_eq!((output.status.code(), stdout(&output).as_str()), (Some(0), "t0ken\n"));
    let text = stderr(&output);
    assert!(
        text.contains("Created app, which has the role write for keys that start with \"app/\" or \"x y\".")
    );
    assert!(!text.contains("t0ken"), "{text}");
    let (first, _, body) = server.seen().pop().unwrap();
    assert!(first.starts_with("POST /api/tokens?"), "{first}");
    assert_eq!(body, r#"{"name":"app","prefixes":["app/","x y"],"role":"write"}"#);
    let output = tokens(&["add", "app", "--role", "admin", "--output", "json"]);
    assert!(stdout(&output).contains(r#""token":"t0ken""#), "{output:?}");
    assert_eq!(server.seen().pop().unwrap().2, r#"{"name":"app","role":"admin"}"#);

    let output = tokens(&["list"]);
    let table =
        "NAME  ROLE   REVISION  PREFIXES\napp   write  7         app/\nroot  admin  2         all keys\n";
    assert_eq!(stdout(&output), table);
    assert!(stderr(&output).contains("accept requests without a token"), "{output:?}");
    assert_eq!(stdout(&tokens(&["revoke", "app"])), "revoked, revision 8\n");
    let output = tokens(&["revoke", "other"]);
    assert_eq!((output.status.code(), stdout(&output).as_str()), (Some(1), ""));
    assert_eq!(stderr(&output), "raft-server: token \"other\" not found\n");
    for wrong in [&["add", "app"][..], &["add", "app", "--role", "root"], &["revoke"]] {
        assert_eq!(tokens(wrong).status.code(), Some(2), "{wrong:?}");
    }
}
