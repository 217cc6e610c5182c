use futures_util::FutureExt as _;

use super::*;
use crate::client::{Client, ClientConfig};
use crate::lock::{ElectionObserver, LockOptions};
use crate::store::{ValueExt as _, prefix};

/// Returns the value and the token of the next leader. A busy host may cause outages.
async fn next(observer: &mut ElectionObserver) -> Option<(String, u64)> {
    loop {
        match observer.next().await.unwrap() {
            Ok(leader) => return leader.map(|leader| (leader.value.decode().unwrap(), leader.token)),
            Err(failure) => assert!(failure.code.is_outage(), "{failure}"),
        }
    }
}

#[tokio::test]
async fn an_observer_follows_an_election_through_an_outage() {
    let mut nodes = testing::start(3, Counter::default).await.unwrap();
    let endpoints = nodes.iter().map(|node| node.node().listens_on().to_string()).collect();
    let client = Client::new(ClientConfig { endpoints, ..ClientConfig::default() }).unwrap();
    let store = nodes[0].store();
    let short = Duration::from_secs(1);
    let mut observers =
        [&store, &client.store()].map(|store| store.with_timeout(short).observe_election("e"));
    let expect = async |observers: &mut [ElectionObserver], leader: Option<(&str, u64)>| {
        for observer in observers {
            assert_eq!(next(observer).await, leader.map(|(value, token)| (value.to_owned(), token)));
            assert!(observer.next().now_or_never().is_none());
        }
    };
    expect(&mut observers, None).await;
    assert_eq!(store.range(prefix("e")).await.unwrap().items, [], "observers are no contenders");

    let options = LockOptions::default().ttl(Duration::from_mins(10));
    let ann = store.campaign("e", "ann", options.clone()).await.unwrap();
    expect(&mut observers, Some(("ann", ann.token()))).await;
    let _nested = store.campaign("e/nested", "other", options.clone()).await.unwrap();
    ann.proclaim(Value::Json(r#""moved""#.into())).await.unwrap();
    expect(&mut observers, Some(("moved", ann.token()))).await;

    nodes.crash(1).await;
    nodes.crash(2).await;
    assert!(observers[0].next().await.unwrap().unwrap_err().code.is_outage());
    nodes.restart(1).await.unwrap();
    let (bob, released) = tokio::join!(store.campaign("e", "moved", options), ann.release());
    let bob = released.and(bob).unwrap();
    expect(&mut observers, Some(("moved", bob.token()))).await;
    bob.release().await.unwrap();
    expect(&mut observers, None).await;

    nodes.stop(0).await;
    assert_eq!(observers[0].next().await.unwrap().unwrap_err().code, FailureCode::ShuttingDown);
    assert!(observers[0].next().await.is_none() && observers[0].next().await.is_none());
}
