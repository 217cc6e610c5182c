//! Tests how clients open their sessions.

use super::*;

/// A server that needs a while to open a session, and responds to everything else at once.
async fn opens_slowly() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                while let Some(seen) = read_request(&mut stream).await {
                    if seen.line.starts_with("POST /api/session") {
                        tokio::time::sleep(Duration::from_millis(300)).await;
                    }
                    let head = "HTTP/1.1 200 X\r\nContent-Type: application/json\r\nContent-Length: ";
                    let text = format!("{head}{}\r\n\r\n{DONE}", DONE.len());
                    if stream.write_all(text.as_bytes()).await.is_err() {
                        return;
                    }
                }
            });
        }
    });
    address
}

async fn succeeds_in_the_end(mut write: impl AsyncFnMut() -> bool) {
    for _ in 0..100 {
        if write().await {
            return;
        }
    }
    panic!("no write had enough time");
}

#[tokio::test]
async fn writes_with_short_timeouts_eventually_get_a_session() {
    count_only_idle_time();
    let client = client(&[&opens_slowly().await], 100);
    succeeds_in_the_end(async || client.store().set("k", json("1")).await.is_ok()).await;
}

#[tokio::test]
async fn writes_that_are_cancelled_early_eventually_get_a_session() {
    count_only_idle_time();
    let client = client(&[&opens_slowly().await], 5000);
    let write = async || {
        let store = client.store();
        let cancelled = tokio::time::timeout(Duration::from_millis(100), store.set("k", json("1")));
        cancelled.await.is_ok_and(|written| written.is_ok())
    };
    succeeds_in_the_end(write).await;
}

#[tokio::test]
async fn every_write_that_waits_for_a_session_reports_why_there_is_none() {
    count_only_idle_time();
    let address = unused_address();
    let client = client(&[&address], 1000);
    let write =
        async |millis| client.with_timeout(Duration::from_millis(millis)).store().set("k", json("1")).await;
    let results = tokio::join!(biased; write(600), write(200), write(600), write(601), write(900));
    for result in <[_; 5]>::from(results) {
        let error = result.unwrap_err();
        assert_eq!((error.code, &error.endpoints[0].endpoint), (FailureCode::Unreachable, &address));
    }
}

#[tokio::test]
async fn an_expired_session_is_replaced_if_no_attempt_had_an_effect() {
    count_only_idle_time();
    let server =
        MockServer::start(|n, _| if n == 0 { Reaction::Respond(409, "", EXPIRED) } else { done() }).await;
    let client = client(&[&server.address], 5000);
    client.store().set("k", json("1")).await.unwrap();
    let numbers = server.numbers();
    assert_eq!(server.sessions().len(), 2);
    assert_ne!(numbers[0].0, numbers[1].0);
    assert_eq!(numbers[1].1, "1");
}

#[tokio::test]
async fn an_expired_session_after_a_lost_attempt_is_an_unknown_outcome() {
    count_only_idle_time();
    for lost in [|| Reaction::Disconnect, || Reaction::Respond(504, "", LATE)] {
        let server =
            MockServer::start(move |n, _| if n == 0 { lost() } else { Reaction::Respond(409, "", EXPIRED) })
                .await;
        let client = client(&[&server.address], 5000);
        let error = client.store().set("k", json("1")).await.unwrap_err();
        assert_unknown(&error);
        assert_eq!(server.seen().len(), 2, "the write was not begun anew");
    }
}

#[tokio::test]
async fn a_write_fails_if_its_sessions_keep_expiring() {
    count_only_idle_time();
    let server = MockServer::start(|_, _| Reaction::Respond(409, "", EXPIRED)).await;
    let error = client(&[&server.address], 5000).store().set("k", json("1")).await.unwrap_err();
    assert_eq!(error.code, FailureCode::Conflict, "{error}");
}
