//! The sending side of an open connection: writes messages and pings, and reads the responses to the pings.

use std::io::{self, ErrorKind};
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use raft_fork::sync::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufWriter};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use super::frame;
use super::pings::{PING_INTERVAL, Pings};

/// Frames that are shorter than this are written together.
const WRITE_BUFFER_BYTES: usize = 16 << 10;

/// Why a connection ended.
#[derive(Debug, thiserror::Error)]
pub(super) enum Disconnect {
    #[error("the peer closed the connection")]
    Closed,
    #[error("no response to a ping for {0:?}")]
    Silent(Duration),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("{0}")]
    Other(&'static str),
}

impl Disconnect {
    /// Whether the peer's kernel closed the connection, as it does when the process dies.
    pub(super) fn is_by_peer(&self) -> bool {
        use ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
        match self {
            Disconnect::Closed => true,
            Disconnect::Io(error) => {
                matches!(error.kind(), ConnectionReset | ConnectionAborted | BrokenPipe | UnexpectedEof)
            }
            Disconnect::Silent(_) | Disconnect::Other(_) => false,
        }
    }
}

/// Sends the queue's frames until the connection ends.
pub(super) async fn send_all(
    stream: impl AsyncRead + AsyncWrite,
    queue: &mut mpsc::Receiver<Vec<Bytes>>,
    supports_pings: bool,
    on_round_trip: impl Fn(Duration),
) -> Disconnect {
    let (reader, writer) = tokio::io::split(stream);
    let pings = Mutex::new(Pings::default());
    tokio::select! {
        biased;
        ended = read_pongs(reader, &pings, on_round_trip) => ended,
        written = write_frames(writer, queue, supports_pings.then_some(&pings)) => {
            written.map_or_else(Disconnect::Io, |()| Disconnect::Other("this node sends nothing more"))
        }
        ended = until_silent(&pings), if supports_pings => ended,
    }
}

async fn write_frames(
    writer: impl AsyncWrite + Unpin,
    queue: &mut mpsc::Receiver<Vec<Bytes>>,
    pings: Option<&Mutex<Pings>>,
) -> io::Result<()> {
    let mut writer = BufWriter::with_capacity(WRITE_BUFFER_BYTES, writer);
    let mut next_ping = pin!(sleep(Duration::ZERO));
    loop {
        tokio::select! {
            batch = queue.recv() => {
                let Some(batch) = batch else { return Ok(()) };
                for frame in batch {
                    let is_ping_due = pings.is_some_and(|pings| pings.lock().add_message(frame.len()));
                    writer.write_all(&frame).await?;
                    if is_ping_due {
                        writer.write_all(&frame::PING).await?;
                    }
                }
            }
            () = &mut next_ping => {
                let now = Instant::now();
                next_ping.as_mut().reset(now + PING_INTERVAL);
                if pings.is_some_and(|pings| pings.lock().measure(now)) {
                    writer.write_all(&frame::PING).await?;
                }
            }
        }
        if queue.is_empty() {
            writer.flush().await?;
        }
    }
}

async fn read_pongs(
    mut reader: impl AsyncRead + Unpin,
    pings: &Mutex<Pings>,
    on_round_trip: impl Fn(Duration),
) -> Disconnect {
    let mut buffer = [0; 64];
    loop {
        let count = match reader.read(&mut buffer).await {
            Ok(0) => return Disconnect::Closed,
            Ok(count) => count,
            Err(error) => return error.into(),
        };
        for byte in &buffer[..count] {
            let Some(ping) = pings.lock().answered().filter(|_| *byte == frame::PONG) else {
                return Disconnect::Other("the peer sent unexpected data");
            };
            if let Some(sent) = ping.sent {
                on_round_trip(sent.elapsed());
            }
        }
    }
}

async fn until_silent(pings: &Mutex<Pings>) -> Disconnect {
    loop {
        sleep(PING_INTERVAL).await;
        if let Some(silence) = pings.lock().tick() {
            return Disconnect::Silent(silence);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_silent_peer_is_disconnected_even_during_a_blocked_write_unless_it_supports_no_pings() {
        for (bytes, supports_pings) in [(10, true), (100_000, true), (10, false)] {
            let (_peer, stream) = tokio::io::duplex(1024);
            let (sender, mut queue) = mpsc::channel(1);
            sender.send(vec![Bytes::from(vec![1; bytes])]).await.unwrap();
            let sending = send_all(stream, &mut queue, supports_pings, |_| ());
            let ended = timeout(Duration::from_secs(20), sending).await.ok();
            let is_silent = ended.map(|ended| matches!(ended, Disconnect::Silent(_)));
            assert_eq!(is_silent, supports_pings.then_some(true));
        }
    }
}
