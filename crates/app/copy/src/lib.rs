//! The work of `muster copy`: finds the machines of a copy, asks where that is needed, and collects the results.
//!
//! The planner of `muster-storage` decides about each file. Hosts, and nodes that are read, are storage systems to it. Nodes that
//! are written to run it themselves, and pass the data on to each other.

pub mod data;
mod habits;
mod location;
mod machines;
mod progress;
pub mod relay;
pub mod relay_server;
mod report;
mod request;
pub mod task_data;
mod to_nodes;
pub mod transfers;

use muster_app::error::Failure;
use muster_storage::Excludes;
use muster_types::natural_order;

use location::{CopyPath, Remote};
use request::Copy;

pub use progress::{describe, report_while};
pub use report::{CopyReport, CopyResult, DOCUMENTS, Summary};
pub use request::{Request, failure};

/// Copies, and reports the progress.
pub async fn run(request: &Request) -> Result<Summary, Failure> {
    Excludes::new(&request.options.excludes).map_err(failure)?;
    let copy = Copy::new(request);
    let mut summary = report_while(Box::pin(choose(&copy)), || copy.progress.line(), &*request.reporter).await?;
    summary.nodes.sort_by(|one, other| natural_order(&one.node, &other.node));
    Ok(summary)
}

async fn choose(copy: &Copy<'_>) -> Result<Summary, Failure> {
    let request = copy.request;
    let (sources, target): (Vec<CopyPath>, _) =
        (request.sources.iter().map(|word| CopyPath::parse(word)).collect(), CopyPath::parse(&request.target));
    let remote: Vec<Remote> = sources.iter().filter_map(|place| place.remote().cloned()).collect();
    let has_url = sources.iter().chain([&target]).any(|place| matches!(place, CopyPath::Url(_)));
    let between = "a path on nodes is NODES:/PATH; copy to this machine first, and from there to other nodes";
    let word = |path: &CopyPath| path.word(request.is_background);
    let words = || sources.iter().map(word).collect::<Result<Vec<_>, _>>();
    match target.remote() {
        to if request.is_background && (to.is_some() || !remote.is_empty()) => Err(Failure::usage(
            "`--background` does not work with nodes",
            "run it again if it is interrupted: it continues",
        )),
        Some(to) if remote.is_empty() && request.has_hosts => Box::pin(machines::upload(copy, words()?, to)).await,
        Some(to) if remote.is_empty() => Box::pin(to_nodes::upload(copy, words()?, to)).await,
        None if remote.len() == sources.len() => Box::pin(machines::download(copy, &remote, &word(&target)?)).await,
        _ if !remote.is_empty() => Err(Failure::usage("cannot copy between nodes", between)),
        _ if !has_url && location::is_meant_for_nodes(&sources, &target) => Err(Failure::usage(
            "none of the paths is on a node or a URL",
            "a path on nodes is NODES:/PATH; on this machine, write ./ before the name",
        )),
        _ => Box::pin(between_systems(copy, words()?, word(&target)?)).await,
    }
}

async fn between_systems(copy: &Copy<'_>, sources: Vec<String>, target: String) -> Result<Summary, Failure> {
    let (from, to) = (copy.open_all(&sources).map_err(failure)?, copy.open(&target).map_err(failure)?);
    let (transfers, connector) = (&copy.request.transfers, &copy.connector);
    copy.progress.follow_storage(Some(connector.progress.clone()));
    habits::check_patterns(copy, &from).await.map_err(failure)?;
    habits::name_targets(copy, &from, &to.location, "").await.map_err(failure)?;
    if let Some(name) = habits::endangered(copy, &from, &to.location).await.map_err(failure)?
        && habits::has_folder(&to, name).await.map_err(failure)?
    {
        habits::ask(copy, &to.location, "", name)?;
    }
    let order = copy.order(sources, target);
    Ok(if copy.request.is_background {
        Summary { transfer: Some(transfers.submit(&order).await.map_err(failure)?), ..Summary::default() }
    } else {
        let report = transfers.run(&order, connector).await.map_err(failure)?;
        Summary { skipped: report.skipped.iter().cloned().collect(), storage: Some(report), ..Summary::default() }
    })
}
