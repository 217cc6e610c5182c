//! Endpoints that do not respond.

use std::assert_matches;

use raft_common::network::test_hosts::silent;

use super::*;

#[tokio::test]
async fn a_silent_name_server_is_named() {
    count_only_idle_time();
    let error = client(&["unanswered:1"], 300).store().get("k").await.unwrap_err();
    assert_eq!(error.code, FailureCode::Unreachable, "{error}");
    assert_eq!(
        error.endpoints[0].error,
        "cannot connect: no name server has answered yet for the name unanswered"
    );
}

#[tokio::test]
async fn a_service_that_speaks_no_http_is_named_at_once() {
    count_only_idle_time();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let service = tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            stream.read_exact(&mut [0; 10]).await.unwrap();
            stream.write_all(b"-ERR unknown command\r\n").await.unwrap();
        }
    });
    let client = client(&[&address], 5000);
    let began = Instant::now();
    for error in
        [client.store().set("k", json("1")).await.unwrap_err(), client.store().get("k").await.unwrap_err()]
    {
        assert_eq!(error.code, FailureCode::Protocol, "{error}");
    }
    assert!(began.elapsed() < Duration::from_secs(2));
    service.abort();
}

#[tokio::test]
async fn a_watch_begins_soon_though_endpoints_are_silent() {
    count_only_idle_time();
    let (off, _waiting) = silent("127.0.0.1:0").await;
    let off = off.local_addr().unwrap().as_socket().unwrap().to_string();
    let begins = "event: progress\ndata: {\"revision\":3}\n\n";
    let (_listener, frozen) = frozen().await;
    let good = MockServer::start(move |_, _| Reaction::Respond(200, "", begins)).await;
    let request = WatchRequest { keys: Keys::One("a".into()), since: None, previous: false };
    for millis in [1000, 5000] {
        let client = client(&[&off, &frozen, &good.address], millis);
        let began = Instant::now();
        client.start_watch(request.clone()).await.unwrap();
        // The watch begins at a random endpoint. Each unresponsive one costs it up to 500 ms.
        assert!(began.elapsed() < Duration::from_millis(1400), "{:?}", began.elapsed());
        let asked = good.uncounted.lock().drain(..).any(|seen| seen.line.starts_with("GET /api/status"));
        assert!(asked, "the endpoint that has answered is asked for the members");
        assert_eq!(client.shared.endpoints.preferred(), 2, "and gets the next call");
    }
}

/// Accepts connections and never responds, as a process that is frozen.
async fn frozen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

#[tokio::test]
async fn the_next_endpoint_is_asked_before_a_short_limit_ends() {
    count_only_idle_time();
    let (off, _waiting) = silent("127.0.0.1:0").await;
    let off = off.local_addr().unwrap().as_socket().unwrap().to_string();
    let (_listener, frozen) = frozen().await;
    let good = MockServer::start(|_, _| done()).await;
    for (first, second) in [(&off, None), (&frozen, None), (&off, Some(&frozen))] {
        for millis in [300, 500, 1000, 5000] {
            let endpoints: Vec<&str> = [Some(first), second, Some(&good.address)]
                .into_iter()
                .flatten()
                .map(String::as_str)
                .collect();
            let began = Instant::now();
            client(&endpoints, millis).store().set("k", json("1")).await.unwrap();
            let max = 350 * (endpoints.len() as u64 - 1);
            assert!(began.elapsed() < Duration::from_millis(max), "{millis}: {:?}", began.elapsed());
            client(&endpoints, millis).store().delete("k").await.unwrap();
        }
    }
}

#[tokio::test]
async fn a_slow_cluster_gets_fewer_hedged_requests() {
    count_only_idle_time();
    let slow = || MockServer::start(|_, _| Reaction::Late(Duration::from_millis(350), (200, "", DONE)));
    let one = slow().await;
    let two = slow().await;
    let client = client(&[&one.address, &two.address], 5000);
    for _ in 0..12 {
        client.store().delete("k").await.unwrap();
    }
    let sent =
        [one, two].iter().flat_map(MockServer::seen).filter(|seen| seen.line.contains("delete")).count();
    assert!((12..=14).contains(&sent), "{sent}");
}

#[tokio::test]
async fn a_non_idempotent_request_is_sent_once() {
    count_only_idle_time();
    let (off, _waiting) = silent("127.0.0.1:0").await;
    let off = off.local_addr().unwrap().as_socket().unwrap().to_string();
    let frozen = MockServer::start(|_, _| Reaction::Hang).await;
    let good = MockServer::start(|_, _| Reaction::Respond(200, "", "{}")).await;
    client(&[&off, &good.address], 1000).transfer(None).await.unwrap();
    let sent =
        |server: &MockServer| server.seen().iter().filter(|seen| seen.line.starts_with("POST")).count();
    assert_eq!(sent(&good), 1);
    let error = client(&[&frozen.address, &good.address], 1000).transfer(None).await.unwrap_err();
    assert_matches!(error, ClientError::Timeout { maybe_happened: true, .. });
    assert_eq!((sent(&frozen), sent(&good)), (1, 1));
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs 127.0.0.2")]
async fn a_silent_address_causes_failover_to_the_next_address_of_the_name() {
    count_only_idle_time();
    let (_listener, frozen) = frozen().await;
    let port = frozen.rsplit_once(':').unwrap().1;
    let _good =
        MockServer::start_at(TcpListener::bind(format!("127.0.0.2:{port}")).await.unwrap(), |_, _| done())
            .await;
    let name = format!("127.0.0.1.and.127.0.0.2:{port}");
    for millis in [300, 1000, 5000] {
        let client = client(&[&name], millis);
        client.store().set("k", json("1")).await.unwrap();
        let began = Instant::now();
        let store = client.store();
        let (one, two, three) = tokio::join!(store.delete("a"), store.delete("b"), store.delete("c"));
        assert!(one.is_ok() && two.is_ok() && three.is_ok(), "{one:?} {two:?} {three:?}");
        assert!(began.elapsed() < Duration::from_millis(150), "{:?}", began.elapsed());
    }
}
