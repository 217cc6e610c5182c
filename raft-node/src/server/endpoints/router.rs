//! Finds the route of a request.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use hyper::header::{ALLOW, HeaderValue};
use hyper::{Method, StatusCode};
use matchit::{Match, Router};

use super::route::Route;
use super::routes::ROUTES;
use crate::server::http::cors::CorsAccess;
use crate::server::http::problem::{Code, Problem};
use crate::server::http::response::{Body, Response};

/// The route that matches a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RouteMatch<'a> {
    pub(crate) route: &'static Route,
    /// The key, member or file in the path, still percent-encoded. Empty if the path has none.
    pub(crate) named: &'a str,
}

/// The routes of one path.
type Resource = Vec<&'static Route>;

/// Lists the methods of a path.
fn allow(resource: &Resource) -> String {
    let has = |methods: &&str| resource.iter().any(|route| methods.starts_with(route.method));
    ["GET, HEAD", "POST", "PUT", "DELETE"].into_iter().filter(has).collect::<Vec<_>>().join(", ")
}

/// The rows of [`ROUTES`] by their paths.
static ROUTER: LazyLock<Router<Resource>> = LazyLock::new(|| {
    let mut paths: BTreeMap<String, Resource> = BTreeMap::new();
    for route in ROUTES.iter() {
        paths.entry(route.path.replace("{key}", "{*key}")).or_default().push(route);
        if let Some(prefix) = route.path.strip_suffix("{key}") {
            // Also match an empty key, so that the response is "bad request" and not "not found".
            paths.entry(prefix.to_owned()).or_default().push(route);
        }
    }
    let mut router = Router::new();
    for (path, resource) in paths {
        router.insert(path, resource).expect("the paths do not overlap, which a test checks");
    }
    router
});

/// Answers `OPTIONS` with the methods of the path and no body. Some load balancers use this request as a
/// health check.
///
/// # Errors
/// 404.
pub(crate) fn options(path: &str) -> Result<Response, Problem> {
    let allow = match path {
        "*" => "GET, HEAD, POST, PUT, DELETE, OPTIONS".to_owned(),
        path => format!("{}, OPTIONS", allow(at(path)?.value)),
    };
    let mut response = Response::new(Body::default());
    *response.status_mut() = StatusCode::NO_CONTENT;
    if let Ok(allow) = HeaderValue::from_str(&allow) {
        response.headers_mut().insert(ALLOW, allow);
    }
    Ok(response)
}

fn at(path: &str) -> Result<Match<'static, '_, &'static Resource>, Problem> {
    let detail = "there is nothing at this path: /openapi.json lists all paths";
    ROUTER.at(path).map_err(|_| Problem::new(Code::NotFound, detail))
}

/// Finds the route of a request.
///
/// # Errors
/// 404 for an unknown path, 405 for a method that it does not have.
pub(crate) fn find<'a>(method: &Method, path: &'a str) -> Result<RouteMatch<'a>, Problem> {
    let found = at(path)?;
    let wanted = if method == Method::HEAD { "GET" } else { method.as_str() };
    let Some(route) = found.value.iter().find(|route| route.method == wanted) else {
        let allow = allow(found.value);
        let detail = format!("{method} is not allowed here: use {allow}");
        let allow = Some(format!("{allow}, OPTIONS"));
        return Err(Problem { allow, ..Problem::new(Code::MethodNotAllowed, detail) });
    };
    let named = found.params.iter().next().map_or("", |(_, value)| value);
    Ok(RouteMatch { route, named })
}

/// Returns which web pages may send a request; `None` if it has no route.
pub(crate) fn pages(method: &Method, path: &str) -> Option<CorsAccess> {
    find(method, path).ok().map(|found| found.route.pages)
}

#[cfg(test)]
mod tests {
    use raft_common::api::protocol::lacks_session_and_consistency;

    use super::*;
    use crate::server::endpoints::route::{RouteFlag, RouteHandler};
    use crate::server::http::query::Param;

    #[test]
    fn every_route_is_found() {
        for route in ROUTES.iter() {
            let method = Method::from_bytes(route.method.as_bytes()).unwrap();
            let path = route.path.replace("{key}", "a%2Fb/c//d").replace("{file}", "main.js");
            let path = path.replace("{id}", "a.1").replace("{name}", "app");
            let name = route.path.split('/').find(|part| part.starts_with('{')).unwrap_or_default();
            let named = [("{key}", "a%2Fb/c//d"), ("{file}", "main.js"), ("{id}", "a.1"), ("{name}", "app")];
            let named = named.iter().find(|(known, _)| *known == name).map_or("", |(_, value)| value);
            let found = find(&method, &path).unwrap();
            assert_eq!((found.route.position, found.named), (route.position, named));
            assert_eq!(
                matches!(route.run, RouteHandler::Upgrade),
                path == "/raft/stream",
                "{path} has no handler"
            );
        }
        assert_eq!(find(&Method::HEAD, "/health").unwrap().route.id, "health");
    }

    #[test]
    fn other_origins_may_use_only_the_routes_that_they_need() {
        for (method, path, allowed) in [
            (Method::POST, "/api/set", Some(CorsAccess::Both)),
            (Method::GET, "/api/set", None),
            (Method::PUT, "/api/raw/k", Some(CorsAccess::Allowed)),
            (Method::PUT, "/api/raw", Some(CorsAccess::Allowed)),
            (Method::POST, "/api/session", Some(CorsAccess::Allowed)),
            (Method::POST, "/api/txn", Some(CorsAccess::Allowed)),
            (Method::GET, "/api/watch", Some(CorsAccess::Allowed)),
            (Method::GET, "/api/members", Some(CorsAccess::Members)),
            (Method::GET, "/api/dashboard/events", Some(CorsAccess::Members)),
            (Method::POST, "/api/members", Some(CorsAccess::Own)),
            (Method::POST, "/api/tokens", Some(CorsAccess::Own)),
            (Method::POST, "/api/vote", Some(CorsAccess::Own)),
            (Method::POST, "/api/append_entries", Some(CorsAccess::Own)),
            (Method::GET, "/raft/stream", Some(CorsAccess::Own)),
            (Method::GET, "/metrics", Some(CorsAccess::Own)),
        ] {
            assert_eq!(pages(&method, path), allowed, "{method} {path}");
        }
    }

    #[test]
    fn clients_know_which_requests_have_no_session_and_no_consistency() {
        for route in ROUTES.iter().filter(|route| matches!(route.run, RouteHandler::Json(_))) {
            // Clients give a revocation an idempotency key of its own.
            let has_session = route.is(RouteFlag::Numbered) && route.path != "/api/tokens/{name}";
            let is_about_store = has_session || route.params.contains(&Param::Consistency);
            assert_eq!(lacks_session_and_consistency(route.path), !is_about_store, "{}", route.path);
        }
    }

    #[test]
    fn an_unknown_path_is_404_and_a_wrong_method_405() {
        for path in
            ["/api", "/api/set/", "/nothing", "//", "*", "/dashboard", "/dashboard/", "/dashboard/a/b"]
        {
            assert_eq!(find(&Method::GET, path).unwrap_err().code, Code::NotFound, "{path}");
        }
        for (method, path, allow) in [
            (Method::GET, "/api/set", "POST"),
            (Method::DELETE, "/api/get/k", "GET, HEAD"),
            (Method::POST, "/api/raw/k", "GET, HEAD, PUT"),
            (Method::PUT, "/api/members", "GET, HEAD, POST, DELETE"),
            (Method::DELETE, "/api/raw", "GET, HEAD, PUT"),
            (Method::GET, "/api/members/a", "DELETE"),
            (Method::CONNECT, "/health", "GET, HEAD"),
        ] {
            let problem = find(&method, path).unwrap_err();
            assert_eq!(
                (problem.code, problem.allow),
                (Code::MethodNotAllowed, Some(format!("{allow}, OPTIONS"))),
                "{method} {path}"
            );
        }
        assert_eq!(find(&Method::GET, "/api/get/").unwrap().named, "");
    }

    #[test]
    fn options_lists_the_allowed_methods() {
        for (path, allow) in [
            ("/", "GET, HEAD, OPTIONS"),
            ("/api/raw/k", "GET, HEAD, PUT, OPTIONS"),
            ("*", "GET, HEAD, POST, PUT, DELETE, OPTIONS"),
        ] {
            let response = options(path).unwrap();
            assert_eq!(response.status(), StatusCode::NO_CONTENT);
            assert_eq!(response.headers()[ALLOW], allow);
        }
        assert_eq!(options("/nothing").unwrap_err().code, Code::NotFound);
    }
}
