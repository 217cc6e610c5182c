//! Clients that end: those that still want their responses, and those that are gone.

use raft_common::api::protocol::frames::{self, CallHead};

use super::*;

#[tokio::test]
async fn a_half_closed_connection_gets_all_responses() {
    let server = start(10).await;
    for version in ["1.1", "1.0"] {
        let first = format!("GET /wait HTTP/{version}\r\nHost: h\r\nConnection: keep-alive\r\n\r\n");
        let mut stream = server.send(&(first + GET)).await;
        server.echo.waiting.notified().await;
        stream.shutdown().await.unwrap();
        tokio::time::sleep(Duration::from_millis(20)).await;
        server.echo.release.notify_one();
        let mut responses = String::new();
        stream.read_to_string(&mut responses).await.unwrap();
        assert_eq!(responses.matches(" 200 OK\r\n").count(), 2, "{responses}");
    }
    let mut stream = server.send("GET /large HTTP/1.1\r\nHost: h\r\n\r\n").await;
    stream.shutdown().await.unwrap();
    let mut response = Vec::new();
    stream.read_to_end(&mut response).await.unwrap();
    assert!(response.len() > LARGE);
}

#[tokio::test]
async fn calls_complete_after_the_client_has_stopped_sending() {
    let server = start(10).await;
    let ask = "GET /multiplex HTTP/1.1\r\nHost: h\r\nUpgrade: raft-frames\r\n";
    let mut stream = server.send(&format!("{ask}\r\n")).await;
    let response = read_until(&mut stream, "\r\n\r\n").await;
    assert!(response.starts_with("HTTP/1.1 200 "), "it asked a proxy, and not this server: {response}");
    let mut stream = server.send(&format!("{ask}Connection: keep-alive, Upgrade\r\n\r\n")).await;
    assert!(read_until(&mut stream, "\r\n\r\n").await.starts_with("HTTP/1.1 101 "));
    let mut frames = Vec::new();
    for (number, target) in [(1, "/wait"), (2, "/")] {
        let call = CallHead { method: "GET", target, timeout_ms: None, content_type: None, step: None };
        let mut head = Vec::new();
        frames::encode(&call, &mut head);
        frames::push(&mut frames, number, &head);
    }
    stream.write_all(&frames).await.unwrap();
    server.echo.waiting.notified().await;
    stream.shutdown().await.unwrap();
    tokio::time::sleep(Duration::from_millis(20)).await;
    server.echo.release.notify_one();
    let mut responses = Vec::new();
    stream.read_to_end(&mut responses).await.unwrap();
    let second = frames::Frame::next(&responses, HEAD).unwrap().unwrap();
    let first = frames::Frame::next(&responses[second.length()..], HEAD).unwrap().unwrap();
    assert_eq!((first.number, second.number), (1, 2));
}

#[tokio::test]
async fn the_calls_of_a_disconnected_client_are_cancelled() {
    let server = start(10).await;
    let request = GET.replace("/ ", "/wait ");
    for closes_first in [false, true] {
        let mut stream = server.send(&request).await;
        server.echo.waiting.notified().await;
        if closes_first {
            stream.shutdown().await.unwrap();
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        // The system tells the server, as it does after a while for every client that is gone.
        SockRef::from(&stream).set_linger(Some(Duration::ZERO)).unwrap();
        drop(stream);
        if closes_first {
            // After the end of the input, the server notices a reset when it writes.
            server.echo.release.notify_one();
        }
        timeout(Duration::from_secs(5), server.connections.emptied()).await.unwrap();
    }
}

#[tokio::test]
async fn a_refusal_waits_for_the_rest_of_a_short_body() {
    let server = start(10).await;
    // Without a host, it is refused before anybody reads the body.
    let mut stream = server.send("POST / HTTP/1.1\r\nContent-Length: 2\r\n\r\n").await;
    timeout(Duration::from_millis(50), stream.readable()).await.unwrap_err();
    stream.write_all(format!("xx{GET}").as_bytes()).await.unwrap();
    let responses = read_until(&mut stream, "200 OK").await;
    assert!(responses.starts_with("HTTP/1.1 400 "), "{responses}");
}

#[tokio::test]
async fn a_call_that_arrives_with_the_upgrade_request_is_served() {
    let server = start(10).await;
    let upgrade = "GET /multiplex HTTP/1.1\r\nHost: h\r\nUpgrade: raft-frames\r\nConnection: upgrade\r\n\r\n";
    let mut call = Vec::new();
    frames::encode(
        &CallHead { method: "PUT", target: "/", timeout_ms: None, content_type: None, step: None },
        &mut call,
    );
    call.extend_from_slice(&[b'x'; 1000]);
    let mut input = format!("{GET}{upgrade}").into_bytes();
    frames::push(&mut input, 1, &call);
    let mut stream = server.dial().await;
    stream.write_all(&input).await.unwrap();
    stream.shutdown().await.unwrap();
    let mut output = Vec::new();
    stream.read_to_end(&mut output).await.unwrap();
    assert!(output.ends_with(&[b'x'; 1000]), "{}", output.escape_ascii());
}
