//! The basic calls on keys.

#[cfg(doc)]
use crate::blocking::FailureCode;
use crate::blocking::{Call, Client, Deleted, Failure, Item, Value, WatchRequest, Watcher, Written};

/// Superseded by [`BlockingStore`](crate::blocking::BlockingStore).
/// Operations on the replicated store, through a node or a client.
#[doc(hidden)]
pub trait Store {
    /// Sets a key. Returns once a majority has the write on disk and it is applied. If the library sends the
    /// write again because a response was lost, it is still applied only once.
    ///
    /// # Errors
    /// See [`FailureCode`]. The write may have happened only if [`Failure::maybe_happened`] says so.
    fn set(&self, key: &str, value: Value, call: Call<'_>) -> Result<Written, Failure>;

    /// Reads a key. Returns `None` if it is not set.
    ///
    /// # Errors
    /// See [`FailureCode`].
    fn get(&self, key: &str, call: Call<'_>) -> Result<Option<Item>, Failure>;

    /// Deletes a key.
    ///
    /// # Errors
    /// As [`Store::set`].
    fn delete(&self, key: &str, call: Call<'_>) -> Result<Deleted, Failure>;

    /// Returns all keys that start with `prefix`, in byte order. Long lists are read in pages, and the store
    /// may change between two pages.
    ///
    /// # Errors
    /// See [`FailureCode`].
    fn keys(&self, prefix: &str, call: Call<'_>) -> Result<Vec<String>, Failure>;

    /// Watches keys: [`Watcher::next`] returns their changes, each once and in order. The call's options
    /// apply to the beginning of the watch.
    ///
    /// # Errors
    /// See [`FailureCode`]. `Overloaded` means that the nodes have as many watchers as they allow.
    fn watch(&self, request: WatchRequest, call: Call<'_>) -> Result<Watcher, Failure>;

    /// Returns the JSON document of `GET /api/status`, from this node or from the first endpoint that
    /// responds.
    ///
    /// # Errors
    /// See [`FailureCode`].
    fn status(&self, call: Call<'_>) -> Result<String, Failure>;

    /// Returns the JSON document of `GET /api/why`, from the same source.
    ///
    /// # Errors
    /// See [`FailureCode`].
    fn explain(&self, call: Call<'_>) -> Result<String, Failure>;
}

impl Store for Client {
    fn set(&self, key: &str, value: Value, call: Call<'_>) -> Result<Written, Failure> {
        self.wait(call, async |client| client.set_key(key, value).await)
    }

    fn get(&self, key: &str, call: Call<'_>) -> Result<Option<Item>, Failure> {
        self.wait(call, async |client| client.get_key(key).await)
    }

    fn delete(&self, key: &str, call: Call<'_>) -> Result<Deleted, Failure> {
        self.wait(call, async |client| client.delete_key(key).await)
    }

    fn keys(&self, prefix: &str, call: Call<'_>) -> Result<Vec<String>, Failure> {
        self.wait(call, async |client| client.list_keys(prefix).await)
    }

    fn watch(&self, request: WatchRequest, call: Call<'_>) -> Result<Watcher, Failure> {
        self.store().watch_raw(request, call)
    }

    fn status(&self, call: Call<'_>) -> Result<String, Failure> {
        self.store().call(call, async |store| store.status_json().await)
    }

    fn explain(&self, call: Call<'_>) -> Result<String, Failure> {
        self.store().call(call, async |store| store.explain_json().await)
    }
}
