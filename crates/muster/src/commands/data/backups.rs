//! `muster data backups`: makes, lists and tests the backups of a cluster's data, and fetches files from them.

use muster_api::Permission;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_backup::{parse_time, shown_time};
use muster_console::context::CommandContext;
use muster_console::output::table::table;
use muster_operations::backup::data::{self, BackupRow, DataBackups, Request, Selection};
use muster_types::Timestamp;

use crate::declaration::{Execution, Route};

#[derive(Debug, Clone, clap::Subcommand)]
pub(super) enum Verb {
    /// Back up now
    #[command(after_help = "Examples:\n  muster data backups run\n  muster data backups run nfs/share --accept")]
    Run {
        #[command(flatten)]
        which: Which,
        /// Count the data as it is now, although it is new, has lost a folder, or is much smaller
        #[arg(long, requires = "data")]
        accept: bool,
        /// Then delete the backups that `keep` does not cover, and read back a part of the others
        #[arg(long)]
        prune: bool,
    },
    /// List the backups
    #[command(after_help = "Examples:\n  muster data backups ls\n  muster data backups ls nfs/share --json")]
    Ls {
        #[command(flatten)]
        which: Which,
    },
    /// Restore a file or folder into another folder of its node; overwrites nothing
    #[command(
        after_help = "Examples:\n  muster data backups get nfs/share /srv/nfs/share/thesis --at 2027-03-01 --to /root"
    )]
    Get {
        /// The data, such as nfs/share
        data: String,
        /// The path on the node, or `.` for all that `save` has written
        path: String,
        /// The folder on the node that gets it
        #[arg(long, value_name = "FOLDER", value_parser = absolute)]
        to: String,
        /// The node, if several have this data
        #[arg(long, value_name = "NODE")]
        node: Option<String>,
        /// Use the last backup up to this time in UTC, such as 2027-03-01 or 2027-03-01T14:30
        #[arg(long, value_name = "TIME", value_parser = parse_time)]
        at: Option<Timestamp>,
    },
    /// Restore backups into a scratch folder and verify them, without touching live data
    #[command(
        after_help = "Examples:\n  muster data backups test\n  muster data backups test galera/databases --scratch /srv"
    )]
    Test {
        #[command(flatten)]
        which: Which,
        /// Use the last backup up to this time in UTC
        #[arg(long, value_name = "TIME", value_parser = parse_time)]
        at: Option<Timestamp>,
        /// A folder on the node with room for the data; default: /var/lib/muster-backup
        #[arg(long, value_name = "FOLDER", value_parser = absolute)]
        scratch: Option<String>,
    },
}

#[derive(Debug, Clone, clap::Args)]
pub(super) struct Which {
    /// The data, such as nfs/share or volume/work; default: all
    data: Option<String>,
    /// Only that of these nodes
    #[arg(long, value_name = "NODES")]
    node: Option<String>,
}

fn absolute(text: &str) -> Result<String, String> {
    if text.starts_with('/') {
        Ok(text.to_owned())
    } else {
        Err("it is a folder of the node; begin it with `/`".to_owned())
    }
}

impl Verb {
    pub(super) fn execution(&self) -> Execution {
        let order = match self {
            Self::Run { accept: true, which, .. } => {
                Some(format!("run {} --accept", which.data.as_deref().unwrap_or_default()))
            }
            Self::Run { .. } => Some("run".to_owned()),
            Self::Get { data, path, .. } => Some(format!("get {data} {path}")),
            Self::Test { .. } => Some("test".to_owned()),
            Self::Ls { .. } => None,
        };
        let order = order.map(|order| format!("data backups {order}").into());
        Execution { order, ..Execution::new(Route::Look(Permission::Operate)) }
    }

    pub(super) async fn run(self, context: &CommandContext) -> Result<ExitStatus, Failure> {
        let (Which { data, node }, request) = match self {
            Self::Run { which, accept, prune } => (which, Request::Run { accepts: accept, prunes: prune }),
            Self::Ls { which } => (which, Request::List),
            Self::Get { data, path, to, node, at } => {
                (Which { data: Some(data), node }, Request::Get { path, at, folder: to })
            }
            Self::Test { which, at, scratch } => (which, Request::Test { at, scratch }),
        };
        let result = Box::pin(data::perform(&Selection { data, nodes: node }, &request, context)).await?;
        if context.printer.is_text() {
            show(&result, context);
        } else {
            context.printer.json(&result)?;
        }
        Ok(result.status())
    }
}

fn show(result: &DataBackups, context: &CommandContext) {
    let printer = &context.printer;
    let row = |backup: &BackupRow| {
        let remark = backup.doubt.as_ref().map(|doubt| format!("does not count: {doubt}")).unwrap_or_default();
        let size = muster_backup::Size { bytes: backup.bytes, files: backup.files }.to_string();
        let snapshot = backup.snapshot.chars().take(8).collect();
        [backup.data.clone(), backup.node.clone(), shown_time(backup.time), size, snapshot, remark]
    };
    if !result.backups.is_empty() {
        printer.line(&table(
            printer,
            &["DATA", "NODE", "TIME", "SIZE", "SNAPSHOT", "REMARK"],
            result.backups.iter().map(row),
        ));
    } else if result.failures.is_empty() {
        printer.note("There are no backups yet; `muster data backups run` makes them.");
    }
    for failure in &result.failures {
        let data = failure.data.as_ref().map(|data| format!("{data}: ")).unwrap_or_default();
        context.reporter.problem(&format!("{}: {data}{}", failure.node, failure.cause), &failure.remedy);
    }
}
