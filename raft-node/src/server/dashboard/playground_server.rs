//! A small server on loopback for the playground's page, which shares files and rules with the dashboard.

use std::net::TcpListener;
use std::sync::Arc;

use bytes::Bytes;
use hyper::Method;
use hyper::header::{CONTENT_SECURITY_POLICY, HeaderValue};
use hyper::http::request::Parts;
use tokio::sync::{Semaphore, watch};

use super::{PageSecret, assets};
use crate::api::error::StartError;
use crate::node;
use crate::server::http::body::{self, RequestBody};
use crate::server::http::connections::{Connections, limit_within_rlimit};
use crate::server::http::cors::OriginPolicy;
use crate::server::http::handler::Handler;
use crate::server::http::problem::{Code, Problem};
use crate::server::http::request_limits::RequestLimits;
use crate::server::http::response::{self, Response};
use crate::server::http::timeouts::ConnectionState;
use crate::server::http::{input, server};
use crate::server::memory_budget::{DEFAULT_BUDGET_BYTES, MemoryBudget};

/// How many simulations run at once. Further requests wait.
const MAX_CONCURRENT_RUNS: usize = 2;
const MAX_CONNECTIONS: usize = 256;

/// Narrows the policy in the page itself, which also allows WebAssembly and cannot forbid frames.
const POLICY: &str = "default-src 'self'; frame-ancestors 'none'";

/// A server that listens on its port but does not serve yet.
#[derive(Debug)]
pub struct PlaygroundServer {
    listener: TcpListener,
    port: u16,
    file: Option<PrivateFile>,
}

/// A file that only pages with the secret may show.
#[derive(Debug)]
struct PrivateFile {
    content: Bytes,
    secret: PageSecret,
}

impl PlaygroundServer {
    /// Listens on `port` of 127.0.0.1. Only those who have the [URL](PlaygroundServer::url) see `file`.
    ///
    /// # Errors
    /// When the port is not available.
    pub fn bind(port: u16, file: Option<Vec<u8>>) -> Result<PlaygroundServer, StartError> {
        let file = match file {
            Some(content) => {
                Some(PrivateFile { content: content.into(), secret: PageSecret::new(Vec::new())? })
            }
            None => None,
        };
        Ok(PlaygroundServer { listener: node::listen("127.0.0.1", port)?, port, file })
    }

    /// Returns the page's URL. With a file, it contains a secret.
    #[must_use]
    pub fn url(&self) -> String {
        match &self.file {
            Some(file) => file.secret.url(self.port),
            None => format!("http://localhost:{}/", self.port),
        }
    }

    /// Serves `files` by their names, and the dashboard's below `dashboard/`, until the future is dropped.
    /// `film` answers `POST /film`, on another thread: it gets the query and the page's file, and
    /// returns JSON.
    ///
    /// # Errors
    /// When the operating system reports an error.
    pub async fn serve(
        self,
        files: &'static [(&str, &str)],
        film: impl Fn(&str, &[u8]) -> String + Send + Sync + 'static,
    ) -> Result<(), StartError> {
        let pages = PlaygroundHandler {
            files,
            private: self.file,
            film: Arc::new(film),
            origins: OriginPolicy::local(),
            bodies: MemoryBudget::new(DEFAULT_BUDGET_BYTES),
            permits: Arc::new(Semaphore::new(MAX_CONCURRENT_RUNS)),
        };
        let connections = Connections::new(limit_within_rlimit(MAX_CONNECTIONS), RequestLimits::default());
        let listener = tokio::net::TcpListener::from_std(self.listener).map_err(StartError::System)?;
        let (_stop, stopped) = watch::channel(false);
        server::run(listener, Arc::default(), Arc::new(pages), connections, stopped).await;
        Ok(())
    }
}

type RunSimulation = dyn Fn(&str, &[u8]) -> String + Send + Sync;

struct PlaygroundHandler {
    files: &'static [(&'static str, &'static str)],
    private: Option<PrivateFile>,
    film: Arc<RunSimulation>,
    origins: OriginPolicy,
    bodies: MemoryBudget,
    permits: Arc<Semaphore>,
}

impl Handler for PlaygroundHandler {
    async fn handle(&self, parts: &Parts, body: &mut RequestBody, connection: &ConnectionState) -> Response {
        let response = match (self.origins.check_request_host(parts), &parts.method, parts.uri.path()) {
            (Err(problem), ..) => Err(problem),
            (_, &Method::POST, "/film") => self.film(parts, body, connection).await,
            (_, &Method::GET | &Method::HEAD, path) => self.file(path).ok_or_else(not_found),
            _ => Err(not_found()),
        };
        response.unwrap_or_else(|problem| problem.response())
    }
}

impl PlaygroundHandler {
    fn file(&self, path: &str) -> Option<Response> {
        let name = if path == "/" { "index.html" } else { path.strip_prefix('/')? };
        if let Some(shared) = name.strip_prefix("dashboard/") {
            return assets::unjoined(shared);
        }
        let (_, text) = self.files.iter().find(|(known, _)| *known == name)?;
        let mut response = assets::named(name, text);
        response.headers_mut().insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
        Some(response)
    }

    async fn film(
        &self,
        parts: &Parts,
        body: &mut RequestBody,
        connection: &ConnectionState,
    ) -> Result<Response, Problem> {
        // A browser sends this media type for a page of another origin only if the server agrees.
        input::media(&parts.headers, ["application/octet-stream"].into_iter())?;
        let (sent, reservation) = body::read(body, DEFAULT_BUDGET_BYTES, &self.bodies, connection).await?;
        let file = match &self.private {
            Some(private) if sent.is_empty() && private.secret.admits(parts) => private.content.clone(),
            _ => sent,
        };
        let permit = self.permits.clone().acquire_owned().await;
        let link = parts.uri.query().unwrap_or("").to_owned();
        let film = self.film.clone();
        // The work continues if the page goes away, so it holds the permit and the memory itself.
        let made = tokio::task::spawn_blocking(move || {
            let _held = (permit, reservation);
            film(&link, &file)
        });
        let text = made.await.map_err(|error| Problem::new(Code::Overloaded, error.to_string()))?;
        Ok(response::json(Bytes::from(text)))
    }
}

fn not_found() -> Problem {
    Problem::new(Code::NotFound, "this is the playground: open it at /")
}
