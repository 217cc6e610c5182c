//! Tests the typed reasons of rejected writes.

use super::*;

#[tokio::test]
async fn a_full_store_is_recognized_by_its_reason_and_not_by_its_message() {
    count_only_idle_time();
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

#[tokio::test]
async fn repeated_rejections_keep_their_code_unless_the_write_may_have_happened() {
    use crate::FailureCode::{DiskFull, OutcomeUnknown, Overloaded};
    count_only_idle_time();
    for (status, problem, expected) in
        [(429, problem!("overloaded", "x"), Overloaded), (503, problem!("disk_full", "x"), DiskFull)]
    {
        let server = MockServer::start(move |count, _| match count {
            0 => Reaction::Disconnect,
            _ => Reaction::Respond(status, "", problem),
        })
        .await;
        let client = client(&[&server.address], 300);
        assert_eq!(client.store().delete("k").await.unwrap_err().code, OutcomeUnknown);
        assert_eq!(client.store().get("k").await.unwrap_err().code, expected);
    }
}
