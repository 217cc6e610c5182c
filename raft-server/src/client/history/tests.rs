//! Runs the outage diagnosis on the histories that the dashboard's tests use too.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::Value;

use super::*;

/// Returns the name and content of each checked-in history.
fn cases() -> Vec<(String, Value)> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/outage-histories");
    let read = |path: &Path| serde_json::from_str(&std::fs::read_to_string(path).unwrap()).unwrap();
    let paths = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths.map(|path| (path.display().to_string(), read(&path))).collect()
}

fn reports(case: &Value) -> Vec<Report> {
    serde_json::from_value(case["histories"].clone()).unwrap()
}

fn output(case: &Value, format: OutputFormat) -> String {
    let history = |report: Report| MemberHistory { endpoint: report.node_id.to_string(), report: Ok(report) };
    let histories: Vec<MemberHistory> = reports(case).into_iter().map(history).collect();
    String::from_utf8(show(&histories, false, format).unwrap()).unwrap()
}

#[test]
fn each_history_has_its_expected_cause_and_downtime() {
    let mut causes = BTreeSet::new();
    for (name, case) in cases() {
        let document: Value = serde_json::from_str(&output(&case, OutputFormat::Json)).unwrap();
        let [outage] = &document["outages"].as_array().unwrap()[..] else { panic!("{name}: {document}") };
        assert_eq!(outage["cause_code"], case["cause"], "{name}");
        let error_us = outage["down_us"].as_u64().zip(case["down_us"].as_u64()).map(|(a, b)| a.abs_diff(b));
        assert!(case["down_us"].is_null() || error_us.is_some_and(|us| us <= 5_000), "{name}: {outage}");
        let sentence = format!("The leader a {}.", outage["cause"].as_str().unwrap());
        assert!(output(&case, OutputFormat::Text).contains(&sentence), "{name}");
        causes.insert(case["cause"].to_string());
    }
    assert_eq!(causes.len(), 15, "every cause has a history: {causes:?}");
}

/// So the dashboard's tests read exactly the JSON that nodes send.
#[test]
fn histories_keep_their_causes_when_they_are_read_and_serialized() {
    for (name, case) in cases() {
        assert_eq!(json!(reports(&case)), case["histories"], "{name}");
    }
}
