//! Tests the typed reasons of rejected writes.

use super::*;

#[tokio::test]
async fn a_full_store_is_recognized_by_its_reason_and_not_by_its_message() {
    for (problem, is_store_full) in [
        (problem!("too_large", "x", r#","reason":"store_full""#), true),
        (problem!("too_large", "the store is full"), false),
    ] {
        let server = MockServer::start(move |_, _| Reaction::Respond(413, "", problem)).await;
        let client = client(&[&server.address], 60_000);
        let retry = client.retry_state();
        let result = client.write(&retry, Method::POST, "/api/txn".to_owned(), JSON, "{}".into()).await;
        assert!(matches!(result, Err(ClientError::Problem { status: 413, .. })), "{result:?}");
        assert_eq!(retry.is_store_full.into_inner(), is_store_full);
    }
}
