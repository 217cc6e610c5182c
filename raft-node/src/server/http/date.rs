//! The header `Date`. hyper's own cache would stay ahead after the clock is set back.

use std::cell::RefCell;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use hyper::header::HeaderValue;

thread_local! {
    static CACHE: RefCell<CachedDate> = RefCell::default();
}

/// Returns the header's value for the current time.
pub(super) fn now() -> HeaderValue {
    CACHE.with_borrow_mut(|cache| cache.at(SystemTime::now()))
}

/// The last second that was formatted, and its text.
#[derive(Default)]
struct CachedDate(Option<(u64, HeaderValue)>);

impl CachedDate {
    fn at(&mut self, time: SystemTime) -> HeaderValue {
        let seconds = time.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
        self.0.take_if(|(cached, _)| *cached != seconds);
        let format = || {
            let text = httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(seconds));
            (seconds, HeaderValue::try_from(text).expect("a date is ASCII"))
        };
        self.0.get_or_insert_with(format).1.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_date_follows_the_clock_back() {
        let mut cache = CachedDate::default();
        assert_eq!(cache.at(UNIX_EPOCH + Duration::from_hours(24)), "Fri, 02 Jan 1970 00:00:00 GMT");
        assert_eq!(cache.at(UNIX_EPOCH), "Thu, 01 Jan 1970 00:00:00 GMT");
    }
}
