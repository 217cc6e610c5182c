//! Endpoints with the data for the dashboard's views.

use raft_core::access::TokenRole;
use serde::Serialize;
use utoipa::ToSchema;

use super::dispatch::RequestContext;
use super::json_request::document;
use crate::node::access::Caller;
use crate::server::dashboard;
use crate::server::http::problem::Problem;
use crate::server::http::response::{self, Response};
use crate::settings::features;

/// What the caller may do, apart from reading.
#[derive(Serialize, ToSchema)]
#[schema(as = DashboardPermissions)]
pub(super) struct Permissions<'a> {
    /// The token's name. Null for the root token, and without a token.
    #[schema(required)]
    token: Option<&'a str>,
    /// Whether it may change the keys that it may read.
    write: bool,
    /// Whether it may download backups.
    backup: bool,
    /// Whether it may change members, transfer leadership and take snapshots.
    manage: bool,
}

fn require_dashboard() -> Result<(), Problem> {
    if features::DASHBOARD { Ok(()) } else { Err(dashboard::missing()) }
}

/// `GET /api/dashboard/contents`.
pub(super) async fn contents(call: &RequestContext<'_>) -> Result<Response, Problem> {
    require_dashboard()?;
    dashboard::contents(call.node, call.query()?).await
}

/// `GET /api/dashboard/leases`.
pub(super) async fn leases(call: &RequestContext<'_>) -> Result<Response, Problem> {
    require_dashboard()?;
    Ok(response::json(document(&dashboard::list_leases(call.node, &call.query()?).await?)?))
}

/// `GET /api/dashboard/sizes`. A node without the dashboard responds too, because the CLI uses it.
pub(super) async fn sizes(call: &RequestContext<'_>) -> Result<Response, Problem> {
    Ok(response::json(document(&dashboard::list_sizes(call.node, call.query()?).await?)?))
}

/// `GET /api/dashboard/objects`. A node without the dashboard responds too, because another may show it.
pub(super) async fn objects(call: &RequestContext<'_>) -> Result<Response, Problem> {
    call.query()?;
    Ok(response::json(document(&dashboard::list_objects(call.node).await)?))
}

/// `GET /api/dashboard/permissions`.
pub(super) async fn permissions(call: &RequestContext<'_>) -> Result<Response, Problem> {
    require_dashboard()?;
    call.query()?;
    let caller = call.node.caller();
    let has_role = |role| caller.check_role(role).is_ok();
    let has_all_keys = caller.check_all_keys().is_ok();
    let permissions = Permissions {
        token: if let Caller::Owner(owner) = caller { Some(&owner.name) } else { None },
        write: has_role(TokenRole::Write),
        backup: has_all_keys && has_role(TokenRole::Backup),
        manage: has_all_keys && has_role(TokenRole::Admin),
    };
    Ok(response::json(document(&permissions)?))
}
