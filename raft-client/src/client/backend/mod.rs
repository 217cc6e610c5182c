//! The backend of a client, which uses the HTTP API.

mod requests;
pub(crate) mod responses;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use raft_common::api::http::parts_of;
use raft_common::api::protocol::lacks_session_and_consistency;
use raft_common::api::requests::transaction_body;
use raft_common::api::{Changes, Deleted, Item, Request, Value, WatchRequest, Written};
use raft_common::backend::{
    Backend, ChangeSource, OnTimeout, PageRequest, Progress, RawWrite, Response, VersionSource,
};
use raft_common::call::Options;
use raft_common::failure::FailureReason;
use raft_common::failure::{Failure, FailureCode};
use raft_common::job_waits::JobWaits;
use raft_common::leases::LeaseRegistry;
use raft_common::long_poll::Hold;
use raft_common::system::background::Spawner;
use raft_core::kv::{LeaseId, LeaseInfo, Page, Transaction, TransactionResult};
use raft_core::types::LogIndex as Revision;
use serde_json::json;

use super::api_request::ApiRequest;
use super::connection::{BYTES, JSON};
use super::watch::Watcher;
use super::{Client, ClientError, wire};
use responses::field;

impl Client {
    pub(crate) fn with_options(&self, options: Options) -> Result<Client, Failure> {
        let client = self.with_timeout(options.time(self.timeout())?);
        Ok(match options.consistency {
            Some(consistency) => client.with_consistency(consistency),
            None => client,
        })
    }
}

/// Sends the requests of a store through a client.
#[derive(Debug)]
pub(crate) struct HttpBackend(pub(crate) Client);

impl HttpBackend {
    async fn fetch(&self, request: Request<'_>, options: Options) -> Result<Bytes, Failure> {
        Backend::request(self, request, options).await.map(Bytes::from)
    }

    async fn post(&self, path: &str, json: &str, options: Options) -> Result<Bytes, Failure> {
        self.fetch(Request::Post { path, json }, options).await
    }
}

/// Marks the failure of a request that a node of an earlier release does not know.
fn note_missing_endpoint(error: ClientError) -> Failure {
    match &error {
        ClientError::Problem { code, .. } if code == "not_found" => {
            Failure::from(error).with_reason(FailureReason::ClusterVersionTooLow)
        }
        _ => error.into(),
    }
}

impl Backend for HttpBackend {
    fn get<'a>(&'a self, key: &'a str, options: Options) -> Response<'a, Option<Item>> {
        Box::pin(async move {
            let client = self.0.with_options(options)?;
            let target = wire::key_path("/api/raw/", key)?;
            let target = format!("{target}?consistency={}", wire::consistency(client.consistency));
            match client.read(target).await {
                Ok(response) => Ok(Some(wire::item(response)?)),
                Err(error) if error.reason() == Some(FailureReason::KeyNotSet) => Ok(None),
                Err(error) => Err(error.into()),
            }
        })
    }

    fn set<'a>(&'a self, key: &'a str, value: Value, options: Options) -> Response<'a, Written> {
        Box::pin(async move {
            let client = self.0.with_options(options)?;
            let (content_type, body) = match value {
                Value::Json(text) => (JSON, text),
                Value::Bytes(data) => (BYTES, data),
            };
            let target = wire::key_path("/api/raw/", key)?;
            let response =
                client.write(&client.retry_state(), Method::PUT, target, content_type, body).await?;
            Ok(wire::written(&response)?)
        })
    }

    fn set_raw<'a>(&'a self, write: RawWrite<'a>, options: Options) -> Option<Response<'a, Written>> {
        Some(Box::pin(async move {
            let client = self.0.with_options(options)?;
            let query = write.ttl_ms.map(|ttl_ms| format!("?ttl_ms={ttl_ms}")).unwrap_or_default();
            let target = wire::key_path("/api/raw/", write.key)? + query.as_str();
            let request = ApiRequest::new(Method::PUT, target, Some(BYTES), write.data);
            let request = ApiRequest { if_match: write.if_revision.map(|revision| revision.0), ..request };
            Ok(wire::written(&client.write_reporting(&client.retry_state(), request, None).await?)?)
        }))
    }

    fn delete<'a>(&'a self, key: &'a str, options: Options) -> Response<'a, Deleted> {
        Box::pin(async move {
            let client = self.0.with_options(options)?;
            let body = wire::delete_body(key)?;
            let target = "/api/delete".to_owned();
            let response = client.write(&client.retry_state(), Method::POST, target, JSON, body).await?;
            Ok(wire::deleted(&response)?)
        })
    }

    fn transact(&self, txn: Transaction, options: Options) -> Response<'_, (TransactionResult, Revision)> {
        Box::pin(async move {
            let body = self.post("/api/txn", &transaction_body(&txn)?, options).await?;
            responses::transaction(&body, &txn)
        })
    }

    fn page(&self, request: PageRequest, options: Options) -> Response<'_, (Page, Revision)> {
        Box::pin(async move {
            responses::page(&self.fetch(Request::Get { path: &requests::page(&request)? }, options).await?)
        })
    }

    fn grant_lease(&self, lease: Option<LeaseId>, ttl_ms: u64, options: Options) -> Response<'_, LeaseId> {
        let json = json!({ "lease": lease, "ttl_ms": ttl_ms }).to_string();
        Box::pin(async move { field(&self.post("/api/leases", &json, options).await?, "lease") })
    }

    fn renew_lease(&self, lease: LeaseId, options: Options) -> Response<'_, Duration> {
        let path = format!("/api/leases/{}/keep", lease.0);
        Box::pin(
            async move { field(&self.post(&path, "", options).await?, "ttl_ms").map(Duration::from_millis) },
        )
    }

    fn renew_leases(&self, leases: Vec<LeaseId>, options: Options) -> Response<'_, Vec<LeaseId>> {
        let json = json!({ "leases": leases }).to_string();
        Box::pin(async move { field(&self.post("/api/leases/keep", &json, options).await?, "renewed") })
    }

    fn revoke_lease(&self, lease: LeaseId, options: Options) -> Response<'_, u64> {
        let path = format!("/api/leases/{}", lease.0);
        Box::pin(async move { field(&self.fetch(Request::Delete { path: &path }, options).await?, "count") })
    }

    fn lease_info(&self, lease: LeaseId, options: Options) -> Response<'_, Option<LeaseInfo>> {
        let path = format!("/api/leases/{}", lease.0);
        Box::pin(async move {
            match self.fetch(Request::Get { path: &path }, options).await {
                Err(failure) if failure.code == FailureCode::LeaseNotFound => Ok(None),
                body => responses::lease(&body?).map(Some),
            }
        })
    }

    fn lease_page(&self, after: LeaseId, options: Options) -> Response<'_, Vec<LeaseInfo>> {
        let path = format!("/api/leases?after={}", after.0);
        Box::pin(async move { responses::leases(&self.fetch(Request::Get { path: &path }, options).await?) })
    }

    fn watch(&self, request: WatchRequest, options: Options) -> Response<'_, Box<dyn ChangeSource>> {
        Box::pin(async move { Ok(Box::new(self.0.with_options(options)?.start_watch(request).await?) as _) })
    }

    fn propose<'a>(&'a self, on: Option<&'a str>, command: Bytes, options: Options) -> Response<'a, Bytes> {
        Box::pin(async move {
            let client = self.0.with_options(options)?;
            let target =
                wire::object(on)?.map_or("/api/propose".to_owned(), |on| format!("/api/propose?{on}"));
            Ok(client.write(&client.retry_state(), Method::POST, target, BYTES, command).await?.body)
        })
    }

    fn query<'a>(&'a self, on: Option<&'a str>, query: Bytes, options: Options) -> Response<'a, Bytes> {
        Box::pin(async move {
            let client = self.0.with_options(options)?;
            let on = wire::object(on)?.map(|on| on + "&").unwrap_or_default();
            let target = format!("/api/query?{on}consistency={}", wire::consistency(client.consistency));
            Ok(client.send(&ApiRequest::new(Method::POST, target, Some(BYTES), query)).await?.body)
        })
    }

    fn changes<'a>(
        &'a self,
        on: Option<&'a str>,
        after: Option<Revision>,
        wait: Duration,
        options: Options,
    ) -> Response<'a, Revision> {
        Box::pin(async move {
            let after = after.map(|after| format!("after={}", after.0));
            let parameters: Vec<String> = wire::object(on)?.into_iter().chain(after).collect();
            let path = format!("/api/changes?{}", parameters.join("&"));
            field(&self.read_json(&path, wait, options).await?, "revision")
        })
    }

    // It does not retry an operator's request if that could do harm.
    fn request<'a>(&'a self, request: Request<'a>, options: Options) -> Response<'a, String> {
        Box::pin(async move {
            let client = self.0.with_options(options)?;
            let (method, path, json) = parts_of(request);
            let target = wire::target(path)?;
            let body = Bytes::copy_from_slice(json.as_bytes());
            let response = match (&method, lacks_session_and_consistency(path)) {
                (&Method::GET, true) => client.send(&ApiRequest::report(target)).await?,
                (&Method::GET, false) => {
                    let separator = if path.contains('?') { '&' } else { '?' };
                    let consistency = wire::consistency(client.consistency);
                    client.read(format!("{target}{separator}consistency={consistency}")).await?
                }
                (_, true) => client.send_admin_bytes(method, target, body).await?,
                (_, false) if request.only_reads() => {
                    client.send(&ApiRequest::new(method, target, Some(JSON), body)).await?
                }
                (_, false) => client.write(&client.retry_state(), method, target, JSON, body).await?,
            };
            Ok(wire::text(response)?)
        })
    }

    fn write_json<'a>(
        &'a self,
        path: &'a str,
        json: &'a str,
        options: Options,
        on_timeout: Option<OnTimeout<'a>>,
    ) -> Response<'a, Bytes> {
        Box::pin(async move {
            let client = self.0.with_options(options)?;
            let body = Bytes::copy_from_slice(json.as_bytes());
            let retry = client.retry_state();
            let request = ApiRequest::new(Method::POST, path.to_owned(), Some(JSON), body);
            let response = client.write_reporting(&retry, request, on_timeout).await;
            Ok(response.map_err(note_missing_endpoint)?.body)
        })
    }

    fn read_json<'a>(&'a self, path: &'a str, hold: Duration, options: Options) -> Response<'a, Bytes> {
        Box::pin(async move {
            let request = ApiRequest::new(Method::GET, path.to_owned(), None, Bytes::new());
            let hold = (!hold.is_zero()).then(|| Hold::new(hold));
            let response = self.0.with_options(options)?.send(&ApiRequest { hold, ..request }).await;
            Ok(response.map_err(note_missing_endpoint)?.body)
        })
    }

    fn cluster_version(&self) -> VersionSource<'_> {
        VersionSource::Remote(&self.0.shared.cluster_version)
    }

    fn status(&self, options: Options) -> Response<'_, String> {
        Box::pin(async move { Ok(self.0.with_options(options)?.document("/api/status").await?) })
    }

    fn explain(&self, options: Options) -> Response<'_, String> {
        Box::pin(async move { Ok(self.0.with_options(options)?.why_document().await?) })
    }

    fn default_timeout(&self) -> Duration {
        self.0.timeout()
    }

    fn is_stopped(&self) -> bool {
        false
    }

    fn lease_registry(&self) -> &LeaseRegistry {
        &self.0.shared.lease_registry
    }

    fn job_waits(&self) -> &JobWaits {
        &self.0.shared.job_waits
    }

    fn background(&self) -> &Spawner {
        &self.0.shared.background
    }
}

impl ChangeSource for Watcher {
    fn progress(&self) -> Progress {
        Arc::new(self.progress())
    }

    fn changes(&mut self) -> Response<'_, Changes> {
        Box::pin(async { Ok(self.next().await?) })
    }
}
