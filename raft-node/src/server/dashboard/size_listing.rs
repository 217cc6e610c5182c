//! Lists the folders and keys of the dashboard's tree with their sizes, for `client du`. Each page visits all
//! keys with the prefix, so it reads no values, and has far more entries than a page of the dashboard.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;
use utoipa::ToSchema;

use super::search::{SearchEntry, search};
use crate::node::AuthorizedNode;
use crate::server::http::problem::Problem;
use crate::server::http::query::Query;

/// A page of the folders and keys that are directly below a prefix.
#[derive(Serialize, ToSchema)]
#[schema(as = DashboardSizes)]
pub(crate) struct SizeListing {
    entries: Vec<Size>,
    /// Whether more follows: ask again with the last entry as `after` or `after_base64`.
    more: bool,
}

/// A folder or a key. It has one of `prefix`, `key` and `key_base64`.
#[derive(Default, Serialize, ToSchema)]
#[schema(as = DashboardSize)]
struct Size {
    /// A folder: the keys that begin with this text, which ends in `/`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    prefix: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    key: Option<String>,
    /// A key that is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    key_base64: Option<String>,
    /// The number of keys.
    keys: u64,
    /// The length of the keys and their values.
    bytes: u64,
}

impl Size {
    fn of(entry: &SearchEntry) -> Size {
        let size = Size { keys: entry.keys.unwrap_or(1), bytes: entry.bytes, ..Size::default() };
        match (str::from_utf8(&entry.name), entry.keys) {
            (Ok(name), Some(_)) => Size { prefix: Some(name.to_owned()), ..size },
            (Ok(name), None) => Size { key: Some(name.to_owned()), ..size },
            (Err(_), _) => Size { key_base64: Some(STANDARD.encode(&entry.name)), ..size },
        }
    }
}

/// `GET /api/dashboard/sizes`. Of all keys, a token for some of them lists those.
///
/// # Errors
/// As for every read.
pub(crate) async fn list_sizes(node: &AuthorizedNode, query: Query) -> Result<SizeListing, Problem> {
    let found = search(node, &Query { folders: true, ..query }, u32::MAX).await?;
    Ok(SizeListing { entries: found.names.iter().map(Size::of).collect(), more: found.more })
}
