//! Creates the requests for each API.

use std::io::Write;
use std::net::SocketAddr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use crate::args::{Args, Operation, TargetApi, ValueKind};
use crate::http::Connection;
use crate::values::{ValueGenerator, key, letters};

/// Creates requests of the same kind, and reuses its buffers.
pub struct RequestBuilder {
    target: TargetApi,
    operation: Operation,
    values: ValueGenerator,
    body: Vec<u8>,
    request: Vec<u8>,
}

impl RequestBuilder {
    /// Creates a builder of `target`'s requests for an operation. All values are the same.
    #[must_use]
    pub fn new(target: TargetApi, operation: Operation, value_bytes: usize) -> RequestBuilder {
        let text = letters(value_bytes);
        let value = if target == TargetApi::Etcd { STANDARD.encode(text) } else { text };
        let values = ValueGenerator::new(value, ValueKind::Same, 0);
        RequestBuilder { target, operation, values, body: Vec::new(), request: Vec::new() }
    }

    /// Sets whether each request has a new random value.
    pub(crate) fn with_values(self, values: ValueKind, seed: u64) -> RequestBuilder {
        let value = self.values.value().to_owned();
        RequestBuilder { values: ValueGenerator::new(value, values, seed), ..self }
    }

    /// Returns the request for a key. All keys have the same length.
    pub fn about(&mut self, number: u64) -> &[u8] {
        let key = key(number);
        self.values.renew();
        self.body.clear();
        self.request.clear();
        let value = self.values.value();
        let written = match (self.target, self.operation) {
            (TargetApi::Raft, Operation::Put) => write!(self.body, r#"{{"key":"{key}","value":"{value}"}}"#)
                .and_then(|()| self.post("/api/set")),
            (TargetApi::Raft, Operation::Get) => {
                write!(self.request, "GET /api/get/{key} HTTP/1.1\r\nhost: bench\r\n\r\n")
            }
            (TargetApi::Etcd, Operation::Put) => {
                let key = STANDARD.encode(key);
                write!(self.body, r#"{{"key":"{key}","value":"{value}"}}"#)
                    .and_then(|()| self.post("/v3/kv/put"))
            }
            (TargetApi::Etcd, Operation::Get) => {
                let key = STANDARD.encode(key);
                write!(self.body, r#"{{"key":"{key}"}}"#).and_then(|()| self.post("/v3/kv/range"))
            }
            (TargetApi::Raft, Operation::Txn) => {
                let set = format!(r#"{{"set":{{"key":"{key}","value":"{value}"}}}}"#);
                let get = format!(r#"{{"get":{{"key":"{key}"}}}}"#);
                write!(
                    self.body,
                    r#"{{"if":[{{"key":"{key}","present":true}}],"then":[{set}],"else":[{get}]}}"#
                )
                .and_then(|()| self.post("/api/txn"))
            }
            (TargetApi::Etcd, Operation::Txn) => {
                let key = STANDARD.encode(key);
                let put = format!(r#"{{"requestPut":{{"key":"{key}","value":"{value}"}}}}"#);
                let range = format!(r#"{{"requestRange":{{"key":"{key}"}}}}"#);
                let compare =
                    format!(r#"{{"key":"{key}","target":"VERSION","result":"GREATER","version":"0"}}"#);
                write!(self.body, r#"{{"compare":[{compare}],"success":[{put}],"failure":[{range}]}}"#)
                    .and_then(|()| self.post("/v3/kv/txn"))
            }
            (TargetApi::Raft, Operation::Watch) => {
                write!(self.request, "GET /api/watch?prefix=key- HTTP/1.1\r\nhost: bench\r\n\r\n")
            }
            (TargetApi::Etcd, Operation::Watch) => {
                let [from, to] = ["key-", "key."].map(|name| STANDARD.encode(name));
                write!(self.body, r#"{{"create_request":{{"key":"{from}","range_end":"{to}"}}}}"#)
                    .and_then(|()| self.post("/v3/watch"))
            }
            (TargetApi::Python, Operation::Txn | Operation::Watch) => {
                Err(std::io::Error::other("testing/bench/python_store.py only has put and get"))
            }
            (TargetApi::Python, Operation::Put) => {
                write!(self.body, r#"["{key}","{value}"]"#).and_then(|()| self.post("/api/propose"))
            }
            (TargetApi::Python, Operation::Get) => {
                write!(self.body, r#""{key}""#).and_then(|()| self.post("/api/query"))
            }
        };
        written.expect("writing into memory");
        &self.request
    }

    fn post(&mut self, path: &str) -> std::io::Result<()> {
        let length = self.body.len();
        write!(
            self.request,
            "POST {path} HTTP/1.1\r\nhost: bench\r\ncontent-type: application/json\r\ncontent-length: {length}\r\n\r\n"
        )?;
        self.request.write_all(&self.body)
    }

    /// What a watcher receives once for each change of a key.
    pub(crate) fn mark_of_a_change(&self) -> &'static [u8] {
        if self.target == TargetApi::Etcd { br#""mod_revision":"# } else { br#"{"set":{"# }
    }

    /// Returns the smallest valid response in bytes. The response to a read contains the value.
    pub(crate) fn least_answer(&self) -> usize {
        if self.operation == Operation::Get { self.values.value().len() } else { 0 }
    }
}

/// Asks the endpoints which of them leads.
///
/// # Errors
/// If none of them does.
pub async fn find_leader(args: &Args) -> Result<SocketAddr, String> {
    for endpoint in &args.endpoints {
        let leads = match args.target {
            TargetApi::Raft | TargetApi::Python => {
                ask(args, *endpoint, b"GET /api/status HTTP/1.1\r\nhost: bench\r\n\r\n")
                    .await
                    .is_some_and(|status| status["state"] == "leader")
            }
            TargetApi::Etcd => {
                let request =
                    b"POST /v3/maintenance/status HTTP/1.1\r\nhost: bench\r\ncontent-length: 2\r\n\r\n{}";
                ask(args, *endpoint, request)
                    .await
                    .is_some_and(|status| status["leader"] == status["header"]["member_id"])
            }
        };
        if leads {
            return Ok(*endpoint);
        }
    }
    Err("none of the endpoints leads".to_owned())
}

async fn ask(args: &Args, endpoint: SocketAddr, request: &[u8]) -> Option<Value> {
    let mut connection = Connection::open(endpoint, args.tls.as_ref()).await.ok()?;
    connection.send(request).await.ok()?;
    connection.answer(|answer| serde_json::from_slice(answer.body).ok()).await.ok()?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_encoded_for_each_api() {
        let text = |target, operation| {
            String::from_utf8(RequestBuilder::new(target, operation, 3).about(7).to_vec()).unwrap()
        };
        assert!(
            text(TargetApi::Raft, Operation::Put)
                .ends_with("\r\n\r\n{\"key\":\"key-00000007\",\"value\":\"abc\"}")
        );
        assert!(text(TargetApi::Raft, Operation::Get).starts_with("GET /api/get/key-00000007 "));
        assert!(text(TargetApi::Etcd, Operation::Put).contains("\"value\":\"YWJj\""));
        assert!(text(TargetApi::Etcd, Operation::Get).starts_with("POST /v3/kv/range "));
        assert!(text(TargetApi::Python, Operation::Put).ends_with("\r\n\r\n[\"key-00000007\",\"abc\"]"));
    }

    #[test]
    fn drawn_values_are_all_different_and_of_one_length() {
        let mut requests =
            RequestBuilder::new(TargetApi::Raft, Operation::Put, 256).with_values(ValueKind::Drawn, 1);
        let [one, other] = [1, 1].map(|number| requests.about(number).to_vec());
        assert_ne!(one, other);
        assert_eq!(one.len(), other.len());
        assert!(text_of(&one).contains(r#"{"key":"key-00000001","value":""#));
    }

    fn text_of(request: &[u8]) -> String {
        String::from_utf8_lossy(request).into_owned()
    }
}
