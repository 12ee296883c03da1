//! `muster task items`: lists the items of an array, as a table, CSV or JSON.

use muster_app::document::{VERSION, Version};
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::units::duration;
use muster_console::context::CommandContext;
use muster_console::output::Printer;
use muster_console::output::table::table;
use muster_remote::tasks::state::with_error;
use muster_remote::tasks::{Client, parse_selector};
use muster_task::{ItemView, Outcome, TaskId, TaskState, TaskView};
use schemars::JsonSchema;
use serde::Serialize;

use super::show::tone;

/// A table and a document are built in memory.
const ROWS_MAX: u64 = 1_000_000;
const CSV_HEADER: [&str; 12] = [
    "item",
    "value",
    "state",
    "outcome",
    "exit_code",
    "attempts",
    "worker",
    "started_at",
    "seconds",
    "memory_bytes",
    "error",
    "folder",
];

/// List the items of an array with their values, outcomes and errors
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster task items 5 --failed\n  muster task items last --csv > sweep.csv")]
pub(super) struct Args {
    /// The array
    #[arg(value_name = "TASK", value_parser = parse_selector)]
    task: String,
    /// Only the items that have failed
    #[arg(long)]
    failed: bool,
    /// Print CSV. A text that a spreadsheet would take for a formula gets an apostrophe before it
    #[arg(long)]
    csv: bool,
}

/// The items of an array.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct ItemList {
    version: Version,
    task: TaskId,
    items: Vec<ItemView>,
}

pub(super) async fn run(args: Args, client: &Client, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let printer = &context.printer;
    if args.csv && !printer.is_text() {
        return Err(Failure::usage("`--csv` and `--json` cannot be combined", "choose one format"));
    }
    let task: TaskView = client.get(&format!("/api/v1/tasks/{}", args.task)).await?;
    let rows = task.items.map_or(1, |items| if args.failed { items.failed } else { items.total });
    if rows > ROWS_MAX && !args.csv {
        return Err(Failure::usage(format!("the table would have {rows} rows"), "use `--csv`, or `--failed`"));
    }
    if args.csv {
        print_csv([CSV_HEADER.map(str::to_owned)], printer)?;
    }

    let mut items = Vec::new();
    let mut next = Some(0);
    while let Some(from) = next.filter(|_| printer.is_read()) {
        let page = client.items(task.id, &format!("from={from}&limit=5000&failed={}", args.failed)).await?;
        next = page.next;
        if args.csv {
            print_csv(page.items.iter().map(csv_row), printer)?;
        } else {
            items.extend(page.items);
        }
    }

    if !printer.is_text() {
        printer.json(&ItemList { version: VERSION, task: task.id, items })?;
    } else if !items.is_empty() {
        let header = ["ITEM", "VALUE", "STATE", "ATTEMPTS", "TIME", "WORKER", "ERROR"];
        printer.line(&table(printer, &header, items.iter().map(|item| table_row(item, printer))));
    } else if !args.csv {
        printer.note(&format!("No item of task {} has failed.", task.id));
    }
    Ok(ExitStatus::DONE)
}

fn table_row(item: &ItemView, printer: &Printer) -> [String; 7] {
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let failure =
        item.outcome.as_ref().filter(|outcome| item.state != TaskState::Succeeded && outcome.failure().is_some());
    [
        item.number.to_string(),
        or_dash(item.value.clone()),
        printer.data_tone(item.state.as_str(), tone(item.state)),
        item.attempts.to_string(),
        or_dash(item.duration_us.map(|us| duration(u128::from(us / 1000)))),
        or_dash(item.worker.clone()),
        failure.map(|outcome| with_error(outcome, item.error.as_deref())).unwrap_or_default(),
    ]
}

fn csv_row(item: &ItemView) -> [String; 12] {
    let exit_code = if let Some(Outcome::Exited { code }) = &item.outcome { Some(code) } else { None };
    [
        Some(item.number.to_string()),
        item.value.clone(),
        Some(item.state.as_str().to_owned()),
        item.outcome.as_ref().map(ToString::to_string),
        exit_code.map(ToString::to_string),
        Some(item.attempts.to_string()),
        item.worker.clone(),
        item.started_at.map(|time| format!("{time:.3}")),
        item.duration_us.map(|us| format!("{}.{:06}", us / 1_000_000, us % 1_000_000)),
        item.memory_bytes_max.map(|bytes| bytes.to_string()),
        item.error.clone(),
        item.folder.clone(),
    ]
    .map(|cell| without_formula(cell.unwrap_or_default()))
}

/// Spreadsheets compute a cell that begins with one of these signs, even within quotes. A negative number stays a number.
fn without_formula(cell: String) -> String {
    let is_formula = cell.starts_with(['\t', '\r']) || cell.trim_start().starts_with(['=', '+', '-', '@']);
    let is_number = cell.starts_with('-') && cell.parse::<f64>().is_ok_and(f64::is_finite);
    if is_formula && !is_number { format!("'{cell}") } else { cell }
}

/// All texts have quotes, so that a spreadsheet that expects semicolons does not split them.
fn print_csv(rows: impl IntoIterator<Item = [String; 12]>, printer: &Printer) -> Result<(), Failure> {
    let mut writer = csv::WriterBuilder::new().quote_style(csv::QuoteStyle::NonNumeric).from_writer(Vec::new());
    rows.into_iter().try_for_each(|row| writer.write_record(row)).map_err(anyhow::Error::from)?;
    writer.flush()?;
    printer.raw(writer.get_ref());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formulas_become_text_and_numbers_stay() {
        for formula in ["=1+1", "+1", "-2+3", "@SUM(A1)", " =1", "\t1", "-inf"] {
            assert_eq!(without_formula(formula.to_owned()), format!("'{formula}"));
        }
        for plain in ["-1.5e3", "a=b", ""] {
            assert_eq!(without_formula(plain.to_owned()), plain);
        }
    }
}
