//! Describes the parameters, bodies and errors of each endpoint.

use raft_common::api::protocol::{MAX_LEASE, MAX_LONG_TIMEOUT_MS, MAX_TIMEOUT_MS, MAX_WAIT_MS};
use utoipa::openapi::path::{Operation, OperationBuilder, Parameter, ParameterBuilder, ParameterIn};
use utoipa::openapi::request_body::RequestBodyBuilder;
use utoipa::openapi::schema::{KnownFormat, ObjectBuilder, SchemaFormat, SchemaType, Type};
use utoipa::openapi::security::SecurityRequirement;
use utoipa::openapi::{self, HeaderBuilder, Required, ResponseBuilder};

use super::{TOKEN, field_constraints, schemas};
use crate::node::Key;
use crate::node::access::RequiredAccess;
use crate::server::endpoints::route::{BYTES, Content, JSON, Route, RouteFlag, RouteHandler, Schemas, refer};
use crate::server::http::problem::{Code, PROBLEM_JSON};
use crate::server::http::query::{MAX_TTL_MS, Param};

/// Describes the operation of a route, and adds the schemas that it refers to.
pub(super) fn describe(route: &Route, schemas: &mut Schemas) -> Operation {
    // Operation ids are unique, so the same endpoint on another path gets another id.
    let suffix = if route.is(RouteFlag::ByQuery) { "_by_query" } else { "" };
    let parameters = parameters(route);
    let mut operation = OperationBuilder::new()
        .operation_id(Some(format!("{}{suffix}", route.id)))
        .summary(Some(route.summary))
        .description((!route.details.is_empty()).then_some(route.details))
        .parameters((!parameters.is_empty()).then_some(parameters));
    if !route.takes.is_empty() {
        let mut body = RequestBodyBuilder::new().required(Some(Required::True));
        for taken in &route.takes {
            body = body.content(taken.media, content(route, taken, schemas));
        }
        operation = operation.request_body(Some(body.build()));
    }
    let (status, mut result) = match route.run {
        RouteHandler::Upgrade => {
            ("101", ResponseBuilder::new().description("The connection belongs to the members now"))
        }
        _ => ("200", ResponseBuilder::new().description("Done")),
    };
    for given in &route.gives {
        result = result.content(given.media, content(route, given, schemas));
    }
    if matches!(route.run, RouteHandler::RawGet) {
        let header = HeaderBuilder::new()
            .schema(Some(whole_number(0, u64::MAX)))
            .description(Some("The log index at which the key last changed"));
        result = result.header("Raft-Revision", header.build());
    }
    operation = operation.response(status, result);
    if route.is(RouteFlag::Conditional) && route.method == "GET" {
        let known = ResponseBuilder::new().description("The value is still the one of `If-None-Match`");
        operation = operation.response("304", known);
    }
    // Any request can be too slow, and a node on loopback refuses requests for other host names.
    let mut codes = [&route.problems[..], &[Code::Forbidden, Code::RequestTimeout]].concat();
    if !matches!(route.need, RequiredAccess::Nothing | RequiredAccess::Member) {
        codes.push(Code::Unauthorized);
        // The first one says that nothing is needed, as in a cluster without tokens.
        let needs = [SecurityRequirement::default(), SecurityRequirement::new(TOKEN, [] as [&str; 0])];
        operation = operation.securities(Some(needs));
    }
    let mut problems = by_status(&codes);
    if route.is(RouteFlag::Numbered) {
        problems.push((422, "`conflict`, where the `Idempotency-Key` was another write's".to_owned()));
    } else if route.id == "open_session" {
        problems.push((422, "`conflict`, where the name was the `Idempotency-Key` of a write".to_owned()));
    }
    problems.push((431, "`too_large`, where the URL and headers are too long".to_owned()));
    let problem = openapi::Content::new(Some(refer::<schemas::Problem>(schemas)));
    for (status, description) in problems {
        let response = ResponseBuilder::new().description(description).content(PROBLEM_JSON, problem.clone());
        operation = operation.response(status.to_string(), response);
    }
    operation.build()
}

/// Describes the parameters in the path, the query and the headers.
fn parameters(route: &Route) -> Vec<Parameter> {
    let mut all = Vec::from_iter(path_parameter(route.path));
    for param in route.params {
        let may_be_in_path = route.is(RouteFlag::AlsoByQuery) && matches!(param, Param::Key | Param::NodeId);
        if !may_be_in_path || route.is(RouteFlag::ByQuery) {
            all.push(query_parameter(*param, may_be_in_path || matches!(param, Param::Queue | Param::JobId)));
        }
    }
    if route.is(RouteFlag::Numbered) {
        all.extend(idempotency_headers());
    }
    if route.is(RouteFlag::Conditional) {
        all.extend(conditional_headers(route.method));
    }
    all
}

fn content(route: &Route, content: &Content, schemas: &mut Schemas) -> openapi::Content {
    openapi::Content::new(Some(match content.schema {
        Some(schema) => schema(route, schemas),
        // Without a schema, some generators of clients fail.
        None if content.media == JSON.media => ObjectBuilder::new().schema_type(SchemaType::AnyValue).into(),
        None if content.media == BYTES.media => {
            text().format(Some(SchemaFormat::KnownFormat(KnownFormat::Binary))).into()
        }
        None => text().into(),
    }))
}

/// Joins the codes that share a status, because OpenAPI allows one description for each status.
fn by_status(problems: &[Code]) -> Vec<(u16, String)> {
    let mut all: Vec<(u16, String)> = Vec::new();
    for code in problems {
        let more = match code {
            // These three occur together: while a node looks for a leader, it can also fail or stop.
            Code::NoLeader if problems.contains(&Code::Timeout) => {
                "`no_leader`, `shutting_down` or `failed`".into()
            }
            code => format!("`{}`", code.as_str()),
        };
        match all.iter_mut().find(|(status, _)| *status == code.status()) {
            Some((_, description)) => *description = format!("{description} or {more}"),
            None => all.push((code.status(), more)),
        }
    }
    all
}

/// Describes the parameter in a path, if it has one.
fn path_parameter(path: &str) -> Option<Parameter> {
    let (before, rest) = path.split_once('{')?;
    let (name, _) = rest.split_once('}')?;
    let (description, schema) = match (before, name) {
        (_, "key") => (
            "The key, percent-encoded. Slashes need no encoding. Browsers and HTTP libraries resolve the \
                segments `.` and `..` before they send a path: use the query parameter `key` for those.",
            key_schema(),
        ),
        ("/api/leases/", _) => ("The lease.", whole_number(1, MAX_LEASE)),
        ("/api/members/", _) => ("The member's id.", id_schema()),
        ("/api/objects/", _) => ("The object's name.", id_schema()),
        ("/api/tokens/", _) => ("The token's name.", text().min_length(Some(1))),
        (_, "file") => ("The name of the file, as in the page.", text()),
        _ => ("Percent-encoded.", text()),
    };
    Some(parameter(name, ParameterIn::Path, description, schema).required(Required::True).build())
}

fn text() -> ObjectBuilder {
    ObjectBuilder::new().schema_type(Type::String)
}

fn key_schema() -> ObjectBuilder {
    text().min_length(Some(1)).max_length(Some(Key::MAX_LEN))
}

fn id_schema() -> ObjectBuilder {
    text().pattern(Some("^[A-Za-z0-9_.-]{1,64}$"))
}

fn parameter(name: &str, place: ParameterIn, description: &str, schema: ObjectBuilder) -> ParameterBuilder {
    ParameterBuilder::new().name(name).parameter_in(place).description(Some(description)).schema(Some(schema))
}

fn header(name: &str, description: &str, schema: ObjectBuilder) -> Parameter {
    parameter(name, ParameterIn::Header, description, schema).build()
}

/// Describes the headers that compare a key with what the client knows.
fn conditional_headers(method: &str) -> Vec<Parameter> {
    if method == "GET" {
        let description = "An earlier `ETag`: 304 means that the value is the same.";
        return vec![header("If-None-Match", description, text())];
    }
    let tag = || text().pattern(Some("^(\\*|\"[0-9]{1,18}\")$"));
    vec![
        header("If-Match", "The `ETag` that the key must have, or `*` if it must be set.", tag()),
        header("If-None-Match", "`*` if the key must not be set, or an `ETag` that it must not have.", tag()),
    ]
}

fn idempotency_headers() -> [Parameter; 3] {
    let key = text().pattern(Some("^[!-~]([ -~]{0,126}[!-~])?$"));
    [
        header(
            "Idempotency-Key",
            "Without `Idempotency-Sequence`: a name for this one write, which then happens only once, \
                however often it is sent. With it: the name of the session.",
            key,
        ),
        header(
            "Idempotency-Sequence",
            "The number of this write in its session, from 1. 409 with the reason `session_expired` means \
                that the session is not open.",
            whole_number(1, u64::MAX),
        ),
        header(
            "Idempotency-Answered-Below",
            "The client has received the answers to all lower numbers, so the cluster may forget them. At \
                most `Idempotency-Sequence`.",
            whole_number(0, u64::MAX),
        ),
    ]
}

fn whole_number(min: u64, max: u64) -> ObjectBuilder {
    let format = if i32::try_from(max).is_ok() { KnownFormat::Int32 } else { KnownFormat::Int64 };
    ObjectBuilder::new()
        .schema_type(Type::Integer)
        .format(Some(SchemaFormat::KnownFormat(format)))
        .minimum(Some(min))
        .maximum(Some(max))
}

fn one_of<const N: usize>(values: [&str; N]) -> ObjectBuilder {
    text().enum_values(Some(values))
}

fn query_parameter(param: Param, is_required: bool) -> Parameter {
    const TIMEOUT: &str = "The time limit in milliseconds. After that, the answer is 503 or 504.";
    let switch = || ObjectBuilder::new().schema_type(Type::Boolean);
    let (description, schema) = match param {
        Param::Key => ("The key. `.`, `..` and slashes have no special meaning here.", key_schema()),
        Param::NodeId => ("The member's id.", id_schema()),
        Param::Consistency => (
            "`linearizable` (default) sees every write acknowledged before; `stale` returns what this node has.",
            one_of(["linearizable", "stale"]),
        ),
        Param::TimeoutMs => (TIMEOUT, whole_number(1, MAX_TIMEOUT_MS)),
        Param::LongTimeoutMs => (TIMEOUT, whole_number(1, MAX_LONG_TIMEOUT_MS)),
        Param::Prefix => ("Only keys that start with this.", text()),
        Param::Limit => ("The most keys or leases to return.", whole_number(1, u64::from(u32::MAX))),
        Param::Queue => ("The queue's name.", text()),
        Param::JobState => {
            ("The default is `failed`.", one_of(["waiting", "running", "delayed", "failed", "done"]))
        }
        Param::JobId => ("The job's ID.", text()),
        Param::WaitMs => ("How long to wait, in milliseconds.", whole_number(0, MAX_WAIT_MS.into())),
        Param::TtlMs => ("Deletes the key after this many milliseconds.", whole_number(1, MAX_TTL_MS)),
        Param::Busy => ("`true` lets idle consumers go first, also those at other nodes.", switch()),
        Param::Check => ("`true` looks for an item that is no job, and then returns at once.", switch()),
        Param::After => ("Only keys after this one.", text()),
        Param::AfterBase64 => (
            "As `after`, for a key that is not text, in base64.",
            text().pattern(Some(field_constraints::BASE64)),
        ),
        Param::AfterLease => ("Only leases after this one.", whole_number(0, u64::MAX)),
        Param::Values => ("`false` returns only keys, in `keys`.", switch()),
        Param::Truncate => (
            "Truncates binary values to this many bytes, and adds `sizes`.",
            whole_number(1, u64::from(u32::MAX)),
        ),
        Param::Force => (
            "`true` removes the member even if a majority of the remaining voters cannot be reached.",
            switch(),
        ),
        Param::KeyBase64 => (
            "A key that is not text, in base64.",
            text().min_length(Some(4)).pattern(Some(field_constraints::BASE64)),
        ),
        Param::From => ("The first key of a range.", text()),
        Param::To => ("The end of the range, which does not belong to it.", text()),
        Param::Order => ("`descending` returns the last key first.", one_of(["ascending", "descending"])),
        Param::Count => ("`true` returns only the number of keys.", switch()),
        Param::Revision => ("The revision to show, from an earlier answer.", whole_number(0, u64::MAX)),
        Param::Since => (
            "Only changes after this revision. The header `Last-Event-ID` does the same, and counts first. \
                Without either, the watch begins now.",
            whole_number(0, u64::MAX),
        ),
        Param::AfterRevision => ("The revision from the last response.", whole_number(0, u64::MAX)),
        Param::On => {
            ("The object's name. Without it, the state machine that founded the cluster.", id_schema())
        }
        Param::SinceSeq => ("Only events and samples with a higher `seq`.", whole_number(0, u64::MAX)),
        Param::Contains => ("Only keys that contain this, in capital or small letters.", text()),
        Param::Folders => ("`true` groups the keys that have a `/` after the prefix.", switch()),
        Param::Previous => ("`true` adds what each key held before.", switch()),
        Param::BytesAs => (
            "How bytes appear: with `text` (default) as a string if they are UTF-8; with `base64` always as \
                `{\"$base64\": \"…\"}`, which distinguishes them from strings.",
            one_of(["text", "base64"]),
        ),
    };
    let required = if is_required { Required::True } else { Required::False };
    parameter(param.name(), ParameterIn::Query, description, schema).required(required).build()
}
