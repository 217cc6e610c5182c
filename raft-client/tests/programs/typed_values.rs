//! Sets and gets typed values for a test in Python. Each line of input is `set KEY KIND VALUE` or
//! `get KEY KIND`, and has one line of output. Floats are written as their bits, and text as its bytes.

use std::error::Error;
use std::io::stdin;

use raft_client::ClientConfig;
use raft_client::blocking::{BlockingStore, Client};
use raft_client::store::{Json, KeyValueExt as _, SetOptions, Value};
use serde::Serialize;
use serde::de::DeserializeOwned;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn main() -> Result<()> {
    let timeout = std::time::Duration::from_mins(1);
    let store = Client::new(ClientConfig { timeout, ..ClientConfig::default() })?.store();
    for line in stdin().lines() {
        match line?.splitn(4, ' ').collect::<Vec<_>>()[..] {
            ["set", key, kind, value] => println!("{}", set(&store, key, kind, value)?),
            ["get", key, kind] => println!("{}", get(&store, key, kind)?),
            ref words => return Err(format!("no command: {words:?}").into()),
        }
    }
    Ok(())
}

fn set(store: &BlockingStore, key: &str, kind: &str, value: &str) -> Result<u64> {
    let written = match kind {
        "int" => store.set(key, value.parse::<i64>()?),
        "float" => store.set(key, f64::from_bits(value.parse()?)),
        "list" => {
            let floats = serde_json::from_str::<Vec<u64>>(value)?.into_iter().map(f64::from_bits);
            store.set(key, Json(floats.collect::<Vec<_>>()))
        }
        "str" => store.set(key, String::from_utf8(serde_json::from_str(value)?)?),
        _ => store.set(key, serde_json::from_str::<Vec<u8>>(value)?),
    };
    Ok(written?.revision.0)
}

fn get(store: &BlockingStore, key: &str, kind: &str) -> Result<String> {
    Ok(match kind {
        "int" => read::<i64>(store, key)?.to_string(),
        "float" => read::<f64>(store, key)?.to_bits().to_string(),
        "list" => {
            format!("{:?}", read::<Vec<f64>>(store, key)?.iter().map(|x| x.to_bits()).collect::<Vec<_>>())
        }
        "str" => format!("{:?}", read::<String>(store, key)?.as_bytes()),
        _ => match store.get(key)?.ok_or("not set")?.value {
            Value::Bytes(data) => format!("{:?}", &data[..]),
            Value::Json(_) => return Err(format!("{key} has JSON").into()),
        },
    })
}

/// Reads a value in both ways, and checks that a compare-and-swap with it succeeds. The store compares
/// lists by their text, which depends on the writer.
fn read<T: DeserializeOwned + Serialize + PartialEq>(store: &BlockingStore, key: &str) -> Result<T> {
    let value: T = store.get_json(key)?.ok_or("not set")?;
    let entry = store.entry(key)?.ok_or("not set")?;
    if entry.decode::<T>()? != value {
        return Err(format!("{key} is decoded in two ways").into());
    }
    let stored = entry.value.ok_or("no value")?;
    if !matches!(&stored, Value::Json(text) if text.starts_with(b"[")) {
        store.set_with(key, stored, SetOptions::default().if_value(Json(&value)))?;
    }
    Ok(value)
}
