//! Endpoints for transactions, and for listings with all properties.

use super::asked::{Answer, Asked};
use crate::server::store_json;

/// `POST /api/txn`.
pub(super) async fn transact(asked: Asked<'_>) -> Answer {
    store_json::transact(asked.node, &asked.body, asked.write_options()).await
}

/// `GET /api/keys`.
pub(super) async fn keys(asked: Asked<'_>) -> Answer {
    store_json::range(asked.node, &asked.query, asked.query.read_options()).await
}
