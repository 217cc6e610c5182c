//! Resolves host names. If a name server does not respond, a lookup outlasts the connection attempt. The
//! lookup then continues, and the next attempt gets its result. While lookups fail or are slow, a name keeps
//! its last addresses.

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

/// How long to wait for a lookup if the name has been resolved before.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(200);

/// The maximum number of names whose last addresses are kept.
const MAX_KNOWN_NAMES: usize = 1024;

type Name = (String, u16);
/// What a lookup found, and when.
type LookupResult = (Instant, Result<Vec<SocketAddr>, (ErrorKind, String)>);
type Lookup = watch::Receiver<Option<LookupResult>>;

/// Resolves names. Clones share their lookups.
#[derive(Clone, Debug, Default)]
pub struct Resolver(Arc<Mutex<Names>>);

#[derive(Debug, Default)]
struct Names {
    /// The lookups in flight, and those whose result nobody has taken yet.
    lookups: HashMap<Name, Lookup>,
    /// The result of the last successful lookup of each name.
    known: HashMap<Name, Vec<SocketAddr>>,
}

impl Names {
    /// Remembers the addresses that lookups have found, and drops old lookups.
    fn collect_results(&mut self) {
        for (name, lookup) in &self.lookups {
            if let Some((_, Ok(addresses))) = &*lookup.borrow()
                && (self.known.len() < MAX_KNOWN_NAMES || self.known.contains_key(name))
            {
                self.known.insert(name.clone(), addresses.clone());
            }
        }
        self.lookups.retain(|_, lookup| is_current(lookup));
    }
}

impl Resolver {
    /// Returns the addresses of a host, which may be an address itself.
    ///
    /// # Errors
    /// Only for a name that was never resolved: [`ResolveError`] when it has no address, or no name server
    /// responded before `end`. Another error when no thread can be started.
    pub async fn find(&self, host: &str, port: u16, end: Instant) -> io::Result<Vec<SocketAddr>> {
        if let Ok(address) = host.parse::<IpAddr>() {
            return Ok(vec![SocketAddr::new(address, port)]);
        }
        let name = (host.to_owned(), port);
        let known = {
            let mut names = self.0.lock();
            names.collect_results();
            names.known.get(&name).cloned()
        };
        let Some(known) = known else { return self.look_up(name, end).await };
        let now = Instant::now();
        let end = now + REFRESH_TIMEOUT.min(end.saturating_duration_since(now) / 2);
        Ok(self.look_up(name, end).await.unwrap_or(known))
    }

    async fn look_up(&self, name: Name, end: Instant) -> io::Result<Vec<SocketAddr>> {
        let mut lookup = match self.0.lock().lookups.entry(name.clone()) {
            Entry::Occupied(known) => known.get().clone(),
            Entry::Vacant(free) => free.insert(begin(name.clone())?).clone(),
        };
        let Ok(found) = timeout_at(end, lookup.wait_for(Option::is_some)).await else {
            let error = format!("no name server has answered yet for the name {}", name.0);
            return Err(io::Error::new(ErrorKind::TimedOut, ResolveError(error)));
        };
        let found = found.map(|found| found.clone());
        let mut names = self.0.lock();
        names.collect_results();
        // The next attempt resolves the name again, because the host may have moved.
        names.lookups.remove(&name);
        match found {
            Ok(Some((_, found))) => found.map_err(|(kind, error)| io::Error::new(kind, ResolveError(error))),
            _ => Err(io::Error::other("the lookup of the name was interrupted")),
        }
    }
}

fn begin(name: Name) -> io::Result<Lookup> {
    let (sender, lookup) = watch::channel(None);
    #[cfg(any(test, feature = "testing"))]
    let is_test = crate::system::test_clock::is_in_use();
    // Not a task: the tasks of a blocking client run only during its calls.
    let started = threads::spawn("raft-lookup", move || {
        let resolve = || name.to_socket_addrs().map(Iterator::collect);
        #[cfg(any(test, feature = "testing"))]
        let resolve = || match is_test.then(|| super::test_hosts::addresses(&name)).flatten() {
            Some(addresses) => Ok(addresses),
            None => resolve(),
        };
        let found = resolve().map_err(|error| (error.kind(), error.to_string()));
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

    #[tokio::test(start_paused = true)]
    async fn a_name_keeps_its_last_addresses_until_a_lookup_succeeds() {
        let resolver = Resolver::default();
        let [old, new] = [1, 2].map(|host| vec![SocketAddr::from(([127, 0, 0, host], 1))]);
        let failure = || Some(Err((ErrorKind::Other, "no name server".to_owned())));
        for (result, expected) in [
            (failure(), None),
            (Some(Ok(old.clone())), Some(&old)),
            (failure(), Some(&old)),
            (None, Some(&old)),
            (Some(Ok(new.clone())), Some(&new)),
            (failure(), Some(&new)),
        ] {
            let began = Instant::now();
            let (_sender, lookup) = watch::channel(result.map(|result| (began, result)));
            resolver.0.lock().lookups.insert(("db".to_owned(), 1), lookup);
            let found = resolver.find("db", 1, began + Duration::from_mins(1)).await;
            assert_eq!(found.ok().as_ref(), expected);
            assert!(began.elapsed() < 2 * REFRESH_TIMEOUT);
        }
    }

    #[test]
    fn the_number_of_known_names_is_bounded() {
        let mut names = Names::default();
        for count in 1..=MAX_KNOWN_NAMES + 1 {
            let (_, lookup) = watch::channel(Some((Instant::now(), Ok(Vec::new()))));
            names.lookups = [((count.to_string(), 1), lookup)].into();
            names.collect_results();
            assert_eq!(names.known.len(), count.min(MAX_KNOWN_NAMES));
        }
    }
}
