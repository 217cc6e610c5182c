//! `client inspect` and `client sql`: print a page of a Python object's data.

use clap::{Args, Subcommand};
use raft_node::client::Client;
use serde::Deserialize;
use serde_json::json;

use super::args::OutputFormat;
use super::stdio::{print, warn};
use super::{escape, format, replica_diff};
use crate::failure::{Failure, print_notice};
use crate::text_table::align_columns;

#[derive(Debug, Subcommand)]
pub(crate) enum InspectionCommand {
    /// Browse the data of a Python object, 50 rows at a time; a token needs the role backup
    Inspect {
        #[command(flatten)]
        page: PageArgs,
        /// The attributes, keys and indexes that lead to a value, or a table of a Database
        #[arg(allow_negative_numbers = true)]
        path: Vec<String>,
        /// List the first difference in each attribute between the latest snapshots of --node and this member
        #[arg(long, value_name = "OTHER", requires = "node", conflicts_with_all = ["path", "offset"])]
        compare: Option<String>,
    },
    /// Run a read-only SQL query on a Python Database, 50 rows at a time; a token needs the role backup
    Sql {
        #[command(flatten)]
        page: PageArgs,
        /// One statement [default: list the tables]
        query: Option<String>,
    },
}

#[derive(Args, Debug)]
pub(crate) struct PageArgs {
    /// The object's name
    object: String,
    /// Read this member's replica, even if it is halted [default: any healthy one]
    #[arg(long)]
    node: Option<String>,
    /// Skip this many rows
    #[arg(long, value_name = "N", default_value_t = 0)]
    offset: u32,
}

#[derive(Deserialize)]
struct Page {
    node_id: String,
    halted: bool,
    database: bool,
    value: Option<String>,
    columns: Vec<String>,
    rows: Vec<Vec<Option<String>>>,
    next: Option<u64>,
}

pub(super) async fn execute(
    client: &Client,
    command: InspectionCommand,
    output: OutputFormat,
) -> Result<(), Failure> {
    let (PageArgs { object, node, offset }, mut body, other) = match command {
        InspectionCommand::Inspect { page, path, compare } => (page, json!({ "path": path }), compare),
        InspectionCommand::Sql { page, query } => (page, json!({ "sql": query.unwrap_or_default() }), None),
    };
    body["offset"] = offset.into();
    let response = client.inspect(Some(&object), node.as_deref(), body.to_string().into()).await?.body;
    let page: Page = serde_json::from_slice(&response).map_err(Failure::general)?;
    if let Some(other) = other {
        if page.database {
            return Err(Failure::usage(format!(
                "{object} is a Database: compare it with `client sql --node`"
            )));
        }
        return replica_diff::run(client, &object, [&page.node_id, &other], output).await;
    }
    if output == OutputFormat::Json {
        return print(&format::line(escape::json(&String::from_utf8_lossy(&response))));
    }
    if page.halted {
        let state = "its last command may be partly applied, and later ones are only in the log";
        warn(format!("{object} is halted on {}: {state}", page.node_id));
    }
    print(as_text(&page).as_bytes())?;
    if let Some(next) = page.next {
        print_notice(format!("more rows follow: continue with --offset {next}"));
    }
    Ok(())
}

fn as_text(page: &Page) -> String {
    if let Some(value) = page.value.as_ref().filter(|_| page.rows.is_empty()) {
        return escape::cell(value) + "\n";
    }
    let cell = |text: &Option<String>| escape::cell(text.as_deref().unwrap_or("NULL"));
    let mut rows: Vec<Vec<String>> = vec![page.columns.iter().map(|name| escape::cell(name)).collect()];
    rows.extend(page.rows.iter().map(|row| row.iter().map(cell).collect()));
    align_columns(&rows)
}
