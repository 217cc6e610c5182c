//! A small server on loopback for the playground's page, which shares files and rules with the dashboard.

use std::net::TcpListener;
use std::sync::Arc;

use hyper::Method;
use hyper::header::{CONTENT_SECURITY_POLICY, HeaderValue};
use hyper::http::request::Parts;
use tokio::sync::{Semaphore, watch};

use super::assets;
use crate::api::error::StartError;
use crate::node;
use crate::server::http::body::{self, RequestBody};
use crate::server::http::bounds::Bounds;
use crate::server::http::budget::{Budget, TOTAL};
use crate::server::http::connections::{Connections, fitting_limit};
use crate::server::http::deadlines::Activity;
use crate::server::http::handler::Handler;
use crate::server::http::origins::Origins;
use crate::server::http::problem::{Code, Problem};
use crate::server::http::reply::{self, Response};
use crate::server::http::{input, server};

/// How many films are made at once. Further requests wait.
const AT_ONCE: usize = 2;
const MOST_CONNECTIONS: usize = 256;

/// Narrows the policy in the page itself, which also allows WebAssembly and cannot forbid frames.
const POLICY: &str = "default-src 'self'; frame-ancestors 'none'";

/// A server that listens on its port but does not serve yet.
#[derive(Debug)]
pub struct Site(TcpListener);

impl Site {
    /// Listens on `port` of 127.0.0.1.
    ///
    /// # Errors
    /// When the port is not available.
    pub fn bind(port: u16) -> Result<Site, StartError> {
        node::listen("127.0.0.1", port).map(Site)
    }

    /// Serves `files` by their names, and the dashboard's below `dashboard/`, until the future is dropped.
    /// `film` answers `POST /film`, on another thread: it gets the query and the body, and returns JSON.
    ///
    /// # Errors
    /// When the operating system reports an error.
    pub async fn serve(
        self,
        files: &'static [(&str, &str)],
        film: impl Fn(&str, &[u8]) -> String + Send + Sync + 'static,
    ) -> Result<(), StartError> {
        let pages = Pages {
            files,
            film: Arc::new(film),
            origins: Origins::local(),
            bodies: Budget::new(TOTAL),
            turns: Arc::new(Semaphore::new(AT_ONCE)),
        };
        let connections = Connections::new(fitting_limit(MOST_CONNECTIONS), Bounds::default());
        let listener = tokio::net::TcpListener::from_std(self.0).map_err(StartError::System)?;
        let (_stop, stopped) = watch::channel(false);
        server::run(listener, Arc::default(), Arc::new(pages), connections, stopped).await;
        Ok(())
    }
}

type MakeFilm = dyn Fn(&str, &[u8]) -> String + Send + Sync;

struct Pages {
    files: &'static [(&'static str, &'static str)],
    film: Arc<MakeFilm>,
    origins: Origins,
    bodies: Budget,
    turns: Arc<Semaphore>,
}

impl Handler for Pages {
    fn is_short(&self, _: &str) -> bool {
        false
    }

    async fn handle(&self, parts: &Parts, body: &mut RequestBody, activity: &Activity) -> Response {
        let answer = match (self.origins.check_name(parts), &parts.method, parts.uri.path()) {
            (Err(problem), ..) => Err(problem),
            (_, &Method::POST, "/film") => self.film(parts, body, activity).await,
            (_, &Method::GET | &Method::HEAD, path) => self.file(path).ok_or_else(not_found),
            _ => Err(not_found()),
        };
        answer.unwrap_or_else(|problem| problem.response())
    }
}

impl Pages {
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
        activity: &Activity,
    ) -> Result<Response, Problem> {
        // A browser sends this media type for a page of another origin only if the server agrees.
        input::media(&parts.headers, ["application/octet-stream"].into_iter())?;
        let (file, grant) = body::read(body, TOTAL, &self.bodies, activity).await?;
        let turn = self.turns.clone().acquire_owned().await;
        let link = parts.uri.query().unwrap_or("").to_owned();
        let film = self.film.clone();
        // The work goes on if the page goes away, so it holds the turn and the memory itself.
        let made = tokio::task::spawn_blocking(move || {
            let _held = (turn, grant);
            film(&link, &file)
        });
        let text = made.await.map_err(|error| Problem::new(Code::Overloaded, error.to_string()))?;
        Ok(reply::json(bytes::Bytes::from(text)))
    }
}

fn not_found() -> Problem {
    Problem::new(Code::NotFound, "this is the playground: open it at /")
}
