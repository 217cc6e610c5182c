//! `client set`.

use std::time::{Duration, Instant};

use raft_node::store::{self, Consistency, LeaseId, Range, Revision, Store, Value};

use super::args::{OutputFormat, SetOptions};
use super::stdio::{print, warn};
use super::value_type::{Input, ValueType};
use super::{format, leases};
use crate::failure::Failure;

/// Sets a key. Warns if that changes its type or removes its lease, unless a flag asks for it. It does not
/// keep them instead, because released scripts rely on what is stored.
pub(super) async fn run(
    store: &Store,
    key: &str,
    input: Input,
    change: SetOptions,
    output: OutputFormat,
) -> Result<(), Failure> {
    let began = Instant::now();
    let remaining = || {
        let timeout = store.timeout().saturating_sub(began.elapsed()).max(Duration::from_millis(1));
        store.with_timeout(timeout).with_consistency(Consistency::Linearizable)
    };
    let explicit = change.input.value_type();
    let current = match explicit.is_some() || change.if_absent {
        true => None,
        false => remaining().get(key).await?.map(|item| item.value),
    };
    let appends_newline = current.as_ref().is_some_and(|current| input.appends_newline_to(current));
    let mut value = input.clone().parse("the value", explicit, current.as_ref())?;
    // The condition can then hold only as JSON, and that type also applies to the value.
    let matches_json =
        change.if_value.is_some() && current.as_ref().map(ValueType::of) == Some(ValueType::Json);
    if matches_json && ValueType::of(&value) == ValueType::String {
        value = input.parse("the value", Some(ValueType::Json), None).unwrap_or(value);
    }
    let may_exist = current.is_some() || (explicit.is_some() && !change.if_absent);
    let removed_lease = match may_exist && change.ttl.is_none() && change.lease.is_none() {
        true => lease_of(&remaining(), key).await?,
        false => None,
    };
    let new_type = ValueType::of(&value);
    let options = change.parse(store, current.as_ref()).await?;
    let store = remaining();
    let result = match options {
        Some(options) => format::written_in_detail(key, store.set_with(key, value, options).await?, output),
        None => format::written(key, store.set(key, value).await?.revision.0, output),
    };
    if let Some(old_type) = current.as_ref().map(ValueType::of).filter(|old_type| *old_type != new_type) {
        warn(format!(
            "{key:?} held {old_type}, and now holds {new_type}; --json, --string or --bytes chooses the type"
        ));
    }
    if appends_newline {
        warn(format!("{key:?} has gained a final newline; get --raw prints a string without one"));
    }
    if let Some(LeaseId(lease)) = removed_lease {
        warn(format!(
            "{key:?} had lease {lease}, and no longer expires; --lease or --ttl keeps a key expiring"
        ));
    }
    print(&result)
}

/// Returns the lease of a key. If the request is invalid, the write reports that.
async fn lease_of(store: &Store, key: &str) -> Result<Option<LeaseId>, Failure> {
    match store.range(Range::new(key).keys_only()).await {
        Ok(found) => Ok(found.items.first().and_then(|item| item.lease)),
        Err(failure) if failure.code.is_transient() => Err(failure.into()),
        // A cluster that is held at version 1 has neither ranges nor leases.
        Err(_) => Ok(None),
    }
}

impl SetOptions {
    /// Returns the conditions and the lease of the write, or `None` if it has neither.
    async fn parse(
        self,
        store: &Store,
        current: Option<&Value>,
    ) -> Result<Option<store::SetOptions>, Failure> {
        let explicit = self.input.value_type();
        let mut options = self.if_absent.then(|| store::SetOptions::default().if_absent());
        if let Some(revision) = self.if_revision {
            options = Some(options.unwrap_or_default().if_revision(Revision(revision)));
        }
        if let Some(value) = self.if_value {
            let value = Input::literal(value).parse("--if-value", explicit, current)?;
            options = Some(options.unwrap_or_default().if_value(value));
        }
        Ok(match (self.ttl, self.lease) {
            (Some(ttl), _) => Some(options.unwrap_or_default().ttl(ttl)),
            (_, Some(lease)) => Some(options.unwrap_or_default().lease(leases::resolve(store, lease).await?)),
            (None, None) => options,
        })
    }
}
