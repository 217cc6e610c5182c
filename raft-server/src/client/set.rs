//! `client set`.

use std::io::IsTerminal as _;
use std::time::{Duration, Instant};

use raft_node::store::{self, Consistency, Revision, Store, Value};

use super::args::{OutputFormat, SetOptions};
use super::stdio::print;
use super::value_type::{Input, ValueType};
use super::{format, leases};
use crate::failure::{Failure, print_stderr};

/// Sets a key. Unless a flag gives the type, it reads the key first.
pub(super) async fn run(
    store: &Store,
    key: &str,
    input: Input,
    change: SetOptions,
    output: OutputFormat,
) -> Result<(), Failure> {
    let began = Instant::now();
    let explicit = change.value_type();
    let current = match explicit.is_some() || change.if_absent {
        true => None,
        false => store.with_consistency(Consistency::Linearizable).get(key).await?.map(|item| item.value),
    };
    let value = input.parse("the value", explicit, current.as_ref())?;
    let replaces_json = current.as_ref().map(ValueType::of) == Some(ValueType::Json)
        && ValueType::of(&value) == ValueType::String;
    let options = change.parse(store, current.as_ref()).await?;
    let store =
        store.with_timeout(store.timeout().saturating_sub(began.elapsed()).max(Duration::from_millis(1)));
    let result = match options {
        Some(options) => format::written_in_detail(key, store.set_with(key, value, options).await?, output),
        None => format::written(key, store.set(key, value).await?.revision.0, output),
    };
    if replaces_json && std::io::stderr().is_terminal() {
        print_stderr(&format!(
            "raft-server: warning: {key:?} held JSON, and now holds a string; --json or --string chooses the \
             type"
        ));
    }
    print(&result)
}

impl SetOptions {
    fn value_type(&self) -> Option<ValueType> {
        let flags =
            [(self.string, ValueType::String), (self.json, ValueType::Json), (self.bytes, ValueType::Bytes)];
        flags.into_iter().find_map(|(is_given, value_type)| is_given.then_some(value_type))
    }

    /// Returns the conditions and the lease of the write, or `None` if it has neither.
    async fn parse(
        self,
        store: &Store,
        current: Option<&Value>,
    ) -> Result<Option<store::SetOptions>, Failure> {
        let explicit = self.value_type();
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
