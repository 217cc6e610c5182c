//! The endpoint that shows the data of a Python object. No node forwards it, so the node that has the data
//! is also the one that authorizes the caller.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;
use utoipa::ToSchema;

use super::dispatch::RequestContext;
use super::json_request::document;
use crate::node::Consistency;
use crate::server::http::json::read;
use crate::server::http::problem::{Code, Problem};
use crate::server::http::response::{self, Response};

/// The share of a request's remaining time that SQL may take, so that the caller learns why it has failed.
const SQL_TIME_SHARE: f64 = 0.8;

/// Selects a page of an object's data.
#[derive(Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct DataSelection {
    /// Attributes, keys and indexes, or a table of a `Database`.
    path: Vec<String>,
    /// A read-only statement for a `Database`, instead of a path.
    sql: Option<String>,
    /// How many rows to skip.
    offset: u32,
    /// For a `Database`: returns only the cell in this column of the first row, as `value`. The first is 0.
    column: Option<u16>,
}

/// Up to 50 rows of previews. Their text is for people, and may change with each release.
#[derive(Deserialize, Serialize, ToSchema)]
pub(super) struct DataPage {
    /// The member whose replica was read.
    #[serde(default)]
    node_id: String,
    /// Whether that replica is halted.
    #[serde(default)]
    halted: bool,
    /// Whether the object accepts `sql`.
    database: bool,
    /// A preview of the value at the path. For a `Database`, the cell that `column` selects, or null.
    value: Option<String>,
    columns: Vec<String>,
    /// Null stands for SQL's NULL.
    rows: Vec<Vec<Option<String>>>,
    /// For each row, what to append to the path to open it. Null if the row shows everything.
    steps: Vec<Option<String>>,
    /// The offset of the next page. Null on the last one.
    next: Option<u64>,
}

/// `POST /api/inspect`.
pub(super) async fn inspect(call: &mut RequestContext<'_>) -> Result<Response, Problem> {
    let node = call.node;
    let query = call.query()?;
    let (body, _, _reservation) = call.body().await?;
    let DataSelection { path, sql, offset, column } = read(&body).map_err(Problem::bad_request)?;
    let node_id = node.handle().config().node_id.to_string();
    if let Some(other) = query.node_id.as_ref().filter(|wanted| **wanted != node_id) {
        return Err(Problem::bad_request(format!("this node is {node_id}: send the request to {other:.64}")));
    }
    let request =
        |left: Duration| json!([path, sql, offset, column, left.as_secs_f64() * SQL_TIME_SHARE]).to_string();
    let object = node.handle().object(query.on.as_deref())?;
    let accepts_halted = query.node_id.is_some() || query.consistency == Consistency::Stale;
    let page = node.inspect_object(object, request, query.read_options(), accepts_halted).await?;
    let page = read(&page).map_err(|error| Problem::new(Code::Failed, error))?;
    let page = document(&DataPage { node_id, halted: object.has_failed(), ..page })?;
    Ok(response::json(call.budgeted(page.into())?))
}
