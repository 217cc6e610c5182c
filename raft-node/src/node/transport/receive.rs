//! The receiving side of a connection: passes the peer's messages to the node, and responds to its pings.

use std::time::Duration;

use bytes::BytesMut;
use raft_core::replica::Observation;
use raft_core::types::{Incarnation, NodeId};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::frame;
use crate::node::inbox::Input;

/// The minimum buffer space for a read, in bytes.
const MIN_READ_SPACE: usize = 64 << 10;

/// Passes messages to the node until the connection ends. Returns why it ended.
pub(crate) async fn receive(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    from: &NodeId,
    incarnation: Incarnation,
    heartbeat_interval: Duration,
    inbox: &mpsc::Sender<Input>,
) -> String {
    let mut received = BytesMut::with_capacity(2 * MIN_READ_SPACE);
    let mut last_input = Instant::now();
    loop {
        let mut messages = Vec::new();
        loop {
            if frame::take_ping(&mut received) {
                // Ignore errors: a peer that has closed the connection may have sent more messages before.
                let _ = stream.write_all(&[frame::PONG]).await;
                let _ = stream.flush().await;
                continue;
            }
            match frame::decode(&mut received) {
                Ok(Some(message)) => messages.push(message),
                Ok(None) => break,
                Err(error) => return error.to_string(),
            }
        }
        let input = if !messages.is_empty() {
            Some(Input::Received { from: from.clone(), incarnation, messages })
        } else if !received.is_empty() && last_input.elapsed() >= heartbeat_interval / 2 {
            Some(Input::Observed(Observation::Receiving { peer: from.clone() }))
        } else {
            None
        };
        if let Some(input) = input {
            // If the node is busy, this makes the peer wait, too: its connection fills up.
            if inbox.send(input).await.is_err() {
                return "this node is stopping".to_owned();
            }
            last_input = Instant::now();
        }
        // This uses the same memory again. At the end of the buffer, a short read would split a message.
        received.reserve(MIN_READ_SPACE);
        match stream.read_buf(&mut received).await {
            Ok(0) => return "closed by the peer".to_owned(),
            Ok(_) => {}
            Err(error) => return error.to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use raft_core::message::Message;
    use raft_core::types::Term;
    use tokio::time::sleep;

    use super::*;

    const HEARTBEAT: Duration = Duration::from_millis(50);

    #[tokio::test(start_paused = true)]
    async fn a_slowly_arriving_message_is_reported_and_a_ping_gets_a_response() {
        let (mut peer, stream) = tokio::io::duplex(1024);
        let (sender, mut inbox) = mpsc::channel(100);
        let from = NodeId::new("a").unwrap();
        tokio::spawn(async move { receive(stream, &from, Incarnation(1), HEARTBEAT, &sender).await });
        let mut bytes = Vec::new();
        frame::encode(&Message::TimeoutNow { term: Term(1) }, &mut bytes);
        for byte in &bytes {
            sleep(HEARTBEAT).await;
            peer.write_all(&[*byte]).await.unwrap();
        }
        peer.write_all(&frame::PING).await.unwrap();
        assert_eq!(peer.read_u8().await.unwrap(), frame::PONG);
        for _ in 1..bytes.len() {
            assert_matches!(inbox.recv().await, Some(Input::Observed(Observation::Receiving { .. })));
        }
        assert_matches!(inbox.recv().await, Some(Input::Received { messages, .. }) if messages.len() == 1);
    }
}
