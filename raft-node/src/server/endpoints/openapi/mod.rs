//! The OpenAPI 3.1 description of the HTTP API.

mod field_constraints;
pub(super) mod history;
pub(super) mod operation_schemas;
mod operations;
pub(super) mod schemas;

use std::sync::OnceLock;

use bytes::Bytes;
use utoipa::OpenApi;
use utoipa::openapi::path::{HttpMethod, PathItem, PathsBuilder};
use utoipa::openapi::security::{HttpAuthScheme, HttpBuilder, SecurityScheme};

use super::route::refer;
use super::routes::ROUTES;
use crate::api::readiness::Readiness;
use crate::server::http::problem::Problem;
use crate::server::http::response::{self, Response};

/// How the document calls access tokens.
const TOKEN: &str = "token";

#[derive(OpenApi)]
#[openapi(info(
    title = "Raft node",
    description = "A key-value store replicated by Raft. Any node accepts any request: a follower \
            forwards writes and linearizable reads to the leader. Errors are `application/problem+json`. On \
            every path, a malformed request is answered with 400 `bad_request`, a URL or head that is too \
            long with 414 or 431, and a method that the path does not have with 405 `method_not_allowed`."
))]
struct ApiInfo;

/// `GET /openapi.json`.
pub(super) async fn answer() -> Result<Response, Problem> {
    Ok(response::json(document()))
}

/// Returns the document. It never changes, so it is created only once.
fn document() -> Bytes {
    static DOCUMENT: OnceLock<Bytes> = OnceLock::new();
    let write = || {
        let mut document = serde_json::to_value(describe()).expect("a description in memory");
        for (name, shape) in operation_schemas::all() {
            document["components"]["schemas"][name] = operation_schemas::schema(&shape);
        }
        let readiness = serde_json::json!({"$ref": "#/components/schemas/Readiness"});
        document["components"]["schemas"]["Status"]["properties"]["readiness"] = readiness;
        field_constraints::add(&mut document);
        document.to_string().into()
    };
    DOCUMENT.get_or_init(write).clone()
}

fn describe() -> utoipa::openapi::OpenApi {
    let mut api = ApiInfo::openapi();
    let mut schemas = Vec::new();
    // A field of the status, which the type `Status` lacks.
    refer::<Readiness>(&mut schemas);
    let mut paths = PathsBuilder::new();
    for route in ROUTES.iter() {
        let method = match route.method {
            "GET" => HttpMethod::Get,
            "PUT" => HttpMethod::Put,
            "DELETE" => HttpMethod::Delete,
            _ => HttpMethod::Post,
        };
        paths = paths.path(route.path, PathItem::new(method, operations::describe(route, &mut schemas)));
    }
    api.paths = paths.build();
    let token = HttpBuilder::new().scheme(HttpAuthScheme::Bearer).description(Some(
        "An access token. Only nodes that were started with `--token-file`, and clusters with such nodes, \
         ask for one.",
    ));
    let components = api.components.get_or_insert_default();
    components.schemas.extend(schemas);
    components.add_security_scheme(TOKEN, SecurityScheme::Http(token.build()));
    api
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};
    use std::time::{Duration, Instant};

    use raft_core::replica::MigrationState;
    use raft_core::replica::{Refused, Reply, SnapshotPart, SnapshotProgress};
    use raft_core::types::{ClusterId, Level, LogIndex, NodeId, StateHash, Term};
    use serde::Serialize;
    use serde::de::DeserializeOwned;
    use serde_json::Value;

    use super::*;
    use crate::api::metrics::NodeMetrics;
    use crate::api::readiness::{ObjectReadiness, StatusReport};
    use crate::client;
    use crate::node::watchers::WatchMetrics;
    use crate::node::{
        AppendOutcome, Explanation, LoopLatency, MachineStatus, MemberStatus, Members, ObjectStatus,
        PeerStatus, Reason, Role, Status,
    };
    use crate::server::endpoints::limit_metrics::LimitUsage;
    use crate::server::endpoints::metrics::MetricsInput;
    use crate::server::endpoints::request_metrics::RequestMetrics;
    use crate::server::http::problem::Code;

    fn parsed() -> Value {
        serde_json::from_slice(&document()).unwrap()
    }

    fn names(object: &Value) -> BTreeSet<String> {
        object.as_object().unwrap().keys().cloned().collect()
    }

    #[test]
    fn every_route_is_described_and_nothing_else() {
        let document = parsed();
        assert_eq!(document["openapi"], "3.1.0");
        let described: BTreeSet<String> = document["paths"]
            .as_object()
            .unwrap()
            .iter()
            .flat_map(|(path, item)| names(item).into_iter().map(move |method| format!("{method} {path}")))
            .collect();
        let routes =
            ROUTES.iter().map(|route| format!("{} {}", route.method.to_lowercase(), route.path)).collect();
        assert_eq!(described, routes);
    }

    #[test]
    fn every_reference_resolves_and_every_schema_is_used() {
        let text = String::from_utf8(document().to_vec()).unwrap();
        let used: BTreeSet<String> = text
            .split("\"#/components/schemas/")
            .skip(1)
            .map(|rest| rest.split('"').next().unwrap().to_owned())
            .collect();
        assert_eq!(used, names(&parsed()["components"]["schemas"]));
    }

    /// Calls `check` for each schema of a whole number.
    fn each_number(part: &Value, check: &mut impl FnMut(&Value)) {
        match part {
            Value::Array(parts) => parts.iter().for_each(|part| each_number(part, check)),
            Value::Object(fields) => {
                // What stands there is a rule, of which no generator makes a type.
                let described = fields.iter().filter(|(name, _)| *name != "then");
                described.for_each(|(_, part)| each_number(part, check));
                if fields.get("type").is_some_and(|kind| kind.to_string().contains("\"integer\"")) {
                    check(part);
                }
            }
            _ => {}
        }
    }

    #[test]
    fn integer_formats_cover_every_value() {
        let mut count = 0;
        each_number(&parsed(), &mut |schema| {
            count += 1;
            let is_long = schema["maximum"].as_u64().is_some_and(|max| i32::try_from(max).is_err());
            let format = schema["format"].as_str();
            assert!(format == Some("int64") || (format == Some("int32") && !is_long), "{schema}");
        });
        assert!(count > 100, "{count}");
    }

    #[test]
    fn operations_have_distinct_names_and_responses() {
        let document = parsed();
        let mut ids = BTreeSet::new();
        for route in ROUTES.iter() {
            let operation = &document["paths"][route.path][route.method.to_lowercase()];
            assert!(ids.insert(operation["operationId"].as_str().unwrap().to_owned()), "{}", route.path);
            assert!(operation["summary"].is_string());
            assert!(!names(&operation["responses"]).is_empty());
            let described = operation["parameters"].as_array().is_some_and(|all| {
                all.iter().any(|parameter| parameter["name"] == "key" && parameter["in"] == "path")
            });
            assert_eq!(described, route.path.contains("{key}"));
        }
    }

    /// Checks that the schema has all fields of a real document, and that no required field is missing.
    fn fits(document: &Value, schema: &str) {
        let api = parsed();
        let schema = &api["components"]["schemas"][schema];
        let there = names(document);
        let known = names(&schema["properties"]);
        assert!(there.is_subset(&known), "not described: {:?}", there.difference(&known));
        for required in schema["required"].as_array().unwrap() {
            assert!(there.contains(required.as_str().unwrap()), "not there: {required}");
        }
    }

    fn status() -> Status {
        let id = NodeId::new("a").unwrap();
        let peer = PeerStatus {
            match_index: LogIndex(1),
            next_index: LogIndex(2),
            agreed_index: LogIndex(1),
            last_contact_ms: None,
            reachable: true,
            state: "snapshot",
            lag: 8,
            snapshot: Some(SnapshotPart { index: LogIndex(9), bytes: 70 }),
        };
        Status {
            node_id: id.clone(),
            state: Role::PreCandidate,
            term: Term(1),
            leader_id: None,
            leader_address: None,
            voted_for: None,
            commit_index: LogIndex(1),
            last_applied: LogIndex(1),
            applied_hash: StateHash(1),
            last_log_index: LogIndex(1),
            last_log_term: Term(1),
            log_length: 1,
            snapshot_index: LogIndex(0),
            first_log_index: LogIndex(1),
            state_machine: Some(MachineStatus { name: "bank".into(), version: 1, latest_version: 2 }),
            objects: vec![ObjectStatus {
                name: "bank".into(),
                version: 1,
                latest_version: 2,
                last_applied: LogIndex(1),
                waiting: 3,
            }],
            keys: 0,
            uptime_ms: 1500,
            version: "1",
            level: Level::FIRST,
            latest_level: Level::LATEST,
            cluster_id: Some(ClusterId(1)),
            failed: None,
            diverged_index: None,
            members: vec![MemberStatus {
                node_id: id.clone(),
                address: "h:1".into(),
                role: "voter",
                priority: 0,
            }],
            snapshots: SnapshotProgress {
                taken: 4,
                bytes: 1000,
                took: Duration::from_millis(250),
                problem: Some("no room".to_owned()),
                receiving: Some(SnapshotPart { index: LogIndex(9), bytes: 71 }),
                ..SnapshotProgress::default()
            },
            problems: explanation().reasons,
            peers: BTreeMap::from([(id, peer)]),
        }
    }

    fn explanation() -> Explanation {
        let reason = Reason::new("lagging", "x".to_owned(), "y");
        Explanation { ok: false, summary: "x".into(), headline: None, reasons: vec![reason] }
    }

    #[test]
    fn responses_match_their_schemas() {
        let report = StatusReport { status: status(), readiness: Readiness::default() };
        let mut status_json = serde_json::to_value(report).unwrap();
        fits(&status_json["readiness"], "Readiness");
        fits(&status_json, "Status");
        fits(&status_json["members"][0], "Member");
        fits(&serde_json::to_value(Members::default()).unwrap(), "Members");
        fits(&status_json["peers"]["a"], "Peer");
        assert_eq!(status_json["applied_hash"], "0000000000000001");
        status_json["failed"] = "x".into();
        status_json["diverged_index"] = 64.into();
        fits(&status_json, "Status");
        let explanation = serde_json::to_value(explanation()).unwrap();
        fits(&explanation, "Explanation");
        fits(&explanation["reasons"][0], "Reason");
        let outcome = AppendOutcome { term: Term(1), success: true, match_index: LogIndex(1) };
        fits(&serde_json::to_value(outcome).unwrap(), "AppendEntriesAnswer");
        let problem = Problem::new(Code::Timeout, "x").document();
        fits(&serde_json::from_slice(&problem).unwrap(), "Problem");
    }

    /// Checks that the client's type for a report has all its fields.
    fn is_read<T: Serialize + DeserializeOwned>(report: impl Serialize) {
        let report = serde_json::to_value(report).unwrap();
        let read: T = serde_json::from_value(report.clone()).unwrap();
        assert_eq!(serde_json::to_value(read).unwrap(), report);
    }

    #[test]
    fn clients_read_all_that_nodes_report() {
        let diverged = Status { failed: Some("x".into()), diverged_index: Some(LogIndex(64)), ..status() };
        let object = ObjectReadiness { migration: MigrationState::Due, starting: true };
        let readiness = Readiness { objects: [("a".to_owned(), object)].into(), ..Readiness::default() };
        let mut document = serde_json::to_value(StatusReport { status: diverged, readiness }).unwrap();
        is_read::<client::Readiness>(document.as_object_mut().unwrap().remove("readiness"));
        is_read::<client::Status>(document);
        is_read::<client::Explanation>(explanation());
    }

    #[test]
    fn metrics_follow_the_status() {
        let requests = RequestMetrics::new();
        let metrics = NodeMetrics::new(Duration::ZERO);
        requests.count(
            ROUTES.iter().find(|route| route.id == "set"),
            hyper::StatusCode::OK,
            Some(Duration::from_millis(3)),
        );
        requests.count(None, hyper::StatusCode::NOT_FOUND, Some(Duration::ZERO));
        metrics.synced(Duration::from_millis(2));
        metrics.submitted.set(9);
        metrics.persisted.set(7);
        metrics.answered(&Reply::Refused(Refused::Unknown), Duration::ZERO, Instant::now());
        let observed = MetricsInput {
            resident: None,
            status: &status(),
            loop_latency: &LoopLatency::new(),
            metrics: &metrics,
            requests: &requests,
            etcd_calls: &[],
            limits: &[LimitUsage { name: "keys", max: 0, used: 7, refused: 8 }],
            history_age: Default::default(),
            connections: 3,
            watchers: WatchMetrics::default(),
            backlog: 5,
            expires: Some(1_806_552_097),
            is_refused: true,
        };
        let text = observed.render();
        for line in [
            "raft_http_requests_total{method=\"POST\",route=\"/api/set\",status=\"2xx\"} 1",
            "raft_http_requests_total{method=\"other\",route=\"other\",status=\"4xx\"} 1",
            "raft_http_responses_total{method=\"other\",route=\"other\",code=\"404\"} 1",
            "raft_http_request_duration_seconds_count{method=\"POST\",route=\"/api/set\"} 1",
            "raft_http_request_duration_seconds_bucket{le=\"0.005\",method=\"POST\",route=\"/api/set\"} 1",
            "raft_http_connections 3",
            "raft_limit_used{limit=\"keys\"} 7",
            "raft_limit_refused_total{limit=\"keys\"} 8",
            "raft_problem{code=\"lagging\",member=\"\"} 1",
            "raft_proposals_total{result=\"unknown\"} 1",
            "raft_commit_duration_seconds_count 0",
            "raft_fsync_duration_seconds_sum 0.002",
            "raft_elections_total 0",
            "raft_queue_length{queue=\"events\"} 5",
            "raft_queue_length{queue=\"disk\"} 2",
            "raft_peer_lag_entries{peer=\"a\"} 8",
            "raft_peer_reachable{peer=\"a\"} 1",
            "raft_is_leader 0",
            "raft_term 1",
            "raft_certificate_expiry_timestamp_seconds 1806552097",
            "raft_certificate_failed 1",
            "raft_commit_index 1",
            "raft_diverged 0",
            "raft_peer_agreed_index{peer=\"a\"} 1",
            "raft_peer_snapshot_bytes{peer=\"a\"} 70",
            "raft_snapshot_receiving_bytes 71",
            "raft_snapshots_taken 4",
            "raft_longest_turn_seconds 0.0",
            "raft_turn_seconds_count 0",
            "raft_uptime_seconds 1.5",
            "raft_snapshot_bytes 1000",
            "raft_snapshot_taking 0",
            "raft_snapshot_failed 1",
            "raft_snapshot_seconds 0.25",
            "raft_node_info{node_id=\"a\",version=\"1\"} 1",
        ] {
            assert!(text.lines().any(|found| found == line), "{line} is not in\n{text}");
        }
    }
}
