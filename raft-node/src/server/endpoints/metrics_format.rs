//! The two text formats of metrics. The request's `Accept` header selects one.

use std::collections::HashSet;

use hyper::HeaderMap;
use hyper::header::ACCEPT;

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const PLAIN_TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

/// A text format of metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    /// OpenMetrics 1.0. Comments name a counter without `_total`, samples with it.
    OpenMetrics,
    /// The format of Prometheus. Comments and samples use the same name.
    PlainText,
}

impl Format {
    /// Returns the format that the request prefers (RFC 9110 §12.5.1), or plain text if it has no preference.
    pub(super) fn accepted(headers: &HeaderMap) -> Format {
        let mut open = 0.0;
        let mut plain = 0.0;
        let lines = headers.get_all(ACCEPT).iter().filter_map(|line| line.to_str().ok());
        for range in lines.flat_map(|line| line.split(',')) {
            let mut parts = range.split(';').map(str::trim);
            let kind = parts.next().unwrap_or_default().to_ascii_lowercase();
            let weight = parts.find_map(|part| part.strip_prefix("q=").or_else(|| part.strip_prefix("Q=")));
            let weight: f32 = weight.map_or(1.0, |weight| weight.parse().unwrap_or(0.0));
            match kind.as_str() {
                "application/openmetrics-text" => open = weight.max(open),
                "text/plain" | "text/*" | "*/*" => plain = weight.max(plain),
                _ => {}
            }
        }
        if open > 0.0 && open >= plain { Format::OpenMetrics } else { Format::PlainText }
    }

    /// Returns the media type.
    pub(super) fn media_type(self) -> &'static str {
        match self {
            Format::OpenMetrics => OPEN_METRICS,
            Format::PlainText => PLAIN_TEXT,
        }
    }

    /// Converts OpenMetrics text to this format.
    pub(super) fn write(self, open: String) -> String {
        match self {
            Format::OpenMetrics => open,
            Format::PlainText => plain(&open),
        }
    }
}

/// Adds `_total` to the names of counters in comments, and removes the end marker.
fn plain(open: &str) -> String {
    let types = open.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    let counters: HashSet<&str> = types.filter_map(|kind| kind.strip_suffix(" counter")).collect();
    let mut text = String::with_capacity(open.len() + 64);
    for line in open.lines().filter(|line| *line != "# EOF") {
        let described = ["# HELP ", "# TYPE "].iter().find_map(|kind| {
            let (name, rest) = line.strip_prefix(kind)?.split_once(' ')?;
            counters.contains(name).then_some([kind, name, "_total ", rest])
        });
        match described {
            Some(parts) => text.extend(parts),
            None => text.push_str(line),
        }
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use hyper::header::HeaderValue;

    use super::*;

    #[test]
    fn a_scraper_gets_its_preferred_format() {
        let prometheus = "application/openmetrics-text;version=1.0.0;escaping=allow-utf-8;q=0.6,\
                          application/openmetrics-text;version=0.0.1;q=0.5,\
                          text/plain;version=0.0.4;q=0.3,*/*;q=0.2";
        for (lines, format) in [
            (&[][..], Format::PlainText),
            (&["*/*"], Format::PlainText),
            (&["text/html, */*;q=0.8"], Format::PlainText),
            (&["text/plain;version=0.0.4;q=0.9,application/openmetrics-text;q=0.1"], Format::PlainText),
            (&["application/openmetrics-text;q=0"], Format::PlainText),
            (&["application/openmetrics-text"], Format::OpenMetrics),
            (
                &["text/plain;q=0.5", "Application/OpenMetrics-Text; version=1.0.0; q=0.7"],
                Format::OpenMetrics,
            ),
            (&[prometheus], Format::OpenMetrics),
        ] {
            let lines = lines.iter().map(|line| (ACCEPT, HeaderValue::from_static(line)));
            let headers: HeaderMap = lines.fold(HeaderMap::new(), |mut headers, (name, line)| {
                headers.append(name, line);
                headers
            });
            assert_eq!(Format::accepted(&headers), format, "{headers:?}");
        }
    }

    #[test]
    fn in_plain_text_a_counter_has_one_name() {
        let open = "# HELP a Of a.\n# TYPE a counter\na_total{b=\"c\"} 1\n\
                    # HELP a_b Of a and b.\n# TYPE a_b gauge\na_b 2\n# EOF\n";
        let plain = "# HELP a_total Of a.\n# TYPE a_total counter\na_total{b=\"c\"} 1\n\
                     # HELP a_b Of a and b.\n# TYPE a_b gauge\na_b 2\n";
        assert_eq!(Format::PlainText.write(open.to_owned()), plain);
        assert_eq!(Format::OpenMetrics.write(open.to_owned()), open);
    }
}
