//! `raft-server client history`: merges the members' event histories into one timeline.

mod causes;
mod event_text;
mod outages;
#[cfg(test)]
mod tests;
mod timeline;

use std::fmt::Write as _;
use std::time::{Duration, UNIX_EPOCH};

use raft_node::client::MemberHistory;
use raft_node::core::event_history::{MetricsSample, Report};
use raft_node::core::types::NodeId;
use serde_json::json;

use super::args::OutputFormat;
use super::format;
use crate::failure::Failure;
use crate::text_table::format_table;
use causes::OutageCause;
use event_text::{describe_detail, describe_notable, duration, is_mergeable, list};
use outages::Outage;
use timeline::MemberEvent;

/// Equal events of several members within this time share a row.
const MERGE_WINDOW_US: u64 = 1_000_000;
/// The last time that can be formatted: the end of the year 9999.
const MAX_TIMESTAMP_US: u64 = 253_402_300_799_000_000;

/// A row of the timeline.
struct TimelineRow {
    at_us: u64,
    /// The members that recorded it. Empty for a conclusion from all of them.
    members: Vec<NodeId>,
    text: String,
}

/// Formats the histories. With `all`, it shows each step of the protocol.
///
/// # Errors
/// When no member has returned its history.
pub(super) fn show(histories: &[MemberHistory], all: bool, output: OutputFormat) -> Result<Vec<u8>, Failure> {
    let reports: Vec<&Report> = histories.iter().filter_map(|history| history.report.as_ref().ok()).collect();
    let missing = histories.iter().filter_map(|history| {
        Some(format!("{} returned no history: {}", history.endpoint, history.report.as_ref().err()?))
    });
    let missing: Vec<String> = missing.collect();
    let Some(now_us) = reports.iter().map(|report| report.origin_us.saturating_add(report.now_us)).max()
    else {
        return Err(Failure::unavailable(missing.join("; ")));
    };
    let events = timeline::merge(&reports);
    let outages = outages::find(&reports, &events);
    let mut lines = lines(&events, all);
    lines.extend(outages.iter().map(|outage| outage_row(outage, now_us)));
    lines.sort_by_key(|line| line.at_us);
    let known_from_us = events.first().map_or(now_us, |event| event.at_us);
    if output == OutputFormat::Json {
        return Ok(format::line(document(histories, &lines, &outages, known_from_us, now_us)));
    }
    let rows = lines.into_iter().map(|line| {
        let members = if line.members.is_empty() { "*".to_owned() } else { list(&line.members) };
        [date(line.at_us), members, line.text]
    });
    let table = format_table(["TIME (UTC)", "MEMBER", "EVENT"], rows);
    let mut text = format!("{table}\n{}\n", rates(&reports));
    let limit = format!("Nothing is known before {} UTC.", date(known_from_us));
    for sentence in missing.into_iter().chain([limit, summary(&outages, now_us)]) {
        let _ = writeln!(text, "{sentence}");
    }
    Ok(text.into_bytes())
}

fn lines(events: &[MemberEvent<'_>], all: bool) -> Vec<TimelineRow> {
    let mut lines: Vec<TimelineRow> = Vec::new();
    for MemberEvent { at_us, by, note } in events {
        let Some(mut text) = describe_notable(note).or_else(|| describe_detail(note).filter(|_| all)) else {
            continue;
        };
        if note.count > 1 {
            let during = duration(note.at_us.saturating_sub(note.first_us));
            let _ = write!(text, " (the last of {} such events in {during})", note.count);
        }
        let may_share = !all && is_mergeable(note);
        let mut near =
            lines.iter_mut().rev().take_while(|line| may_share && at_us - line.at_us < MERGE_WINDOW_US);
        match near.find(|line| line.text == text && !line.members.contains(&by.node_id)) {
            Some(line) => line.members.push(by.node_id.clone()),
            None => lines.push(TimelineRow { at_us: *at_us, members: vec![by.node_id.clone()], text }),
        }
    }
    lines.iter_mut().for_each(|line| line.members.sort());
    lines
}

/// How long writes were down, if the members know when that began.
fn down_us(outage: &Outage<'_>, now_us: u64) -> Option<u64> {
    Some(outage.new.map_or(now_us, |new| new.since_us).saturating_sub(outage.from_us?))
}

fn outage_row(outage: &Outage<'_>, now_us: u64) -> TimelineRow {
    let cause = outage.cause.description();
    let mut text = outage.old.map_or(String::new(), |old| format!("The leader {old} {cause}. "));
    if outage.cause == OutageCause::Unanswered {
        text.push_str("Its followers stopped responding. ");
    }
    let down = down_us(outage, now_us).map(duration);
    let at_us = match outage.new {
        Some(new) => {
            let _ = write!(text, "{} leads term {}.", new.leader, new.term);
            text.extend(down.map(|down| format!(" Writes were down for {down}.")));
            new.since_us
        }
        None => {
            text.push_str("There is no leader.");
            text.extend(down.map(|down| format!(" Writes have been down for {down}.")));
            now_us
        }
    };
    if outage.is_start_forgotten {
        text.push_str(" The start of the outage is not recorded.");
    }
    TimelineRow { at_us, members: Vec::new(), text }
}

fn summary(outages: &[Outage<'_>], now_us: u64) -> String {
    let down: Vec<u64> = outages.iter().filter_map(|outage| down_us(outage, now_us)).collect();
    let forgotten = outages.iter().filter(|outage| outage.is_start_forgotten).count();
    let unknown =
        format!("{forgotten} {}, for an unknown time.", if forgotten == 1 { "outage" } else { "outages" });
    let known = match down[..] {
        [] if forgotten > 0 => return unknown,
        [] => "No outage is recorded.".to_owned(),
        [once] => format!("1 outage, for {}.", duration(once)),
        _ => {
            let longest = duration(down.iter().copied().max().unwrap_or(0));
            let sum = duration(down.iter().copied().fold(0, u64::saturating_add));
            format!("{} outages, for {sum} in total; the longest lasted {longest}.", down.len())
        }
    };
    if forgotten == 0 { known } else { format!("{known} Also {unknown}") }
}

/// Compares the last minute of each member with its last hour.
fn rates(reports: &[&Report]) -> String {
    let mut rows = Vec::new();
    for report in reports {
        let hour = &report.samples[..];
        let minute = &hour[hour.len().saturating_sub(6)..];
        let slowest = hour.iter().filter_map(|sample| Some((sample.sync_max_us?, sample.at_us))).max();
        let slowest = slowest.map_or("-".to_owned(), |(took_us, at_us)| {
            format!("{} before {}", duration(took_us), &date(report.origin_us.saturating_add(at_us))[11..19])
        });
        let id = report.node_id.to_string();
        rows.push([id, duration(report.now_us), rate(minute), rate(hour), sync(minute), sync(hour), slowest]);
    }
    format_table(["MEMBER", "UP FOR", "WRITES/S NOW", "HOUR", "SYNC NOW", "HOUR", "SLOWEST SYNC"], rows)
}

fn rate(samples: &[MetricsSample]) -> String {
    let seconds: f64 = samples.iter().map(|sample| sample.span_us as f64 / 1e6).sum();
    let writes: f64 = samples.iter().map(|sample| sample.writes as f64).sum();
    if seconds > 0.0 { format!("{:.1}", writes / seconds) } else { "-".to_owned() }
}

/// The median of the samples' mean times.
fn sync(samples: &[MetricsSample]) -> String {
    let mut times: Vec<u64> = samples.iter().filter_map(|sample| sample.sync_us).collect();
    times.sort_unstable();
    times.get(times.len() / 2).map_or("-".to_owned(), |took_us| duration(*took_us))
}

fn date(at_us: u64) -> String {
    let time =
        humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_micros(at_us.min(MAX_TIMESTAMP_US)));
    time.to_string().replace('T', " ").replace('Z', "")
}

fn document(
    histories: &[MemberHistory],
    lines: &[TimelineRow],
    outages: &[Outage<'_>],
    known_from_us: u64,
    now_us: u64,
) -> String {
    let line =
        |line: &TimelineRow| json!({ "at_us": line.at_us, "members": line.members, "text": line.text });
    let outage = |outage: &Outage<'_>| {
        json!({
            "old_leader": outage.old, "cause": outage.cause.description(), "cause_code": outage.cause,
            "from_us": outage.from_us,
            "new_leader": outage.new.map(|new| new.leader), "term": outage.new.map(|new| new.term),
            "down_us": down_us(outage, now_us),
        })
    };
    let member = |history: &MemberHistory| match &history.report {
        Ok(report) => json!({ "endpoint": history.endpoint, "history": report }),
        Err(error) => json!({ "endpoint": history.endpoint, "error": error }),
    };
    let outages: Vec<_> = outages.iter().filter(|outage| outage.old.is_some()).map(outage).collect();
    let events: Vec<_> = lines.iter().map(line).collect();
    let members: Vec<_> = histories.iter().map(member).collect();
    json!({ "known_from_us": known_from_us, "events": events, "outages": outages, "members": members })
        .to_string()
}
