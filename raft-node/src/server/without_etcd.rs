//! Stands for the module `etcd` in a build without that feature.

use std::sync::Arc;

use hyper::http::request::Parts;

use crate::node::Node;
use crate::server::http::body::RequestBody;
use crate::server::http::budget::Budgets;
use crate::server::http::deadlines::Activity;
use crate::server::http::handler::Http2;
use crate::server::http::origins::{Origins, Pages};
use crate::server::http::problem::{Code, Problem};
use crate::server::http::reply::Response;
use crate::server::http::tally::Tally;

/// Tells etcd's clients why they get no answers.
pub(crate) struct Etcd;

impl Etcd {
    pub(crate) fn new(_: &Node, _: &Arc<Origins>, _: &Budgets) -> Etcd {
        Etcd
    }

    pub(crate) fn has(path: &str) -> bool {
        path == "/version" || path.starts_with("/v3/") || path.starts_with("/v3beta/")
    }

    pub(crate) fn is_long(_: &str) -> bool {
        false
    }

    pub(crate) fn pages(_: &str) -> Option<Pages> {
        None
    }

    pub(crate) async fn answer(&self, _: &Parts, _: &mut RequestBody, _: &Activity) -> Response {
        Problem::new(Code::NotFound, "this node was built without the feature `etcd`").response()
    }

    pub(crate) fn grpc(&self) -> Option<&dyn Http2> {
        None
    }

    pub(crate) fn tallies(&self) -> Vec<(&'static str, &Tally)> {
        Vec::new()
    }
}
