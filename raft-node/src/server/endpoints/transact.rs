//! Endpoints for transactions, and for listings with all properties.

use super::json_request::{JsonRequest, JsonResult};
use crate::node::Consistency;
use crate::server::store_json;

/// `POST /api/txn`.
pub(super) async fn transact(request: JsonRequest<'_>) -> JsonResult {
    if request.query.consistency == Consistency::Stale {
        return Box::pin(store_json::read_stale(request.node, &request.body, request.query.read_options()))
            .await;
    }
    store_json::transact(request.node, &request.body, request.write_options()).await
}

/// `GET /api/keys`.
pub(super) async fn keys(request: JsonRequest<'_>) -> JsonResult {
    store_json::range(request.node, &request.query, request.query.read_options()).await
}
