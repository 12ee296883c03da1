//! `muster metal`: finds physical machines, describes their BMCs, and returns diskless ones to their previous image.

use std::time::Duration;

use async_trait::async_trait;
use muster_api::Permission;
use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::units::bytes;
use muster_console::context::CommandContext;
use muster_console::output::printer::one_line;
use muster_console::values::parse_duration;
use muster_operations::this_machine::discovery::{self, DiscoverRequest, Listener};
use muster_operations::upgrade::roll_back::roll_back;
use muster_provider_metal::{Discovered, Discovery, DiscoveryRequest, Hardware};
use muster_types::{NodeName, fold_names};
use schemars::JsonSchema;
use serde::Serialize;

use super::image::progress::Progress;
use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// Find physical machines, describe their BMCs, and roll back the image of diskless ones
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster metal discover --interface eno2\n  muster metal rollback @compute")]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// List machines that ask to boot from the network, as entries for `hosts`
    ///
    /// Turn the machines on one after the other: they are listed in that order. Without `--hardware`, they get no answer.
    /// Needs the right to use the ports 67 and 69.
    #[command(
        after_help = "Examples:\n  muster metal discover --interface eno2                        until Ctrl-C\n  \
                            muster metal discover --interface eno2 --hardware --count 8   with processors, memory, disks and cards"
    )]
    Discover(Discover),
    /// Show the model, the firmware and the abilities of a BMC, without changing anything
    ///
    /// The password is taken from `BMC_PASSWORD`. The output has no password and no serial number.
    #[command(
        after_help = "Examples:\n  muster metal bmc redfish://root@10.0.0.7\n  muster metal bmc ipmi://10.0.0.7 --json"
    )]
    Bmc {
        /// As `bmc` in a cluster file; the default user is `admin`
        address: String,
    },
    /// Make diskless nodes take their previous image at their next reboot
    ///
    /// `muster up` then leaves out the image that was rolled back, until the file or a new build gives another one.
    #[command(after_help = "Examples:\n  muster metal rollback @compute && muster node reboot @compute --batch 1")]
    Rollback {
        /// The nodes, as in `compute-[1-4]` or `@compute`
        nodes: String,
    },
}

#[derive(Debug, clap::Args)]
struct Discover {
    /// The network card of this machine that is on the boot network
    #[arg(long, value_name = "NAME")]
    interface: String,
    /// Boot each machine into memory, read its hardware, and turn it off; no disk is written
    #[arg(long)]
    hardware: bool,
    /// The site's DHCP server gives the addresses
    #[arg(long, requires = "hardware")]
    proxy: bool,
    /// More arguments of the kernel
    #[arg(long, value_name = "TEXT", requires = "hardware", default_value = "", hide_default_value = true)]
    arguments: String,
    /// More packages that cards or disk controllers need, separated by commas
    #[arg(long, value_name = "PACKAGES", requires = "hardware", value_delimiter = ',')]
    drivers: Vec<String>,
    /// End when this many machines are known
    #[arg(long, value_name = "N")]
    count: Option<usize>,
    /// End after this time
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = parse_duration)]
    timeout: Duration,
}

/// The machines that have asked to boot, in the order of their first requests.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct DiscoveredMachines<'a> {
    version: Version,
    machines: &'a [Discovered],
}

/// The result for each node.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct RolledBack<'a> {
    version: Version,
    nodes: &'a [RolledBackNode],
}

#[derive(Debug, Serialize, JsonSchema)]
struct RolledBackNode {
    name: NodeName,
    /// The image that it boots from now on.
    image: Option<String>,
    /// Why its image is unchanged.
    error: Option<String>,
}

/// What a BMC says about itself, by the names that its protocol has.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct BmcReport {
    version: Version,
    facts: std::collections::BTreeMap<String, String>,
}

documents! {
    const DOCUMENTS:
    "metal-bmc" => BmcReport,
    "metal-discover" => DiscoveredMachines<'_>,
    "metal-rollback" => RolledBack<'_>,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Files(7)),
    documents: &[DOCUMENTS],
    execution: |args| match args.action {
        Action::Discover(_) | Action::Bmc { .. } => Execution::new(Route::Here),
        Action::Rollback { .. } => Execution::new(Route::Change(Permission::Operate)),
    },
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    match args.action {
        Action::Discover(args) => Box::pin(discover(args, context)).await,
        Action::Bmc { address } => Box::pin(describe(&address, context)).await,
        Action::Rollback { nodes } => Box::pin(rollback(&nodes, context)).await,
    }
}

async fn describe(address: &str, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let address = address.parse().map_err(|error| Failure::usage(error, "write `redfish://HOST` or `ipmi://HOST`"))?;
    let password =
        std::env::var("BMC_PASSWORD").map_err(|_| Failure::usage("the password is missing", "set BMC_PASSWORD"))?;
    let facts = muster_provider_metal::describe_bmc(address, muster_types::Redacted::new(password)).await?;
    if context.printer.is_text() {
        for (key, value) in &facts {
            context.printer.line(&one_line(&format!("{key}: {value}")));
        }
    } else {
        context.printer.json(&BmcReport { version: VERSION, facts })?;
    }
    Ok(ExitStatus::DONE)
}

async fn discover(args: Discover, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let printer = &context.printer;
    let start = async || -> Result<_, Failure> {
        let program = std::env::current_exe()?;
        let progress = Progress::new(printer);
        let hardware = args.hardware.then(|| (program.as_path(), context.paths.images(), args.arguments.clone()));
        let request = DiscoveryRequest {
            interface: args.interface.clone(),
            hardware,
            proxy: args.proxy,
            drivers: &args.drivers,
            runtime_dir: &context.paths.runtime,
        };
        let started = Box::pin(Discovery::start(request, &|now| progress.show("debian-12", &now))).await;
        progress.finish();
        Ok(MetalListener(started?))
    };
    let request = DiscoverRequest {
        interface: &args.interface,
        reads_hardware: args.hardware,
        count: args.count,
        timeout: args.timeout,
    };
    let Some((machines, status)) = discovery::discover(request, start, context).await? else {
        printer.note("Nothing was changed.");
        return Ok(ExitStatus::FAILED);
    };

    if !printer.is_text() {
        printer.json(&DiscoveredMachines { version: VERSION, machines: &machines })?;
    } else if !machines.is_empty() {
        printer.line("hosts:");
        machines.iter().flat_map(entry).for_each(|line| printer.line(&line));
    }
    if machines.is_empty() {
        printer.hint("no machine has asked to boot: check the cable, the VLAN, and that the firmware boots from this card by PXE");
    }
    Ok(status)
}

struct MetalListener(Discovery);

#[async_trait(?Send)]
impl Listener for MetalListener {
    type Machine = Discovered;

    async fn next(&mut self, limit: Duration) -> Vec<Discovered> {
        self.0.next(limit).await
    }

    async fn stop(self) {
        self.0.stop().await;
    }

    fn has_hardware(machine: &Discovered) -> bool {
        machine.hardware.is_some()
    }

    fn progress(machine: &Discovered) -> String {
        let stage = if machine.hardware.is_some() { Some("hardware read") } else { machine.stage.as_deref() };
        format!("{}  {}", machine.mac, stage.unwrap_or("asks to boot"))
    }
}

/// The lines for a cluster file. The choice of a disk is left to the user.
fn entry(machine: &Discovered) -> Vec<String> {
    let mut comments = Vec::from_iter(machine.firmware.clone());
    let mut details = Vec::new();
    if let Some(Hardware { product, serial, processor, cpus, memory_bytes, disks, cards, .. }) = &machine.hardware {
        comments.extend([product.clone(), format!("serial number {serial}")]);
        details.push(format!("{cpus} x {processor}, {} of memory", bytes(*memory_bytes)));
        details.extend(disks.iter().map(|disk| format!("disk {disk}")));
        details.extend(cards.iter().map(|card| format!("card {} {} ({})", card.name, card.mac, card.driver)));
    }
    let first = format!("  - {{ mac: \"{}\" }}  # {}", machine.mac, one_line(&comments.join(", ")));
    [first].into_iter().chain(details.iter().map(|detail| format!("    # {}", one_line(detail)))).collect()
}

async fn rollback(nodes: &str, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let results = roll_back(nodes, context).await?.into_iter();
    let nodes: Vec<_> = results
        .map(|(name, result)| RolledBackNode { name, image: result.clone().ok(), error: result.err() })
        .collect();
    let done: Vec<&str> = nodes.iter().filter(|node| node.image.is_some()).map(|node| node.name.as_str()).collect();
    let printer = &context.printer;
    if printer.is_text() {
        for RolledBackNode { name, image, error } in &nodes {
            let boots = image.as_ref().map(|image| format!("takes the image {image} at its next reboot"));
            printer.note(&format!("{name}: {}", boots.as_ref().or(error.as_ref()).map_or("", String::as_str)));
        }
        if !done.is_empty() {
            printer.hint(&format!(
                "reboot those that run the other image: muster node reboot '{}' --batch 1",
                fold_names(done.iter().copied())
            ));
        }
    } else {
        printer.json(&RolledBack { version: VERSION, nodes: &nodes })?;
    }
    Ok(match done.len() {
        0 => ExitStatus::FAILED,
        count if count < nodes.len() => ExitStatus::PARTLY,
        _ => ExitStatus::DONE,
    })
}
