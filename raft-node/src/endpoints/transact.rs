//! Endpoints for transactions, listings with all properties, and leases.

use super::asked::{Answer, Asked};
use crate::store_json::{self, leases};

/// `POST /api/txn`.
pub(super) async fn transact(asked: Asked<'_>) -> Answer {
    store_json::transact(asked.node, &asked.body, asked.write_options()).await
}

/// `GET /api/keys`.
pub(super) async fn keys(asked: Asked<'_>) -> Answer {
    store_json::range(asked.node, &asked.query, asked.query.read_options()).await
}

/// `GET /api/leases`.
pub(super) async fn leases(asked: Asked<'_>) -> Answer {
    leases::list(asked.node, &asked.query, asked.query.read_options()).await
}

/// `POST /api/leases`.
pub(super) async fn grant_lease(asked: Asked<'_>) -> Answer {
    leases::grant(asked.node, &asked.body, asked.write_options()).await
}

/// `GET /api/leases/{id}`.
pub(super) async fn lease(asked: Asked<'_>) -> Answer {
    leases::show(asked.node, asked.named, asked.query.read_options()).await
}

/// `POST /api/leases/{id}/keep`.
pub(super) async fn keep_lease(asked: Asked<'_>) -> Answer {
    leases::keep(asked.node, asked.named, asked.write_options()).await
}

/// `DELETE /api/leases/{id}`.
pub(super) async fn revoke_lease(asked: Asked<'_>) -> Answer {
    leases::revoke(asked.node, asked.named, asked.write_options()).await
}
