//! `client inspect` and `client sql`: print a page of a Python object's data.

use clap::{Args, Subcommand};
use raft_node::client::Client;
use serde::Deserialize;
use serde_json::json;

use super::args::OutputFormat;
use super::stdio::{print, warn};
use super::{escape, format};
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
    let (PageArgs { object, node, offset }, mut body) = match command {
        InspectionCommand::Inspect { page, path } => (page, json!({ "path": path })),
        InspectionCommand::Sql { page, query } => (page, json!({ "sql": query.unwrap_or_default() })),
    };
    body["offset"] = offset.into();
    let response = client.inspect(Some(&object), node.as_deref(), body.to_string().into()).await?.body;
    if output == OutputFormat::Json {
        return print(&format::line(escape::json(&String::from_utf8_lossy(&response))));
    }
    let page: Page = serde_json::from_slice(&response).map_err(Failure::general)?;
    if page.halted {
        warn(format!("{object} is halted on {}: its last command may be partly applied", page.node_id));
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
