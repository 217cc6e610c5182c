//! Resolves host names. If a name server does not respond, a lookup outlasts the connection attempt. The
//! lookup then continues, and the next attempt gets its result.

use std::collections::hash_map::{Entry, HashMap};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::sync::Arc;
use std::time::Duration;

use raft_fork::sync::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use crate::system::threads;

/// There is no address for a name.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ResolveError(String);

impl ResolveError {
    /// Whether this is why there is no connection.
    pub fn is_in(error: &io::Error) -> bool {
        error.get_ref().is_some_and(|error| error.is::<ResolveError>())
    }
}

/// How long a result is cached for the next attempt.
const RESULT_TTL: Duration = Duration::from_secs(10);

/// What a lookup found, and when.
type LookupResult = (Instant, Result<Vec<SocketAddr>, (ErrorKind, String)>);
type Lookup = watch::Receiver<Option<LookupResult>>;

/// The lookups in flight, and those whose result nobody has taken yet.
#[derive(Clone, Debug, Default)]
pub(crate) struct Resolver(Arc<Mutex<HashMap<(String, u16), Lookup>>>);

impl Resolver {
    /// Returns the addresses of a host, which may be an address itself.
    ///
    /// # Errors
    /// [`ResolveError`] when the name has no address, or no name server responded before `end`. Another error
    /// when no thread can be started.
    pub(crate) async fn find(&self, host: &str, port: u16, end: Instant) -> io::Result<Vec<SocketAddr>> {
        if let Ok(address) = host.parse::<IpAddr>() {
            return Ok(vec![SocketAddr::new(address, port)]);
        }
        let name = (host.to_owned(), port);
        let mut lookup = {
            let mut lookups = self.0.lock();
            lookups.retain(|_, lookup| is_current(lookup));
            match lookups.entry(name.clone()) {
                Entry::Occupied(known) => known.get().clone(),
                Entry::Vacant(free) => free.insert(begin(name.clone())?).clone(),
            }
        };
        let Ok(found) = timeout_at(end, lookup.wait_for(Option::is_some)).await else {
            let error = format!("no name server has answered yet for the name {host}");
            return Err(io::Error::new(ErrorKind::TimedOut, ResolveError(error)));
        };
        let found = found.map(|found| found.clone());
        // The next attempt resolves the name again, because the host may have moved.
        self.0.lock().remove(&name);
        match found {
            Ok(Some((_, found))) => found.map_err(|(kind, error)| io::Error::new(kind, ResolveError(error))),
            _ => Err(io::Error::other("the lookup of the name was interrupted")),
        }
    }
}

fn begin(name: (String, u16)) -> io::Result<Lookup> {
    let (sender, lookup) = watch::channel(None);
    // Not a task: the tasks of a blocking client run only during its calls.
    let started = threads::spawn("raft-lookup", move || {
        #[cfg(test)]
        let found = tests::addresses(&name).map_or_else(|| name.to_socket_addrs().map(Iterator::collect), Ok);
        #[cfg(not(test))]
        let found = name.to_socket_addrs().map(Iterator::collect);
        let found = found.map_err(|error| (error.kind(), error.to_string()));
        sender.send_replace(Some((Instant::now(), found)));
    });
    started
        .map_err(|error| io::Error::other(format!("cannot start a thread to look up the name: {error}")))?;
    Ok(lookup)
}

fn is_current(lookup: &Lookup) -> bool {
    let has_ended = lookup.has_changed().is_err();
    match &*lookup.borrow() {
        Some((at, _)) => at.elapsed() < RESULT_TTL,
        None => !has_ended,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In tests, `ADDRESS.and.ADDRESS` is a name with these addresses, and nobody knows `unanswered`.
    pub(super) fn addresses((host, port): &(String, u16)) -> Option<Vec<SocketAddr>> {
        if host == "unanswered" {
            std::thread::sleep(Duration::from_secs(1));
        }
        host.split(".and.").map(|address| Some(SocketAddr::new(address.parse().ok()?, *port))).collect()
    }
}
