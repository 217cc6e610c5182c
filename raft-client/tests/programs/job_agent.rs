//! The agent of `python-tests/raft_harness/job_agents.py` for Rust.

use std::time::Duration;

use raft_client::blocking::{BlockingStore, Client, Job, PutOptions, QueueOptions};
use raft_client::queue::DEFAULT_KEEP;
use raft_client::store::{Op, Value};
use raft_client::value::{BytesAs, from_json, to_json};
use raft_client::{ClientConfig, Failure, FailureReason};
use serde_json::{Value as Json, json};

fn main() -> Result<(), Failure> {
    let store = Client::new(ClientConfig::default())?.store().with_timeout(Duration::from_mins(1));
    let mut job = None;
    for line in std::io::stdin().lines() {
        let line = line.expect("a line of text");
        let response = match run(&store, &mut job, &line.split('\t').collect::<Vec<_>>()) {
            Ok(result) => json!({ "ok": result }),
            Err(failure) => match failure.reason {
                Some(reason @ (FailureReason::JobFailed | FailureReason::JobNotFound)) => {
                    json!({ "error": reason.as_str() })
                }
                _ => json!({ "error": failure.code.as_str() }),
            },
        };
        println!("{response}");
    }
    Ok(())
}

fn millis(field: &str) -> Duration {
    Duration::from_millis(field.parse().expect("a number"))
}

fn document(value: &Value) -> Json {
    serde_json::from_str(&to_json(value, BytesAs::Base64)).expect("JSON")
}

fn run(store: &BlockingStore, job: &mut Option<Job>, fields: &[&str]) -> Result<Json, Failure> {
    let queue = |name| store.queue(name, QueueOptions::default());
    let held = || job.as_ref().expect("a claimed job");
    Ok(match *fields {
        ["put", name, value, delay, unique, period] => {
            let mut options = PutOptions::default().delay(millis(delay));
            if unique != "-" {
                options = options.unique(unique);
            }
            if period != "0" {
                options = options.period(millis(period));
            }
            json!(queue(name).put_with(from_json(value)?, options)?)
        }
        ["claim", name, ttl, max_attempts, _] => {
            *job = None;
            let options = QueueOptions::default().ttl(millis(ttl)).max_attempts(max_attempts.parse().ok());
            let job = job.insert(store.queue(name, options).claim(Duration::MAX)?.expect("no timeout"));
            let value = document(job.value());
            json!({"id": job.id(), "value": value, "attempt": job.attempt(), "token": job.token()})
        }
        ["report", progress] => json!(held().report(from_json(progress)?)?),
        ["ack", result, counter] => {
            let then = (counter != "-").then(|| Op::increment(counter, 1));
            json!(match result {
                "-" => held().ack(then)?,
                result => held().ack_with(then, from_json(result)?, DEFAULT_KEEP)?,
            })
        }
        ["release", error] => json!(held().release(Some(error), None)?),
        ["postpone"] => json!(held().postpone(Duration::ZERO)?),
        ["info", name, id] => {
            let Some(info) = queue(name).job(id)? else { return Ok(Json::Null) };
            let mut fields = json!({"state": info.state.as_str(), "attempt": info.attempt});
            for (name, value) in [("value", info.value), ("progress", info.progress), ("result", info.result)]
            {
                if let Some(value) = value {
                    fields[name] = document(&value);
                }
            }
            if let Some(error) = info.error {
                fields["error"] = json!(error);
            }
            fields
        }
        ["result", name, id] => document(&queue(name).result(id, Duration::MAX)?),
        ["cancel", name, id, "0"] => json!(queue(name).cancel(id)?),
        ["cancel", name, id, "1"] => json!(queue(name).cancel_running(id)?),
        ["retry", name, id] => json!(queue(name).retry_failed(id)?),
        ["discard", name, id] => json!(queue(name).discard_failed(id)?),
        ["counts", name] => {
            let counts = queue(name).counts()?;
            json!([counts.waiting, counts.running, counts.delayed, counts.failed])
        }
        _ => panic!("unknown call {fields:?}"),
    })
}
