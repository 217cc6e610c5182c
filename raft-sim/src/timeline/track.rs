//! Bounded lists of timestamped values, which keep only the part of a run around one moment.

use std::collections::VecDeque;

use serde::{Serialize, Serializer};

/// The part of a run that all tracks have completely, in microseconds.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct TimeWindow {
    /// The moment that must be in it.
    #[serde(skip)]
    pub(super) target: u64,
    pub(super) from: u64,
    pub(super) until: u64,
}

/// A value, and the microsecond at which it happened or began to hold.
#[derive(Debug, Serialize)]
pub(super) struct Timestamped<T> {
    pub(super) at: u64,
    #[serde(flatten)]
    pub(super) item: T,
}

/// Values in chronological order.
#[derive(Debug)]
pub(super) struct Track<T> {
    pub(super) items: VecDeque<Timestamped<T>>,
    /// How many it keeps before the window's target. It takes at least as many after it.
    capacity: usize,
}

impl<T> Track<T> {
    pub(super) fn new(capacity: usize) -> Track<T> {
        Track { items: VecDeque::new(), capacity }
    }

    /// Adds a value. If the track is full, the window begins later or ends earlier.
    pub(super) fn add(&mut self, window: &mut TimeWindow, at: u64, item: T) {
        if at > window.until {
            return;
        }
        self.items.push_back(Timestamped { at, item });
        if at <= window.target && self.items.len() > self.capacity {
            self.items.pop_front();
            window.from = window.from.max(self.items[0].at);
        } else if self.items.len() > 2 * self.capacity {
            window.until = at;
        }
    }

    pub(super) fn last(&self) -> Option<&T> {
        self.items.back().map(|timed| &timed.item)
    }
}

impl<T: PartialEq> Track<T> {
    /// Adds a state, unless it holds already.
    pub(super) fn change(&mut self, window: &mut TimeWindow, at: u64, state: T) {
        if self.last() != Some(&state) {
            self.add(window, at, state);
        }
    }
}

impl<T: Serialize> Serialize for Track<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.items.serialize(serializer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_track_narrows_the_window_around_its_target() {
        let mut window = TimeWindow { target: 50, from: 0, until: 1000 };
        let mut track = Track::new(10);
        (0..100).for_each(|at| track.add(&mut window, at, ()));
        assert_eq!((window.from, window.until), (41, 61));
        assert_eq!(track.items.iter().map(|timed| timed.at).collect::<Vec<_>>(), Vec::from_iter(41..=61));
    }
}
