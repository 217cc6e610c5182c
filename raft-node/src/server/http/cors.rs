//! Cross-origin rules (CORS), and protection against DNS rebinding.
//!
//! A node answers everybody who can reach its port. So a page from elsewhere could use the browser of such a
//! user to reach it. Three rules prevent this, but allow the cluster's own dashboards:
//!
//! - Requests that change something need a media type that browsers do not send to another origin without
//!   asking first. etcd's gateway and a lease's renewal take any, and look at the origin instead.
//! - Only pages from a member may send such requests, and only to the endpoints that the dashboard needs
//!   ([`OriginPolicy::preflight`], [`OriginPolicy::add_cors_headers`]). A dashboard uses other nodes when its
//!   own is down. The origins in the setting `allow_origin` may use the endpoints for clients.
//! - A node on loopback answers only to host names of this host, the cluster or those pages
//!   ([`OriginPolicy::check_request_host`]).
//!   Otherwise a page could make its own host name resolve to 127.0.0.1, and browsers would treat the node as
//!   part of that page's site.

use std::collections::BTreeSet;
use std::net::IpAddr;

use hyper::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_METHOD, HOST, HeaderMap,
    HeaderValue, ORIGIN, VARY,
};
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use tokio::sync::watch::Receiver;

use super::input::{self, MediaType};
use super::problem::{Code, Problem};
use super::response::{Body, Response};
use crate::node::Members;
use crate::settings::config::{AllowedOrigins, Config, TlsMode, is_loopback, parse_host, split_address};

/// Names of this host, as written in an origin.
const LOOPBACK: [&str; 3] = ["127.0.0.1", "localhost", "[::1]"];

/// The headers of requests that pages may send.
const ALLOWED_HEADERS: &str = "authorization, content-type, idempotency-answered-below, idempotency-key, \
                    idempotency-sequence, if-match, if-none-match, last-event-id";
/// The headers of answers that pages may read.
const EXPOSED_HEADERS: &str = "etag, raft-cluster, raft-revision, retry-after";

/// The rules of one server.
#[derive(Debug, Default)]
pub(crate) struct OriginPolicy {
    /// The configured origins of the members' pages.
    origins: BTreeSet<String>,
    /// The host names that the server answers to. `None` allows all names.
    names: Option<BTreeSet<String>>,
    /// How the addresses of the members' pages begin.
    schemes: &'static [&'static str],
    /// The current members, whose pages are allowed too. `None` for a server without a cluster.
    members: Option<Receiver<Members>>,
    /// The other pages that may use the server.
    allowed: AllowedOrigins,
}

impl OriginPolicy {
    /// Returns the rules of a node.
    pub(crate) fn of_node(config: &Config) -> OriginPolicy {
        let addresses = config.peers.values().chain(&config.advertise);
        let split = || addresses.clone().filter_map(|address| split_address(address).ok());
        let allowed = config.allow_origin.clone();
        let names = is_loopback(parse_host(&config.host).unwrap_or_default()).then(|| {
            let hosts = split().map(|(host, _)| host);
            hosts.chain(allowed.hosts().map(without_port)).map(name).collect()
        });
        let schemes: &[&str] = match config.tls.mode {
            TlsMode::Off => &["http"],
            TlsMode::Optional => &["http", "https"],
            TlsMode::Required => &["https"],
        };
        let origins = split().flat_map(|(host, port)| origins(schemes, host, port)).collect();
        OriginPolicy { origins, names, schemes, members: None, allowed }
    }

    /// Returns the rules of a server on loopback that allows only its own pages.
    pub(crate) fn local() -> OriginPolicy {
        OriginPolicy { names: Some(BTreeSet::new()), schemes: &["http"], ..OriginPolicy::default() }
    }

    /// Also allows the pages of current members.
    pub(crate) fn following(self, members: Receiver<Members>) -> OriginPolicy {
        OriginPolicy { members: Some(members), ..self }
    }

    /// Whether the address of any current member satisfies the condition.
    fn any_member(&self, satisfies: impl Fn(&str, u16) -> bool) -> bool {
        self.members.as_ref().is_some_and(|members| {
            let members = members.borrow();
            let mut addresses =
                members.members.iter().filter_map(|member| split_address(&member.address).ok());
            addresses.any(|(host, port)| satisfies(host, port))
        })
    }

    /// Handles a browser that asks whether a page may send a request. Returns `None` if the request is
    /// something else, or if the page may not. `pages` tells which pages may use a method of the path.
    pub(crate) fn preflight(
        &self,
        parts: &Parts,
        pages: impl Fn(&Method) -> Option<CorsAccess>,
    ) -> Option<Response> {
        if parts.method != Method::OPTIONS {
            return None;
        }
        let headers = &parts.headers;
        let method = Method::from_bytes(headers.get(ACCESS_CONTROL_REQUEST_METHOD)?.as_bytes()).ok()?;
        let origin = self.permitted(pages(&method)?, headers)?;
        let mut response = Response::new(Body::default());
        *response.status_mut() = StatusCode::NO_CONTENT;
        let result = response.headers_mut();
        result.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        // Only this one: other methods of the path may be for fewer pages.
        result.insert(ACCESS_CONTROL_ALLOW_METHODS, headers[ACCESS_CONTROL_REQUEST_METHOD].clone());
        result.insert(ACCESS_CONTROL_ALLOW_HEADERS, HeaderValue::from_static(ALLOWED_HEADERS));
        result.insert(ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static("600"));
        result.insert(VARY, HeaderValue::from_static("origin"));
        Some(response)
    }

    /// Adds the headers that allow a page to read the response, if it may use the endpoint.
    pub(crate) fn add_cors_headers(&self, pages: CorsAccess, headers: &HeaderMap, response: &mut Response) {
        if let Some(origin) = self.permitted(pages, headers) {
            let result = response.headers_mut();
            result.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
            result.insert(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static(EXPOSED_HEADERS));
            result.insert(VARY, HeaderValue::from_static("origin"));
        }
    }

    /// Returns the request's origin if pages from there may use the endpoint.
    fn permitted(&self, pages: CorsAccess, headers: &HeaderMap) -> Option<HeaderValue> {
        let origin = headers.get(ORIGIN)?;
        let text = origin.to_str().ok()?;
        let may = match pages {
            CorsAccess::Own => false,
            CorsAccess::Members => self.is_members(text),
            CorsAccess::Allowed => self.allowed.has(text),
            CorsAccess::Both => self.allowed.has(text) || self.is_members(text),
        };
        may.then(|| origin.clone())
    }

    /// Refuses a request from a page that is neither a member's nor allowed. This is for endpoints that
    /// accept any media type.
    ///
    /// # Errors
    /// 403.
    pub(crate) fn check_origin(&self, headers: &HeaderMap) -> Result<(), Problem> {
        if headers.contains_key(ORIGIN) && self.permitted(CorsAccess::Both, headers).is_none() {
            let detail = "pages of this origin may not use the node: name it with --allow-origin";
            return Err(Problem::new(Code::Forbidden, detail));
        }
        Ok(())
    }

    /// As [`OriginPolicy::check_origin`], for a POST without a body, which needs no media type. It also
    /// admits a page that shares its origin with the node behind a proxy, which the node does not know: the
    /// browser says so, or has sent JSON's media type.
    ///
    /// # Errors
    /// 403.
    pub(crate) fn check_empty_post(&self, headers: &HeaderMap) -> Result<(), Problem> {
        let is_same_origin = || headers.get("sec-fetch-site").is_some_and(|site| site == "same-origin");
        let is_json = || input::media(headers, [MediaType::Json.name()].into_iter()).is_ok();
        self.check_origin(headers)
            .or_else(|refusal| if is_same_origin() || is_json() { Ok(()) } else { Err(refusal) })
    }

    fn is_members(&self, origin: &str) -> bool {
        let is_one_of =
            |host: &str, port| origins(self.schemes, host, port).iter().any(|known| known == origin);
        self.origins.contains(origin) || self.any_member(is_one_of)
    }

    /// Refuses a request for a host name that does not belong to this server.
    ///
    /// # Errors
    /// 403.
    pub(crate) fn check_request_host(&self, parts: &Parts) -> Result<(), Problem> {
        let Some(names) = &self.names else { return Ok(()) };
        let host = parts.uri.authority().map(|authority| authority.as_str());
        let host = host.or_else(|| parts.headers.get(HOST)?.to_str().ok());
        // Browsers always send the name, so a request without one is not from a browser.
        let Some(host) = host else { return Ok(()) };
        let bare = without_port(host);
        // No host name ends in a number, so browsers take such a text for an IPv4 address, or refuse it.
        let is_number = bare.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
        if is_number || bare.parse::<IpAddr>().is_ok() || !bare.contains('.') {
            return Ok(());
        }
        let bare = name(bare);
        let is_known = names.contains(&bare) || self.any_member(|host, _| name(host) == bare);
        if bare == "localhost" || bare.ends_with(".localhost") || is_known {
            return Ok(());
        }
        let shown: String = bare.chars().take(80).collect();
        Err(Problem::new(
            Code::Forbidden,
            format!(
                "this server listens on loopback and is not known as {shown:?}: use localhost, an IP \
                 address, or a name from --peers or --allow-origin"
            ),
        ))
    }
}

/// The pages that may use an endpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum CorsAccess {
    /// Only those of this server.
    #[default]
    Own,
    /// Also the dashboards that other members serve.
    Members,
    /// Also those that the setting `allow_origin` names.
    Allowed,
    /// All of these.
    Both,
}

/// Returns the origins of pages from an address. Loopback has several names.
fn origins(schemes: &[&str], host: &str, port: u16) -> Vec<String> {
    let host = host.to_ascii_lowercase();
    let hosts = if is_loopback(&host) {
        let mut hosts: Vec<String> = LOOPBACK.iter().map(ToString::to_string).collect();
        if !host.contains(':') && !hosts.contains(&host) {
            hosts.push(host);
        }
        hosts
    } else if host.contains(':') {
        vec![format!("[{host}]")]
    } else {
        vec![host]
    };
    let origin = |scheme: &&str, host: &String| match (*scheme, port) {
        ("http", 80) | ("https", 443) => format!("{scheme}://{host}"),
        _ => format!("{scheme}://{host}:{port}"),
    };
    schemes.iter().flat_map(|scheme| hosts.iter().map(move |host| origin(scheme, host))).collect()
}

/// Normalizes a host name for comparisons.
fn name(host: &str) -> String {
    host.trim_end_matches('.').to_ascii_lowercase()
}

/// Returns the host of `HOST:PORT`, without the brackets of an IPv6 address.
fn without_port(host: &str) -> &str {
    if let Some((address, _)) = host.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        return address;
    }
    host.rsplit_once(':').map_or(host, |(host, _)| host)
}

#[cfg(test)]
mod tests {
    use hyper::Request;

    use super::*;
    use crate::settings::config::parse_peers;
    use raft_core::types::NodeId;

    fn origins(change: impl FnOnce(&mut Config)) -> OriginPolicy {
        let mut config = Config::new(NodeId::new("node_0").unwrap(), 12000);
        change(&mut config);
        OriginPolicy::of_node(&config)
    }

    fn peers(text: &'static str) -> impl FnOnce(&mut Config) {
        move |config| config.peers = parse_peers(text).unwrap()
    }

    fn request(method: &str, path: &str, headers: &[(&str, &str)]) -> Request<()> {
        let request = Request::builder().method(method).uri(path);
        headers.iter().fold(request, |request, (name, value)| request.header(*name, *value)).body(()).unwrap()
    }

    #[test]
    fn only_the_origins_of_members_are_allowed() {
        let origins =
            origins(peers("node_0=127.0.0.1:12000,node_1=127.0.0.1:12001,c=Db.Example:80,d=[fe80::1]:7"));
        let asks = |origin: &str| {
            let request = request("GET", "/", &[("origin", origin)]);
            origins.permitted(CorsAccess::Both, request.headers()).is_some()
        };
        for member in [
            "http://127.0.0.1:12000",
            "http://localhost:12001",
            "http://[::1]:12001",
            "http://db.example",
            "http://[fe80::1]:7",
        ] {
            assert!(asks(member), "{member}");
        }
        for stranger in [
            "null",
            "http://127.0.0.1",
            "http://127.0.0.1:12003",
            "https://127.0.0.1:12000",
            "http://127.0.0.1:12000.evil.example",
            "http://evil.example:12000",
            "http://localhost:80",
            "http://127.0.0.2:12000",
            "*",
            "",
        ] {
            assert!(!asks(stranger), "{stranger}");
        }
    }

    #[test]
    fn a_preflight_is_answered_for_members_and_for_what_the_dashboard_needs() {
        let origins = origins(|_| {});
        let ask = |pages: Option<CorsAccess>, origin| {
            let headers = [("origin", origin), ("access-control-request-method", "POST")];
            origins.preflight(&request("OPTIONS", "/api/set", &headers).into_parts().0, |_| pages)
        };
        let member = "http://localhost:12001";
        let yes = ask(Some(CorsAccess::Both), member).expect("a member's page may set");
        assert_eq!(yes.status(), 204);
        assert_eq!(yes.headers()[ACCESS_CONTROL_ALLOW_ORIGIN], member);
        assert_eq!(yes.headers()[VARY], "origin");
        let allowed = yes.headers()[ACCESS_CONTROL_ALLOW_HEADERS].to_str().unwrap();
        assert!(allowed.starts_with("authorization, content-type, "), "{allowed}");
        for (pages, origin) in [
            (Some(CorsAccess::Both), "http://evil.example"),
            (Some(CorsAccess::Both), "http://localhost:8080"),
            (Some(CorsAccess::Allowed), member),
            (Some(CorsAccess::Own), member),
            (None, member),
        ] {
            assert!(ask(pages, origin).is_none(), "{pages:?} from {origin}");
        }
        let plain = request("OPTIONS", "/api/set", &[("origin", member)]);
        let response = origins.preflight(&plain.into_parts().0, |_| Some(CorsAccess::Both));
        assert!(response.is_none(), "no method was asked about");
    }

    #[test]
    fn responses_name_the_allowed_origin() {
        let origins = origins(|_| {});
        let result = |pages, origin| {
            let mut response = Response::new(Body::default());
            origins.add_cors_headers(
                pages,
                request("GET", "/", &[("origin", origin)]).headers(),
                &mut response,
            );
            response.headers().get(ACCESS_CONTROL_ALLOW_ORIGIN).cloned()
        };
        let member = "http://127.0.0.1:12002";
        assert_eq!(result(CorsAccess::Members, member).unwrap(), member);
        assert_eq!(result(CorsAccess::Own, member), None);
        assert_eq!(result(CorsAccess::Members, "http://evil.example"), None);
    }

    #[test]
    fn configured_origins_may_use_the_client_api() {
        let allowing = |given: &str| origins(|config| config.allow_origin = given.parse().unwrap());
        let some = allowing("http://localhost:5173,https://app.example");
        let all = allowing("*");
        let may = |origins: &OriginPolicy, pages, origin| {
            let request = request("GET", "/", &[("origin", origin)]);
            origins.permitted(pages, request.headers()).is_some_and(|found| found == origin)
        };
        for pages in [CorsAccess::Both, CorsAccess::Allowed] {
            assert!(may(&some, pages, "http://localhost:5173"), "{pages:?}");
            assert!(may(&all, pages, "null"), "{pages:?}");
            assert!(!may(&some, pages, "http://localhost:5174"), "{pages:?}");
        }
        for pages in [CorsAccess::Own, CorsAccess::Members] {
            assert!(!may(&all, pages, "https://app.example"), "{pages:?}");
        }
        let named = |origins: &OriginPolicy, host| {
            origins.check_request_host(&request("GET", "/", &[("host", host)]).into_parts().0).is_ok()
        };
        assert!(named(&some, "app.example"), "a proxy passes the name on");
        assert!(!named(&some, "other.example") && !named(&all, "app.example"));
    }

    #[test]
    fn on_loopback_a_foreign_host_name_is_refused() {
        let local = origins(peers("node_0=127.0.0.1:12000,b=Raft.Example:12001"));
        let check = |origins: &OriginPolicy, host: &str| {
            let (parts, ()) = request("GET", "/", &[("host", host)]).into_parts();
            origins.check_request_host(&parts).is_ok()
        };
        for good in [
            "127.0.0.1:12000",
            "10.1.2.3",
            "[::1]:12000",
            "localhost:12000",
            "LOCALHOST",
            "a.localhost:1",
            "h",
            "raft.example:12000",
            "RAFT.example.:12000",
        ] {
            assert!(check(&local, good), "{good}");
        }
        for bad in
            ["evil.example:12000", "127.0.0.1.evil.example", "raft.example.evil", "localhost.evil.example"]
        {
            assert!(!check(&local, bad), "{bad}");
        }
        let wide = origins(|config| config.host = "0.0.0.0".into());
        assert!(check(&wide, "balancer.example"), "beyond loopback there are names this node cannot know");
        let (parts, ()) = request("GET", "http://evil.example/", &[("host", "localhost")]).into_parts();
        assert!(local.check_request_host(&parts).is_err());
    }
}
