//! Carries out the commands that change services.

use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::open::cluster_file;
use muster_cluster::select::{Groups, choose_records, wrong};
use muster_cluster::services::ServiceClient;
use muster_failover::Definition;
use muster_types::NodeSet;

use super::{ServiceList, list, power_off};

/// A change of the catalog of services. `nodes` and `voters` are node sets.
pub enum ServiceChange {
    Add { name: String, definition: Box<Definition> },
    Move { name: String, node: String },
    Stop { name: String },
    Start { name: String },
    Restart { name: String },
    Remove { name: String },
    Maintenance { name: String, is_on: bool },
    ConfirmOff { nodes: String },
    Recover { voters: String },
}

/// Returns the services after the change.
pub async fn change(change: ServiceChange, context: &Context) -> Result<ServiceList, Failure> {
    let opened = context.open(None).await?;
    let mut client = ServiceClient::for_command(&opened, context).await?;

    match change {
        ServiceChange::Add { name, definition } => {
            let compiled = cluster_file::compile_saved(context).await?;
            Box::pin(client.add(&compiled, &name, *definition)).await?;
        }
        ServiceChange::Move { name, node } => {
            let node = opened.node_called(&node).await?;
            Box::pin(client.relocate(&name, &node)).await?;
        }
        ServiceChange::Stop { name } => Box::pin(client.stop(&name)).await?,
        ServiceChange::Start { name } => Box::pin(client.start(&name)).await?,
        ServiceChange::Restart { name } => Box::pin(client.restart(&name)).await?,
        ServiceChange::Remove { name } => Box::pin(client.remove(&name)).await?,
        ServiceChange::Maintenance { name, is_on } => Box::pin(client.set_maintenance(&name, is_on)).await?,
        ServiceChange::ConfirmOff { nodes } => {
            let off =
                choose_records(&nodes, Groups::Marked, &opened).await?.into_iter().map(|node| node.name).collect();
            Box::pin(client.confirm_off(&off)).await?;
            report_off(&nodes, context);
        }
        ServiceChange::Recover { voters } => {
            let set = NodeSet::parse(&voters).map_err(wrong)?;
            let unnamed = || Failure::usage("lost voters must be named", "write them as in head-[1-2]");
            let mut lost = Vec::new();
            for name in set.names().ok_or_else(unnamed)? {
                lost.push(opened.node_called(name).await?);
            }
            client.confirmed_off = lost.into_iter().collect();
            let compiled = cluster_file::compile_saved(context).await?;
            Box::pin(client.refresh(&compiled)).await?;
        }
    }
    ServiceList::new(&client, None)
}

/// Powers nodes off, and returns the services afterwards.
pub async fn fence(nodes: &str, context: &Context) -> Result<ServiceList, Failure> {
    Box::pin(power_off(nodes, context)).await?;
    report_off(nodes, context);
    list(context).await
}

fn report_off(nodes: &str, context: &Context) {
    context.reporter.notice(&format!("The voters know that {nodes} is off. `muster up` puts it back into service."));
}
