//! The description of an endpoint in [`ROUTES`](super::routes::ROUTES), and its builder functions.

use std::pin::Pin;

use raft_core::access::TokenRole;
use utoipa::ToSchema;
use utoipa::openapi::{Ref, RefOr, Schema};

use super::dispatch::RequestContext;
use super::json_request::{JsonRequest, JsonResult};
use crate::node::access::RequiredAccess;
use crate::server::dashboard::DashboardResource;
use crate::server::http::cors::CorsAccess;
use crate::server::http::input::MediaType;
use crate::server::http::problem::{Code, Problem};
use crate::server::http::query::Param;
use crate::server::http::response::Response;

/// An endpoint. The router, the checks of access, the standalone dashboard, the metrics and `/openapi.json`
/// all follow from it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Route {
    /// The position in the table.
    pub(crate) position: usize,
    pub(crate) method: &'static str,
    /// The path in OpenAPI's form. `{key}` matches the rest of the path, including slashes.
    pub(crate) path: &'static str,
    /// The operation's id in OpenAPI.
    pub(crate) id: &'static str,
    pub(crate) summary: &'static str,
    pub(crate) details: &'static str,
    /// The query parameters. A request with any other is refused.
    pub(crate) params: &'static [Param],
    /// The bodies that a request may have.
    pub(crate) takes: Vec<Content>,
    /// The bodies that a response may have.
    pub(crate) gives: Vec<Content>,
    pub(crate) problems: Vec<Code>,
    pub(crate) need: RequiredAccess,
    pub(crate) pages: CorsAccess,
    pub(crate) flags: Vec<RouteFlag>,
    pub(crate) run: RouteHandler,
}

/// A property that only some endpoints have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RouteFlag {
    /// With the `Idempotency-…` headers, a retried request takes effect only once.
    Numbered,
    /// The endpoint compares the key's revision with `If-Match` or `If-None-Match`.
    Conditional,
    /// The response is a page of a listing. The request waits until there is memory for a full page.
    Listing,
    /// The response is a stream, or the connection changes its protocol.
    Stream,
    /// The request waits for an event, so its duration says nothing about the node's speed.
    LongPoll,
    /// The node answers even if it has no free connection slot. Requests in flight may wait for other
    /// members, and operators must be able to ask how the node is.
    Urgent,
    /// The standalone dashboard passes the request to a node.
    Relayed,
    /// The path's last part may be a query parameter instead: some clients and proxies resolve `.` and `..`
    /// in a path (RFC 3986 §5.2.4), which would select another key.
    AlsoByQuery,
    /// This is the second row of an endpoint with [`RouteFlag::AlsoByQuery`].
    ByQuery,
}

/// The work of a handler.
pub(crate) type HandlerFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;
/// A handler that needs no HTTP. So it also answers the program in which the node runs.
pub(crate) type JsonHandler = for<'a> fn(JsonRequest<'a>) -> HandlerFuture<'a, JsonResult>;
/// A handler that reads headers, or answers with more than a JSON document.
pub(crate) type HttpHandler =
    for<'a> fn(&'a mut RequestContext<'_>) -> HandlerFuture<'a, Result<Response, Problem>>;

/// What answers a request. The four most frequent requests have variants of their own, which need no box.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum RouteHandler {
    Json(JsonHandler),
    Http(HttpHandler),
    Set,
    Get,
    RawPut,
    RawGet,
    /// A part of the dashboard, which the standalone server has too.
    Page(DashboardResource),
    /// The connection becomes a stream between two members.
    #[default]
    Upgrade,
}

/// The named schemas of the OpenAPI document.
pub(crate) type Schemas = Vec<(String, RefOr<Schema>)>;

/// The media type and the schema of a body.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Content {
    pub(crate) media: &'static str,
    /// Returns the schema, and adds the named schemas that it refers to. `None` allows any body of the type.
    pub(crate) schema: Option<fn(&Route, &mut Schemas) -> RefOr<Schema>>,
}

/// Any JSON value.
pub(crate) const JSON: Content = any(MediaType::Json.name());
/// Any bytes.
pub(crate) const BYTES: Content = any(MediaType::OctetStream.name());

/// Any body of this media type.
pub(crate) const fn any(media: &'static str) -> Content {
    Content { media, schema: None }
}

/// A `T` in JSON.
pub(crate) fn json<T: ToSchema>() -> Content {
    Content { schema: Some(|_, schemas| refer::<T>(schemas)), ..JSON }
}

/// Server-sent events, each with a `T` in JSON.
pub(crate) fn events<T: ToSchema>() -> Content {
    Content { media: "text/event-stream", ..json::<T>() }
}

/// Adds the schema of `T` and those of its parts. Returns a reference to it.
pub(crate) fn refer<T: ToSchema>(schemas: &mut Schemas) -> RefOr<Schema> {
    schemas.push((T::name().into_owned(), T::schema()));
    T::schemas(schemas);
    Ref::from_schema_name(T::name()).into()
}

/// Begins a row with the defaults. `at` is the method and the path, such as `GET /health`.
pub(crate) fn row(at: &'static str, id: &'static str, summary: &'static str) -> Route {
    let (method, path) = at.split_once(' ').expect("a method and a path");
    Route { method, path, id, summary, ..Route::default() }
}

/// Begins the row of a read that needs no leader.
pub(crate) fn report(at: &'static str, id: &'static str, summary: &'static str) -> Route {
    row(at, id, summary).need(RequiredAccess::Token(TokenRole::Read)).problems(&[Code::BadRequest])
}

/// Begins the row of a read that needs a leader, unless it may be stale.
pub(crate) fn read(at: &'static str, id: &'static str, summary: &'static str) -> Route {
    report(at, id, summary)
        .pages(CorsAccess::Allowed)
        .params(&[Param::Consistency, Param::TimeoutMs])
        .problems(&[Code::TooLarge, Code::Overloaded, Code::NoLeader, Code::Timeout])
}

/// Begins the row of an operator's change of the cluster.
pub(crate) fn order(at: &'static str, id: &'static str, summary: &'static str) -> Route {
    row(at, id, summary)
        .params(&[Param::TimeoutMs])
        .problems(&[Code::BadRequest, Code::TooLarge, Code::UnsupportedMediaType, Code::Overloaded])
        .problems(&[Code::Conflict, Code::OtherStateMachine, Code::NoLeader, Code::DiskFull, Code::Timeout])
}

/// Begins the row of a client's write.
pub(crate) fn write(at: &'static str, id: &'static str, summary: &'static str) -> Route {
    steps(at, id, summary).flags(&[RouteFlag::Numbered])
}

/// Begins the row of a client's change that first reads, so it cannot be numbered. It can be repeated.
pub(crate) fn steps(at: &'static str, id: &'static str, summary: &'static str) -> Route {
    order(at, id, summary).need(RequiredAccess::Token(TokenRole::Write)).pages(CorsAccess::Allowed)
}

/// Begins the row of a write that may have a lease or a condition.
pub(crate) fn change(at: &'static str, id: &'static str, summary: &'static str) -> Route {
    write(at, id, summary).problems(&[Code::LeaseNotFound, Code::ConditionFailed])
}

impl Route {
    pub(crate) fn details(self, details: &'static str) -> Route {
        Route { details, ..self }
    }

    pub(crate) fn params(self, params: &'static [Param]) -> Route {
        Route { params, ..self }
    }

    /// Sets the bodies of requests and those of responses.
    pub(crate) fn bodies(self, takes: &[Content], gives: &[Content]) -> Route {
        Route { takes: takes.to_vec(), ..self.gives(gives) }
    }

    pub(crate) fn gives(self, gives: &[Content]) -> Route {
        Route { gives: gives.to_vec(), ..self }
    }

    pub(crate) fn need(self, need: RequiredAccess) -> Route {
        Route { need, ..self }
    }

    pub(crate) fn pages(self, pages: CorsAccess) -> Route {
        Route { pages, ..self }
    }

    /// Adds to the problems that the row has.
    pub(crate) fn problems(mut self, more: &[Code]) -> Route {
        self.problems.extend(more);
        self
    }

    /// Adds to the marks that the row has.
    pub(crate) fn flags(mut self, more: &[RouteFlag]) -> Route {
        self.flags.extend(more);
        self
    }

    pub(crate) fn run(self, run: RouteHandler) -> Route {
        Route { run, ..self }
    }

    pub(crate) fn json(self, handler: JsonHandler) -> Route {
        self.run(RouteHandler::Json(handler))
    }

    pub(crate) fn http(self, handler: HttpHandler) -> Route {
        self.run(RouteHandler::Http(handler))
    }

    pub(crate) fn is(&self, mark: RouteFlag) -> bool {
        self.flags.contains(&mark)
    }

    /// The media types of the bodies that a request may have.
    pub(super) fn media(&self) -> impl Iterator<Item = &'static str> + Clone {
        self.takes.iter().map(|content| content.media)
    }

    /// Returns the row for the path without its last part, if that part may be in the query.
    pub(super) fn by_query(&self) -> Option<Route> {
        let (path, _) = self.path.rsplit_once('/').filter(|_| self.is(RouteFlag::AlsoByQuery))?;
        Some(Route { path, ..self.clone() }.flags(&[RouteFlag::ByQuery]))
    }
}
