//! The stream that the page uses. Each event has only what has changed since the event before it.
//!
//! An event is `{"patch": …, "notes": …}`. The patch turns the page's last [`Frame`] into the next: `[value]`
//! replaces a value, and an object has patches for some fields or positions of it. Each member also has a
//! `history` there, without its events and samples. `notes` has the new ones, by the member's position.

use std::sync::{Arc, OnceLock};
use std::time::Instant;

use bytes::Bytes;
use raft_common::system::unix_micros;
use raft_core::event_history::{HistoryRecord, MetricsSample, Report};
use raft_fork::sync::Mutex;
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::cluster_state::{self, Frame, MemberView};

/// The fields that change although nothing happens.
const CLOCK_FIELDS: [&str; 4] = ["now_us", "age_ms", "uptime_ms", "last_contact_ms"];

/// The state of all members at one time. All viewers share it, and the events that are made of it.
#[derive(Debug)]
pub(crate) struct ClusterSnapshot {
    pub(crate) number: u64,
    pub(crate) at: Instant,
    now_us: u64,
    served_by: Option<String>,
    views: Vec<MemberView>,
    redacted_views: OnceLock<Vec<MemberView>>,
    /// These two have the frame for viewers who may not read all keys, and for those who may.
    whole: [OnceLock<Bytes>; 2],
    documents: [OnceLock<Value>; 2],
    made: Mutex<Vec<(ViewerGroup, DiffEvent)>>,
}

/// Viewers who get the same event: the moment that they know, and whether they may read all keys.
type ViewerGroup = (Option<u64>, bool);

/// An event.
#[derive(Clone, Debug)]
pub(crate) struct DiffEvent {
    pub(crate) event: Bytes,
    /// Whether only time has passed.
    pub(crate) is_idle: bool,
}

#[derive(Serialize)]
struct Event<'a> {
    patch: &'a Value,
    #[serde(skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    notes: std::collections::BTreeMap<usize, HistoryDelta<'a>>,
}

#[derive(Serialize)]
struct HistoryDelta<'a> {
    events: Vec<&'a HistoryRecord>,
    samples: Vec<&'a MetricsSample>,
}

impl ClusterSnapshot {
    /// `number` differs from that of all other moments of the feed.
    pub(crate) fn new(
        number: u64,
        served_by: Option<String>,
        views: Vec<MemberView>,
    ) -> Arc<ClusterSnapshot> {
        Arc::new(ClusterSnapshot {
            number,
            at: Instant::now(),
            now_us: unix_micros(),
            served_by,
            views,
            redacted_views: OnceLock::new(),
            whole: Default::default(),
            documents: Default::default(),
            made: Mutex::default(),
        })
    }

    /// Returns the event with the whole frame, and without histories.
    pub(crate) fn whole(&self, sees_keys: bool) -> Bytes {
        let event = || cluster_state::event("cluster", &self.frame(sees_keys));
        self.whole[usize::from(sees_keys)].get_or_init(event).clone()
    }

    /// Returns the event for a viewer who knows the moment `before`.
    pub(crate) fn changes(&self, before: Option<&ClusterSnapshot>, sees_keys: bool) -> DiffEvent {
        let audience = (before.map(|before| before.number), sees_keys);
        let mut made = self.made.lock();
        if let Some((_, changes)) = made.iter().find(|(known, _)| *known == audience) {
            return changes.clone();
        }
        let old = before.map_or(&Value::Null, |before| before.document(sees_keys));
        let patch = patch(old, self.document(sees_keys)).unwrap_or_else(|| json!({}));
        let notes =
            (0..self.views.len()).filter_map(|at| Some((at, self.notes(at, before, sees_keys)?))).collect();
        let event = Event { patch: &patch, notes };
        let is_idle = event.notes.is_empty() && has_only_clocks(&patch);
        let changes = DiffEvent { event: cluster_state::event("changes", &event), is_idle };
        made.push((audience, changes.clone()));
        changes
    }

    fn views(&self, sees_keys: bool) -> &[MemberView] {
        let redact = || self.views.iter().map(MemberView::redacted).collect();
        if sees_keys { &self.views } else { self.redacted_views.get_or_init(redact) }
    }

    fn frame(&self, sees_keys: bool) -> Frame<'_> {
        Frame::new(self.served_by.as_deref(), self.views(sees_keys), self.at)
    }

    fn history(&self, position: usize, sees_keys: bool) -> Option<&Report> {
        self.views(sees_keys).get(position)?.history.report.as_deref()
    }

    fn document(&self, sees_keys: bool) -> &Value {
        self.documents[usize::from(sees_keys)].get_or_init(|| {
            let mut document = json!(self.frame(sees_keys));
            document["now_us"] = self.now_us.into();
            for at in 0..self.views.len() {
                document["members"][at]["history"] =
                    self.history(at, sees_keys).map(|all| head(all, sees_keys)).into();
            }
            document
        })
    }

    /// Returns a member's events and samples that a viewer does not know yet.
    fn notes(
        &self,
        position: usize,
        before: Option<&ClusterSnapshot>,
        sees_keys: bool,
    ) -> Option<HistoryDelta<'_>> {
        let report = self.history(position, sees_keys)?;
        let is_same = |known: &&Report| known.node_id == report.node_id && known.run == report.run;
        let known = before.and_then(|before| before.history(position, sees_keys)).filter(is_same);
        let since = known.map_or(0, |known| known.seq);
        (report.seq > since).then(|| HistoryDelta {
            events: report.events.iter().filter(|note| note.seq > since).collect(),
            samples: report.samples.iter().filter(|sample| sample.seq > since).collect(),
        })
    }
}

/// Returns the part of a history that changes only if something happens, without events and samples.
fn head(report: &Report, sees_keys: bool) -> Value {
    let mut log = report.log.clone();
    if !sees_keys {
        log.iter_mut().for_each(|entry| entry.text = None);
    }
    json!({
        "node_id": report.node_id, "run": report.run, "origin_us": report.origin_us, "seq": report.seq,
        "timing": report.timing, "role": report.role, "term": report.term, "leader": report.leader,
        "voted_for": report.voted_for, "commit_index": report.commit_index, "voters": report.voters,
        "learners": report.learners, "log": log,
    })
}

/// Returns the patch that turns one value into another; `None` if they are equal.
fn patch(old: &Value, new: &Value) -> Option<Value> {
    let parts: Map<String, Value> = match (old, new) {
        (Value::Object(old), Value::Object(new)) if old.keys().eq(new.keys()) => {
            let pairs = old.values().zip(new);
            pairs.filter_map(|(old, (name, new))| Some((name.clone(), patch(old, new)?))).collect()
        }
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
            let pairs = old.iter().zip(new).enumerate();
            pairs.filter_map(|(at, (old, new))| Some((at.to_string(), patch(old, new)?))).collect()
        }
        _ => return (old != new).then(|| Value::Array(vec![new.clone()])),
    };
    (!parts.is_empty()).then_some(Value::Object(parts))
}

fn has_only_clocks(patch: &Value) -> bool {
    let is_clock =
        |(name, part): (&String, &Value)| CLOCK_FIELDS.contains(&name.as_str()) || has_only_clocks(part);
    patch.as_object().is_some_and(|parts| parts.iter().all(is_clock))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_patch_has_only_what_differs_and_replaces_what_has_another_shape() {
        let old = json!({ "same": 1, "list": [1, { "age_ms": 2 }], "gone": { "a": 1 }, "grows": [] });
        let new = json!({ "same": 1, "list": [1, { "age_ms": null }], "gone": {}, "grows": [1] });
        let expected = json!({ "list": { "1": { "age_ms": [null] } }, "gone": [{}], "grows": [[1]] });
        assert_eq!((patch(&old, &new), patch(&old, &old)), (Some(expected.clone()), None));
        assert!(has_only_clocks(&expected["list"]) && !has_only_clocks(&expected));
    }
}
