//! A baseline for the cost of a replicated write on this host: only TCP, `fdatasync` and a quorum. There are
//! no elections, no checksums and no store.
//!
//! `raft-bench-bare node` is one of the nodes: one thread with blocking calls. Otherwise, the program is a
//! load generator with the command line of `raft-bench`. Each message is its length in four bytes, then the
//! bytes of the same put that raft-server gets. The response is one byte.
#![forbid(unsafe_code)]

use std::cell::Cell;
use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::process::ExitCode;

use raft_bench::args::{Args, Operation};
use raft_bench::load::{self, Caller};
use raft_bench::program;
use raft_bench::requests::RequestBuilder;
use rustix::event::{PollFd, PollFlags, poll};
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

const USAGE: &str = "raft-bench-bare node ADDRESS:PORT LOG [FOLLOWER:PORT…]";

/// The size of the log, as of a segment of raft-server's.
const LOG_SIZE: usize = 16 << 20;

/// Longer messages end the connection.
const MAX_MESSAGE_BYTES: usize = 2 << 20;

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    if args.first().is_none_or(|first| first != "node") {
        return program("raft-bench-bare", ask);
    }
    let Err(error) = run(&args[1..]);
    eprintln!("raft-bench-bare: {error}");
    ExitCode::FAILURE
}

/// Serves one connection after the other.
fn run(args: &[String]) -> io::Result<!> {
    let [address, log, followers @ ..] = args else { return Err(io::Error::other(USAGE)) };
    let mut log = Log::create(log)?;
    let listener = TcpListener::bind(address)?;
    println!("listens on {}", listener.local_addr()?);
    loop {
        let (client, _) = listener.accept()?;
        let followers =
            followers.iter().map(|address| Follower::connect(address)).collect::<Result<_, _>>()?;
        let Err(error) = serve(client, &mut log, followers);
        println!("a connection ended: {error}");
    }
}

/// Answers each message once a majority has it on disk. A follower is a node without followers.
///
/// This thread also waits for its own log, so this node is always part of the majority. Another thread for
/// the log would not make the responses earlier.
fn serve(client: TcpStream, log: &mut Log, mut followers: Vec<Follower>) -> io::Result<!> {
    client.set_nodelay(true)?;
    let mut client = BufReader::new(client);
    let others = followers.len().div_ceil(2);
    let mut message = Vec::new();
    let mut number = 0;
    loop {
        number += 1;
        receive(&mut client, &mut message)?;
        for follower in &mut followers {
            follower.stream.write_all(&message)?;
        }
        log.append(&message)?;
        while followers.iter().filter(|follower| follower.synced >= number).count() < others {
            collect(&mut followers)?;
        }
        client.get_mut().write_all(&[1])?;
    }
}

/// Reads a message with its length. A follower that is not needed for the majority may have several to read.
fn receive(stream: &mut BufReader<TcpStream>, message: &mut Vec<u8>) -> io::Result<()> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let end = 4 + u32::from_le_bytes(length) as usize;
    if end > MAX_MESSAGE_BYTES {
        return Err(io::ErrorKind::InvalidData.into());
    }
    message.resize(end, 0);
    message[..4].copy_from_slice(&length);
    stream.read_exact(&mut message[4..])
}

/// Waits for acknowledgements, and counts them.
fn collect(followers: &mut [Follower]) -> io::Result<()> {
    let mut polled: Vec<_> =
        followers.iter().map(|follower| PollFd::new(&follower.stream, PollFlags::IN)).collect();
    poll(&mut polled, None)?;
    let ready: Vec<bool> = polled.iter().map(|one| !one.revents().is_empty()).collect();
    for (follower, _) in followers.iter_mut().zip(ready).filter(|(_, ready)| *ready) {
        match follower.stream.read(&mut [0; 64])? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            read => follower.synced += read,
        }
    }
    Ok(())
}

struct Follower {
    stream: TcpStream,
    /// How many messages it has on disk.
    synced: usize,
}

impl Follower {
    fn connect(address: &str) -> io::Result<Follower> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        Ok(Follower { stream, synced: 0 })
    }
}

/// A file whose blocks are allocated, as those of raft-server's log. Once it is full, it begins again.
struct Log {
    file: File,
    end: usize,
}

impl Log {
    fn create(path: &str) -> io::Result<Log> {
        let mut file = File::create(path)?;
        file.write_all(&vec![0; LOG_SIZE])?;
        file.sync_all()?;
        Ok(Log { file, end: 0 })
    }

    fn append(&mut self, message: &[u8]) -> io::Result<()> {
        if self.end + message.len() > LOG_SIZE {
            self.end = 0;
        }
        self.file.write_all_at(message, self.end as u64)?;
        self.end += message.len();
        self.file.sync_data()
    }
}

async fn ask(args: Args) -> Result<Value, String> {
    if args.operation != Operation::Put || args.calls() != 1 {
        return Err("there is only put, with --connections 1".to_owned());
    }
    let connecting = async {
        let stream = tokio::net::TcpStream::connect(args.endpoints[0]).await?;
        stream.set_nodelay(true).map(|()| stream)
    };
    let stream = connecting.await.map_err(|error| format!("connect: {error}"))?;
    let requests = RequestBuilder::new(args.target, args.operation, args.value_bytes);
    let only = Cell::new(Some(BareCaller { stream, requests, message: Vec::new() }));
    load::run(&args, |_, _| only.take().expect("there is one call")).await
}

/// Sends puts without HTTP.
struct BareCaller {
    stream: tokio::net::TcpStream,
    requests: RequestBuilder,
    message: Vec<u8>,
}

impl Caller for BareCaller {
    async fn call(&mut self, key: u64) -> Result<(), String> {
        let request = self.requests.about(key);
        self.message.clear();
        self.message.extend_from_slice(&(request.len() as u32).to_le_bytes());
        self.message.extend_from_slice(request);
        let asked = async {
            self.stream.write_all(&self.message).await?;
            self.stream.read_u8().await
        };
        asked.await.map(drop).map_err(|error| format!("connection: {error}"))
    }
}
