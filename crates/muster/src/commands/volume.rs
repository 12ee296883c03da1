//! `muster volume`: lists, creates, grows, shrinks and removes volumes.

use muster_api::Permission;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_console::context::CommandContext;
use muster_console::output::table::table;
use muster_operations::volumes::{self, Change, ChangeRequest, Listed, NewDisk, VolumeList};
use muster_types::ByteSize;
use muster_volume::{check_name, check_path, check_size};

use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// List, create, grow, shrink and remove volumes
///
/// A volume is an LVM volume group with one file system. Each change first shows its steps. After an interruption, the same
/// command continues it.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster volume ls\n  \
                        muster volume create scratch --node store-1 --size 200G --mount /srv/work\n  \
                        muster volume grow scratch 300G\n  muster volume shrink scratch 150G --dry-run\n  \
                        muster volume shrink nfsstore --remove-disk /dev/vdd")]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Subcommand,
}

#[derive(Debug, clap::Subcommand)]
enum Subcommand {
    /// List the volumes of all nodes, with their disks
    Ls,
    #[command(flatten)]
    Change(ChangeArgs),
}

#[derive(Debug, Clone, clap::Subcommand)]
enum ChangeArgs {
    /// Create a volume on one node; `up` creates those of the cluster file
    #[command(mut_arg("node", |node| node.required(true).help("The node that stores it")))]
    Create {
        #[command(flatten)]
        target: Target,
        /// Its size; default: all of its disks
        #[arg(long, value_parser = check_size, required_unless_present = "disk")]
        size: Option<ByteSize>,
        /// An empty device of the node; can be repeated. Default: a new disk of the provider
        #[arg(long, value_name = "DEVICE", value_parser = check_path)]
        disk: Vec<String>,
        /// Where to mount it
        #[arg(long, value_name = "PATH", value_parser = check_path)]
        mount: Option<String>,
        /// Use disks of this node that are not blank
        #[arg(long, value_name = "NODE")]
        allow_destroy: Option<String>,
    },
    /// Add a disk, without growing the file system
    Attach {
        #[command(flatten)]
        target: Target,
        /// The size of a new disk of the provider, or an empty device of the node
        #[arg(value_name = "SIZE|DEVICE", value_parser = parse_disk)]
        disk: NewDisk,
        /// Use a disk of this node that is not blank
        #[arg(long, value_name = "NODE")]
        allow_destroy: Option<String>,
    },
    /// Mount a volume on its node, now and at each boot
    Mount {
        #[command(flatten)]
        target: Target,
        /// An empty or missing folder
        #[arg(value_parser = check_path)]
        path: String,
    },
    /// Grow a volume while it is in use; adds a disk of the provider if necessary
    Grow {
        #[command(flatten)]
        target: Target,
        /// Its new size; default: all of its disks
        #[arg(value_parser = check_size)]
        size: Option<ByteSize>,
    },
    /// Shrink a volume, or remove one of its disks; NFS clients wait meanwhile
    Shrink {
        #[command(flatten)]
        target: Target,
        /// Its new size; default: what the other disks hold, or without --remove-disk the size in the cluster file
        #[arg(value_parser = check_size)]
        size: Option<ByteSize>,
        /// Move the data off this device or disk of the provider, and remove it
        #[arg(long, value_name = "DISK")]
        remove_disk: Option<String>,
        /// Take no snapshot, so that an interruption may damage the file system
        #[arg(long)]
        no_snapshot: bool,
    },
    /// Unmount a volume on all nodes, and delete its data and the disks that the provider has added
    Rm {
        #[command(flatten)]
        target: Target,
        /// Delete it although this node holds protected data
        #[arg(long, value_name = "NODE")]
        allow_destroy: Option<String>,
    },
}

#[derive(Debug, Clone, clap::Args)]
struct Target {
    /// The name of the volume, which is that of its volume group
    #[arg(value_parser = check_name)]
    name: String,
    /// Its node, if several have a volume of this name
    #[arg(long)]
    node: Option<String>,
    /// Only check that the change is possible, and show its steps
    #[arg(long)]
    dry_run: bool,
}

fn parse_disk(text: &str) -> Result<NewDisk, String> {
    if text.starts_with('/') { check_path(text).map(NewDisk::Device) } else { check_size(text).map(NewDisk::Size) }
}

impl ChangeArgs {
    fn request(self) -> ChangeRequest {
        let (Target { name, node, dry_run }, change) = match self {
            Self::Create { target, size, disk, mount, allow_destroy } => {
                (target, Change::Create { size, disk, mount, allow_destroy })
            }
            Self::Attach { target, disk, allow_destroy } => (target, Change::Attach { disk, allow_destroy }),
            Self::Mount { target, path } => (target, Change::Mount { path }),
            Self::Grow { target, size } => (target, Change::Grow { size }),
            Self::Shrink { target, size, remove_disk, no_snapshot } => {
                (target, Change::Shrink { size, remove_disk, no_snapshot })
            }
            Self::Rm { target, allow_destroy } => (target, Change::Rm { allow_destroy }),
        };
        ChangeRequest { name, node, dry_run, change }
    }
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::UseNodes(11)),
    documents: &[volumes::DOCUMENTS],
    execution: |args| match &args.command {
        // It runs programs on the nodes.
        Subcommand::Ls => Execution::new(Route::Look(Permission::Operate)),
        Subcommand::Change(change) => {
            let ChangeRequest { name, dry_run, change, .. } = change.clone().request();
            let order = (!dry_run).then(|| format!("volume {} {name}", change.verb()).into());
            Execution { order, ..Execution::new(Route::Change(Permission::Operate)) }
        }
    },
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let printer = &context.printer;
    let is_listing = matches!(args.command, Subcommand::Ls);
    let Some(list) = perform(args, context).await? else {
        printer.note("Nothing was changed.");
        return Ok(ExitStatus::FAILED);
    };
    if !printer.is_text() {
        printer.json(&list)?;
    } else if !list.volumes.is_empty() {
        let heads = ["VOLUME", "NODE", "STATE", "SIZE", "USED", "UNALLOCATED", "MOUNT", "DISKS"];
        printer.line(&table(printer, &heads, list.volumes.iter().map(row)));
    } else if is_listing && list.unreachable.is_empty() {
        printer.note("The cluster has no volumes.");
    }
    Ok(list.failure().map_or(ExitStatus::DONE, |failure| failure.status()))
}

/// Returns `None` if the user declines.
pub(crate) async fn perform(args: Args, context: &Context) -> Result<Option<VolumeList>, Failure> {
    match args.command {
        Subcommand::Ls => volumes::list(context).await.map(Some),
        Subcommand::Change(change) => Box::pin(volumes::change(&change.request(), context)).await,
    }
}

fn row(volume: &Listed) -> Vec<String> {
    let size = |bytes: u64| ByteSize(bytes).to_string();
    let disks = volume.disks.iter().map(|disk| {
        let name = disk.name.as_ref().map(|name| format!(" ({name})")).unwrap_or_default();
        format!("{}{name} {}", disk.device, size(disk.size_bytes))
    });
    vec![
        volume.name.clone(),
        volume.node.to_string(),
        format!("{:?}", volume.state).to_lowercase(),
        size(volume.size_bytes),
        volume.used_bytes.map(size).unwrap_or_default(),
        size(volume.unallocated_bytes),
        volume.mount.clone().unwrap_or_default(),
        disks.collect::<Vec<_>>().join(", "),
    ]
}
