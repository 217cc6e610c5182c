//! Tests the typed reasons of rejected writes.

use super::*;
use crate::{FailureCode, FailureReason};

#[tokio::test]
async fn a_full_store_is_recognized_by_its_reason_and_not_by_its_message() {
    count_only_idle_time();
    for (problem, reason) in [
        (problem!("too_large", "x", r#","reason":"store_full""#), Some(FailureReason::StoreFull)),
        (problem!("too_large", "x", r#","reason":"of_tomorrow""#), None),
        (problem!("too_large", "the store is full"), None),
    ] {
        let server = MockServer::start(move |_, _| Reaction::Respond(413, "", problem)).await;
        let failure = client(&[&server.address], 60_000).store().delete("k").await.unwrap_err();
        assert_eq!((failure.code, failure.reason), (FailureCode::TooLarge, reason));
    }
}

#[tokio::test]
async fn a_missing_key_is_recognized_whatever_its_message_says() {
    count_only_idle_time();
    for (problem, is_missing) in [
        (problem!("not_found", "nothing has this name", r#","reason":"key_not_set""#), true),
        (problem!("not_found", "the key is not set", r#","reason":"of_tomorrow""#), false),
        (problem!("not_found", "there is no such route"), false),
        // From 0.13.0.
        (problem!("not_found", "the key is not set"), true),
    ] {
        let server = MockServer::start(move |_, _| Reaction::Respond(404, "", problem)).await;
        let found = client(&[&server.address], 60_000).store().get("k").await;
        assert_eq!(found == Ok(None), is_missing, "{problem}");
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
