//! Requests of the HTTP API in JSON, to a node in this process or through a client. Other languages use
//! them for everything that the store can do beyond setting, reading and deleting a key.
//! [`Administration`] consists of such requests too.

use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{Administration, Call, Client, Failure, FailureCode, NewMember, Snapshot};
use crate::api::Request;
use crate::client::{Changed, Transferred, removal};

#[doc(hidden)]
pub const MEMBERS: Request<'_> = Request::Get { path: "/api/members" };

/// Executes requests in JSON.
pub trait Requests {
    /// Sends a request and returns the response. A write happens once, even if it has to be sent again.
    ///
    /// # Errors
    /// See [`FailureCode`]. With `ConditionFailed`, [`Failure::current`] has the key as it is.
    fn request(&self, request: Request<'_>, call: Call<'_>) -> Result<String, Failure>;
}

impl Requests for Client {
    fn request(&self, request: Request<'_>, call: Call<'_>) -> Result<String, Failure> {
        self.wait(call, async |client| client.request(request).await)
    }
}

fn parsed<T: DeserializeOwned>(response: &str) -> Result<T, Failure> {
    let unreadable =
        |error| Failure::new(FailureCode::Protocol, format!("the response cannot be parsed: {error}"));
    serde_json::from_str(response).map_err(unreadable)
}

fn post(to: &dyn Requests, path: &str, body: Value, call: Call<'_>) -> Result<String, Failure> {
    to.request(Request::Post { path, json: &body.to_string() }, call)
}

/// Returns the log index of the configuration in the response to a change of the members.
fn index(response: &str) -> Result<u64, Failure> {
    Ok(parsed::<Changed>(response)?.configuration_index)
}

/// Marks our node and client. Other types may implement [`Requests`] and [`Administration`] in their own way.
#[doc(hidden)]
pub trait AdministrationByRequests: Requests {}
impl AdministrationByRequests for Client {}

impl<T: AdministrationByRequests> Administration for T {
    fn transfer(&self, to: Option<&str>, call: Call<'_>) -> Result<String, Failure> {
        Ok(parsed::<Transferred>(&post(self, "/api/transfer", json!({ "node_id": to }), call)?)?.leader_id)
    }

    fn members(&self, call: Call<'_>) -> Result<String, Failure> {
        self.request(MEMBERS, call)
    }

    fn add_member(&self, member: &NewMember, call: Call<'_>) -> Result<u64, Failure> {
        index(&post(self, "/api/members", json!(member), call)?)
    }

    fn promote_member(&self, node_id: &str, call: Call<'_>) -> Result<u64, Failure> {
        index(&post(self, "/api/members", json!({ "node_id": node_id, "promote": true }), call)?)
    }

    fn set_priority(&self, node_id: &str, priority: u8, call: Call<'_>) -> Result<u64, Failure> {
        index(&post(self, "/api/members", json!({ "node_id": node_id, "priority": priority }), call)?)
    }

    fn snapshot(&self, call: Call<'_>) -> Result<Snapshot, Failure> {
        parsed(&post(self, "/api/snapshot", json!({}), call)?)
    }

    fn remove_member(&self, node_id: &str, force: bool, call: Call<'_>) -> Result<u64, Failure> {
        index(&self.request(Request::Delete { path: &removal(node_id, force) }, call)?)
    }
}
