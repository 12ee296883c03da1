//! `muster task schedule`: manages tasks that are submitted on a schedule.

use muster_app::document::{VERSION, Version};
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_console::context::CommandContext;
use muster_console::output::table::table;
use muster_remote::tasks::Client;
use muster_remote::tasks::submit::single_task;
use muster_task::{ScheduleRequest, ScheduleView, TaskSpec};
use schemars::JsonSchema;
use serde::Serialize;

use super::submit::TaskOptions;

/// Submit tasks on a schedule
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    Add(Box<AddArgs>),
    /// List the schedules, with the next time of each
    Ls,
    /// Remove a schedule; tasks that were already submitted stay
    Rm {
        /// The name of the schedule
        name: String,
    },
}

/// Add a schedule, or change the one with this name
///
/// It takes the options of `muster task submit`. `--delay` and `--deadline` count from each time at which it is due; the files of
/// arrays, and the inputs of this machine, are read now.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  muster task schedule add backup '30 2 * * *' -- /usr/local/bin/backup
  muster task schedule add tidy @daily --image tools:1 --cpus 2 --retry 3 -- tidy
  muster task schedule add report '0 8 * * 1-5' --zone Europe/Budapest --overlap replace -- make report")]
struct AddArgs {
    /// The name of the schedule
    #[arg(value_name = "NAME")]
    schedule: String,
    /// Minute, hour, day of month, month and day of week as in cron, or @hourly, @daily, @weekly, @monthly, @yearly, or
    /// @reboot for each boot of the controller's machine
    cron: String,
    /// The time zone; default: UTC
    #[arg(long, value_name = "ZONE")]
    zone: Option<String>,
    /// If the previous task has not finished: `skip` the new one, `allow` both, or `replace` the old one
    #[arg(long, default_value = "skip", value_parser = ["skip", "allow", "replace"])]
    overlap: String,
    #[command(flatten)]
    task: TaskOptions,
}

/// Tasks that are submitted on a schedule.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct ScheduleList {
    version: Version,
    schedules: Vec<ScheduleView>,
}

pub(super) async fn run(args: Args, client: &Client, context: &CommandContext) -> Result<ExitStatus, Failure> {
    match args.command {
        Command::Add(args) => {
            let name = args.schedule.clone();
            let request = args.request(client).await?;
            let added: ScheduleView = client.post(&path(&name), &request).await?;
            let next = next(&added);
            context.printer.note(&format!("{name}: next run {next}"));
        }
        Command::Rm { name } => {
            let _: ScheduleView = client.remove(&path(&name)).await?;
            context.printer.note(&format!("{name} removed"));
        }
        Command::Ls => {
            let schedules: Vec<ScheduleView> = client.get("/api/v1/schedules").await?;
            if !context.printer.is_text() {
                context.printer.json(&ScheduleList { version: VERSION, schedules })?;
                return Ok(ExitStatus::DONE);
            }
            let rows = schedules.into_iter().map(|entry| {
                let next = next(&entry);
                let last = entry.last_task.map_or_else(|| "-".to_owned(), |task| task.to_string());
                let schedule = entry.schedule;
                vec![entry.name, schedule.cron, schedule.overlap, next, last, schedule.task.words()]
            });
            context.printer.line(&table(
                &context.printer,
                &["NAME", "CRON", "OVERLAP", "NEXT", "LAST TASK", "COMMAND"],
                rows,
            ));
        }
    }
    Ok(ExitStatus::DONE)
}

impl AddArgs {
    async fn request(self, client: &Client) -> Result<ScheduleRequest, Failure> {
        let Self { schedule, cron, zone, overlap, task } = self;
        let cron = zone.map_or(cron.clone(), |zone| format!("{cron} {zone}"));
        let [delay_ms, deadline_ms] = task.relative_times();
        let mut task = if let Some(path) = &task.file {
            single_task(path)?
        } else {
            // The current time means nothing when the schedule is due.
            TaskSpec { not_before: None, deadline: None, ..task.spec(client).await? }
        };
        task.name.get_or_insert(schedule);
        Ok(ScheduleRequest { cron, overlap, delay_ms, deadline_ms, task })
    }
}

fn next(entry: &ScheduleView) -> String {
    match entry.next_at {
        Some(at) => format!("{at:.0}"),
        None if entry.schedule.cron.starts_with("@reboot") => "at the next boot".to_owned(),
        None => "never".to_owned(),
    }
}

fn path(name: &str) -> String {
    format!("/api/v1/schedules/{}", muster_stdx::percent_encode(name))
}
