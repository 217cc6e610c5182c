//! Encodes ranges for the HTTP API.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raft_common::api::requests::{order, selection};
use raft_common::backend::PageRequest;
use raft_common::failure::Failure;
use raft_core::kv::ListingContent;

use crate::client::encoded;

/// The path and query of `GET /api/keys`.
pub(super) fn page(PageRequest { listing, after, revision }: &PageRequest) -> Result<String, Failure> {
    let mut query = selection(&listing.keys)?;
    query.extend([
        ("order", order(listing.descending).to_owned()),
        ("limit", listing.limit.to_string()),
        ("values", (listing.show != ListingContent::Keys).to_string()),
        ("count", (listing.show == ListingContent::Count).to_string()),
    ]);
    query.extend(after.iter().map(|key| ("after_base64", STANDARD.encode(key))));
    query.extend(revision.map(|revision| ("revision", revision.to_string())));
    let query: Vec<_> = query.iter().map(|(name, text)| format!("{name}={}", encoded(text))).collect();
    Ok(format!("/api/keys?{}", query.join("&")))
}
