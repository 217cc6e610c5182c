//! Parses the request of a watch.

use super::parsed_object::wrong;
use super::selected;
use crate::api::error::RequestError;
use crate::node::WatchRequest;
use crate::server::http::query::{Query, WATCH};

/// Reads a request that comes without HTTP: `/api/watch`, with its query parameters.
pub(crate) fn watch_request(target: &str) -> Result<WatchRequest, RequestError> {
    let (path, query) = target.split_once('?').map_or((target, None), |(path, query)| (path, Some(query)));
    if path != "/api/watch" {
        return Err(wrong(format!("{path} is no watch: use /api/watch")));
    }
    let query = Query::parse(query, WATCH).map_err(|problem| wrong(problem.detail))?;
    Ok(WatchRequest { keys: selected(&query)?, since: query.since, previous: query.previous })
}
