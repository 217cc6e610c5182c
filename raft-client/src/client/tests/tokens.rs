//! Tests who gets the client's token, and who does not.

use super::*;

const TOKEN: &str = "s3cret";
const HEADER: &str = "Bearer s3cret";

/// The certificate of a CA that has signed nothing.
const AUTHORITY: &str = "\
-----BEGIN CERTIFICATE-----
MIIBdTCCARugAwIBAgIUHz+CbY3MSKURCbwcZsz4KFM1vpMwCgYIKoZIzj0EAwIw
DzENMAsGA1UEAwwEdGVzdDAgFw0yNjEyMjEwNDIyMDJaGA8yMTI2MTEyNzA0MjIw
MlowDzENMAsGA1UEAwwEdGVzdDBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABC7A
ekT7ZBv1pFUQEMMtXwgHzHYAb0G9b2aYD1uVnmnFJxJkUBvPNoR3X17PQ28FxocV
KsuukdplyQCs7M/KY0GjUzBRMB0GA1UdDgQWBBT4f/jXEVqle7GSD8l+vGY/+1mk
YzAfBgNVHSMEGDAWgBT4f/jXEVqle7GSD8l+vGY/+1mkYzAPBgNVHRMBAf8EBTAD
AQH/MAoGCCqGSM49BAMCA0gAMEUCIQCKhCLSkrxPPNQ7vgOUwDfbWUp9kh2vu+Hy
oblqhP0pugIgAoVNAP8ml9EBqllY9E6OH/AIZZevES6TKw8pw6fGEZM=
-----END CERTIFICATE-----";

fn with_token(endpoints: Vec<String>) -> Client {
    let credentials = Credentials { token: Some(TOKEN.parse().unwrap()), tls: None };
    Client::with_credentials(ClientConfig { endpoints, ..config(5000) }, credentials).unwrap()
}

/// The token in each request that a server has received.
fn tokens(server: &MockServer) -> Vec<Option<String>> {
    let seen = server.seen.lock().clone().into_iter().chain(server.uncounted.lock().clone());
    seen.map(|seen| seen.headers.get("authorization").cloned()).collect()
}

#[tokio::test]
async fn every_request_has_the_token_even_after_a_fault() {
    count_only_idle_time();
    let script = |_, seen: &ReceivedRequest| match seen.line.split_whitespace().nth(1).unwrap() {
        target if target.starts_with("/api/raw") => Reaction::Disconnect,
        target if target.starts_with("/api/watch") => {
            Reaction::Respond(200, "", "event: progress\ndata: {\"revision\":3}\n\n")
        }
        _ => done(),
    };
    let first = MockServer::start(script).await;
    let second = MockServer::start(|_, _| done()).await;
    let client = with_token(vec![first.address.clone(), second.address.clone()]);
    client.store().set("k", json("1")).await.unwrap();
    client.status_of_all().await;
    client.health(&first.address).await.unwrap();
    client.transfer(None).await.unwrap();
    client.recording().await.unwrap();
    let alone = client.only(&first.address).unwrap();
    alone.start_watch(WatchRequest { keys: Keys::all(), since: None, previous: false }).await.unwrap();
    for probe in client.probes() {
        probe.get::<Status>("/api/status", Duration::from_secs(5)).await.unwrap();
    }
    let hung = MockServer::start(|_, _| Reaction::Hang).await;
    with_token(vec![hung.address.clone(), second.address.clone()]).store().set("k", json("1")).await.unwrap();
    assert!(hung.seen().iter().any(|seen| seen.line.starts_with("GET /health")), "{:?}", hung.seen());
    for server in [&first, &second, &hung] {
        let tokens = tokens(server);
        assert!(
            tokens.len() > 1 && tokens.iter().all(|token| token.as_deref() == Some(HEADER)),
            "{tokens:?}"
        );
    }
}

#[tokio::test]
async fn a_refusal_is_final_and_says_what_to_do() {
    count_only_idle_time();
    let unauthorized = problem!("unauthorized", "no");
    let server = MockServer::start(move |_, _| Reaction::Respond(401, "", unauthorized)).await;
    let other = MockServer::start(|_, _| done()).await;
    let endpoints = vec![server.address.clone(), other.address.clone()];
    for (client, advice) in [
        (client(&[&server.address, &other.address], 5000), "requires a token: set RAFT_TOKEN"),
        (with_token(endpoints), "does not accept the token: it was revoked"),
    ] {
        for error in [
            client.store().set("k", json("1")).await.unwrap_err(),
            client.store().get("k").await.unwrap_err(),
            client.recording().await.unwrap_err().into(),
        ] {
            assert!(error.to_string().contains(advice), "{error}");
            assert!(!format!("{error:?}").contains(TOKEN), "{error:?}");
            assert_eq!(error.code, blocking::FailureCode::Unauthorized);
        }
    }
    assert_eq!((server.seen().len(), other.seen().len()), (6, 0));

    let forbidden = problem!("forbidden", "app may only read");
    let server = MockServer::start(move |_, _| Reaction::Respond(403, "", forbidden)).await;
    let error = with_token(vec![server.address.clone(), other.address.clone()])
        .store()
        .set("k", json("1"))
        .await
        .unwrap_err();
    assert_eq!(error.to_string(), "app may only read");
    assert_eq!(error.code, FailureCode::Forbidden);
    assert_eq!((server.seen().len(), other.seen().len()), (1, 0));
}

#[tokio::test]
async fn a_refused_token_is_followed_by_the_next() {
    count_only_idle_time();
    let unauthorized = problem!("unauthorized", "no");
    let server = MockServer::start(move |_, seen| match seen.headers["authorization"].as_str() {
        HEADER => done(),
        _ => Reaction::Respond(401, "", unauthorized),
    })
    .await;
    let known = |tokens: &[&str]| {
        let tokens = tokens.iter().map(|token| token.parse().unwrap()).collect();
        let endpoints = vec![server.address.clone()];
        Client::over(ClientConfig { endpoints, ..config(5000) }, Connector::default(), tokens).unwrap()
    };
    let client = known(&["old", "older", TOKEN, "next"]);
    client.transfer(None).await.unwrap();
    client.health(&server.address).await.unwrap();
    let probe = &client.probes()[0];
    probe.get::<Health>("/health", Duration::from_secs(5)).await.unwrap();
    assert_eq!(
        tokens(&server)[..3],
        ["Bearer old", "Bearer older", HEADER].map(|text| Some(text.to_owned()))
    );
    assert_eq!(server.seen().len(), 9);

    let refused = known(&["old", "older"]).transfer(None).await.unwrap_err();
    assert!(refused.to_string().contains("does not accept the token"), "{refused}");
}

#[tokio::test]
async fn an_endpoint_can_have_the_token() {
    count_only_idle_time();
    let one = MockServer::start(|_, _| done()).await;
    let two = MockServer::start(|_, _| done()).await;
    for before in ["http://s3cret@", "http://:s3cret@", "http://:s3%63ret@", "s3cret@"] {
        let client = client(&[&format!("{before}{}", one.address), &two.address], 5000);
        assert!(client.endpoints().eq([&one.address, &two.address]));
        client.store().set("k", json("1")).await.unwrap();
        client.only(&two.address).unwrap().store().set("k", json("1")).await.unwrap();
    }
    for server in [&one, &two] {
        let tokens = tokens(server);
        assert!(
            tokens.len() > 4 && tokens.iter().all(|token| token.as_deref() == Some(HEADER)),
            "{tokens:?}"
        );
    }
}

#[test]
fn no_message_shows_the_token_of_an_endpoint() {
    for endpoint in [
        "http://s3cret@h",
        "https://s3cret@h:1",
        "https://:s3cret@h:0",
        "s3cret@h h:1",
        "http://name:s3cret@h:1",
        "http://s3cret%2@h:1",
        "http://s3cret%20s3cret@h:1",
        "http://s3c/ret@h",
        "ftp://s3cret@h:1",
    ] {
        let config = ClientConfig { endpoints: vec![endpoint.to_owned()], ..config(1) };
        let shown = format!("{config:?}");
        let error = Client::new(config).expect_err(endpoint).to_string();
        assert!(error.starts_with("bad endpoint: "), "{error}");
        assert!(!error.contains("s3c") && !shown.contains("s3c"), "{endpoint}: {error}, {shown}");
    }
    let config = ClientConfig { endpoints: vec!["http://s3cret@h:1".to_owned()], ..config(1) };
    let client = Client::new(config).unwrap();
    assert!(!format!("{client:?}").contains("s3cret"), "{client:?}");
}

#[tokio::test]
async fn discovered_nodes_get_no_token_in_clear_text() {
    count_only_idle_time();
    let given = MockServer::start(|_, _| done()).await;
    let other = MockServer::start(|_, _| done()).await;
    let reported = [other.address.as_str(), "http://h:1", "x@h:2"];
    let client = with_token(vec![given.address.clone()]);
    let endpoints = &client.shared.endpoints;
    endpoints.learn(reported.into_iter());
    assert_eq!(endpoints.all().len(), 1, "{:?}", endpoints.all());
    client.probe(&other.address).unwrap().get::<Status>("/api/status", Duration::from_secs(5)).await.unwrap();
    assert_eq!(tokens(&other), [None]);

    let authority = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(authority.path(), AUTHORITY).unwrap();
    let tls = ClientTls { ca: authority.path().to_owned(), identity: None };
    let credentials = Credentials { token: Some(TOKEN.parse().unwrap()), tls: Some(tls.clone()) };
    let given = ClientConfig { endpoints: vec!["h:7".to_owned()], ..config(1) };
    let client = Client::with_credentials(given, credentials).unwrap();
    let endpoints = &client.shared.endpoints;
    endpoints.learn(reported.into_iter());
    let learned: Vec<_> =
        endpoints.all()[1..].iter().map(|known| (known.address.clone(), known.has_tls())).collect();
    assert_eq!(learned, [(other.address.clone(), true), ("h:2".to_owned(), true)]);
    assert!(endpoints.all().iter().all(|known| known.tokens == [TOKEN.parse().unwrap()]));

    // What was written for TLS is not sent without it.
    let endpoints = vec!["https://s3cret@h:1".to_owned(), "http://h:2".to_owned(), "h:3".to_owned()];
    let client = Client::with_tls(ClientConfig { endpoints, ..config(1) }, &tls).unwrap();
    let tokens: Vec<_> = client.shared.endpoints.all().iter().map(|known| known.tokens.len()).collect();
    assert_eq!(tokens, [1, 0, 1]);
}
