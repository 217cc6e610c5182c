//! Runs the built command in a temporary directory, without the `RAFT_` variables of the environment.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use tokio::net::TcpSocket;

/// The limit for anything that a test expects to happen. A passing test never waits that long.
pub(crate) const TIMEOUT: Duration = Duration::from_mins(1);

/// Returns the command, which runs in `directory`.
pub(crate) fn command(directory: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_raft-server"));
    command.args(arguments).current_dir(directory).stdin(Stdio::null());
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("RAFT_") {
            command.env_remove(name);
        }
    }
    command
}

/// Returns `raft-server client`, with [`TIMEOUT`] unless the arguments have a timeout.
pub(crate) fn client(directory: &Path, endpoints: &str, arguments: &[&str]) -> Command {
    let mut command = command(directory, &["client", "--endpoints", endpoints]);
    if !arguments.contains(&"--timeout") {
        command.arg(format!("--timeout={}s", TIMEOUT.as_secs()));
    }
    command.args(arguments);
    command
}

/// Runs the command with these environment variables, and waits until it ends.
pub(crate) fn run_with(directory: &Path, arguments: &[&str], variables: &[(&str, &str)]) -> Output {
    command(directory, arguments).envs(variables.iter().copied()).output().unwrap()
}

/// Runs the command, and waits until it ends.
pub(crate) fn run(directory: &Path, arguments: &[&str]) -> Output {
    run_with(directory, arguments, &[])
}

/// Returns the output on stdout.
pub(crate) fn stdout(output: &Output) -> String {
    String::from_utf8(output.stdout.clone()).unwrap()
}

/// Returns the output on stderr.
pub(crate) fn stderr(output: &Output) -> String {
    String::from_utf8(output.stderr.clone()).unwrap()
}

/// Checks that the command ended with exit code 2 and a message of one line. Returns the message.
#[track_caller]
pub(crate) fn refusal(output: &Output) -> String {
    let text = stderr(output);
    assert_eq!(output.status.code(), Some(2), "{text}");
    assert_eq!(stdout(output), "");
    assert!(text.starts_with("raft-server: ") && text.lines().count() == 1, "not one line: {text:?}");
    text
}

/// Returns the first of `count` consecutive free ports. They are outside the range that the system assigns by
/// itself, and outside the default cluster's.
pub(crate) fn free_ports(count: u16) -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let start = (std::process::id() % 1000) as u16 * 10;
    for _ in 0..1000 {
        let base = 20_000 + (start + NEXT.fetch_add(10, Ordering::Relaxed)) % 10_000;
        if (base..base + count).all(is_free) {
            return base;
        }
    }
    panic!("no {count} free ports in a row")
}

/// Whether the port is free. The probe does not listen: a process that another test is starting has this
/// one's sockets until it calls `exec`, and a listener would keep the port in use.
pub(crate) fn is_free(port: u16) -> bool {
    let probe = TcpSocket::new_v4().unwrap();
    probe.set_reuseaddr(true).unwrap();
    probe.bind(([127, 0, 0, 1], port).into()).is_ok()
}

/// Returns the whole response to a GET request, including the headers.
#[track_caller]
pub(crate) fn get(port: u16, target: &str) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let request = format!("GET {target} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).unwrap();
    let mut result = String::new();
    stream.read_to_string(&mut result).unwrap();
    result
}

/// Waits until the node on this port serves requests.
#[track_caller]
pub(crate) fn wait_until_ready(port: u16) {
    let listens = || TcpStream::connect(("127.0.0.1", port)).is_ok();
    wait_until("the node is ready", || listens() && get(port, "/readyz").contains(" 200 "));
}

/// Waits until the condition is true.
#[track_caller]
pub(crate) fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < TIMEOUT, "waited in vain until {what}");
        thread::sleep(Duration::from_millis(10));
    }
}

/// A running command. Dropping it kills the process.
pub(crate) struct RunningCommand {
    process: Child,
    lines: Receiver<String>,
    /// All lines so far.
    pub(crate) seen: Vec<String>,
}

impl RunningCommand {
    /// Starts the command. Its stdin stays open until [`RunningCommand::close_stdin`].
    pub(crate) fn start(mut command: Command) -> RunningCommand {
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut process = command.spawn().unwrap();
        let (send, lines) = channel();
        let streams: [Box<dyn Read + Send>; 2] =
            [Box::new(process.stdout.take().unwrap()), Box::new(process.stderr.take().unwrap())];
        for stream in streams {
            let send = send.clone();
            thread::spawn(move || {
                for line in BufReader::new(stream).lines().map_while(Result::ok) {
                    let _ = send.send(line);
                }
            });
        }
        RunningCommand { process, lines, seen: Vec::new() }
    }

    /// Waits for a line on stdout or stderr that contains `text`.
    #[track_caller]
    pub(crate) fn line(&mut self, text: &str) -> String {
        loop {
            match self.lines.recv_timeout(TIMEOUT) {
                Ok(line) => {
                    self.seen.push(line.clone());
                    if line.contains(text) {
                        return line;
                    }
                }
                Err(error) => panic!("no line with {text:?} ({error}) in:\n{}", self.seen.join("\n")),
            }
        }
    }

    /// Waits until so many lines since the start contain `text`. The lines of stdout and stderr can come in
    /// another order than they were written in.
    #[track_caller]
    pub(crate) fn lines(&mut self, text: &str, count: usize) {
        while self.seen.iter().filter(|line| line.contains(text)).count() < count {
            self.line("");
        }
    }

    /// Sends a signal to the process.
    pub(crate) fn signal(&self, signal: Signal) {
        signal_to(self.process.id(), signal);
    }

    /// Closes the stdin of the process.
    pub(crate) fn close_stdin(&mut self) {
        self.process.stdin = None;
    }

    /// Waits until the process ends.
    #[track_caller]
    pub(crate) fn end(&mut self) -> ExitStatus {
        let mut status = None;
        wait_until("the command has ended", || {
            status = self.process.try_wait().unwrap();
            status.is_some()
        });
        self.seen.extend(self.lines.iter());
        status.unwrap()
    }
}

impl Drop for RunningCommand {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Sends a signal to a process.
pub(crate) fn signal_to(pid: u32, signal: Signal) {
    kill_process(Pid::from_raw(pid.cast_signed()).unwrap(), signal).unwrap();
}
