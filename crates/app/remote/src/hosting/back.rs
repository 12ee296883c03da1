//! Moves the state of an installed controller back to this computer, and removes that controller.

use std::path::PathBuf;

use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::handover::orders::{self, CARGO, Contents, Order};
use muster_cluster::handover::{self, Selection, Unreached};
use muster_cluster::state::relocation;
use muster_types::{ClusterName, Timestamp};

use super::forth::{self, cargo};
use super::host::{Host, STATE};
use super::journal::{Journal, Stage};
use super::{HostMove, confirm, describe, names, plan, require_same_reach};
use crate::contexts::{Contexts, RemoteAccess};
use crate::over_ssh::SshAccess;

/// Also cancels a move to a host that was interrupted. `selected` is the current context, and `rotate` replaces the keys of a
/// cluster of this computer.
pub async fn from_host(
    selected: Option<&SshAccess>,
    is_dry_run: bool,
    rotate: impl AsyncFn(&ClusterName) -> Result<(), Failure>,
    context: &Context,
) -> Result<HostMove, Failure> {
    let paths = &context.paths;
    let _lock = relocation::exclude_controller(paths)?;
    let earlier = Journal::read(context).await?;
    let access = earlier.as_ref().map(|journal| &journal.access).or(selected).cloned();
    let access = access.ok_or_else(|| Failure::usage("the state is on this computer already", ""))?;
    let mut result = HostMove { place: paths.state.display().to_string(), ..HostMove::default() };

    let mut journal = match earlier {
        Some(journal) if journal.stage > Stage::Begun && journal.is_return => {
            result.plan = vec![format!("The move from {} is finished.", access.server())];
            confirm(&result.plan, "", true, context)?;
            journal
        }
        Some(journal) if journal.stage == Stage::Begun && !journal.is_return => {
            result.plan = vec![format!("The move to {} is taken back.", access.server())];
            confirm(&result.plan, "", true, context)?;
            if !is_dry_run {
                match Box::pin(Host::connect(&access, context)).await {
                    Ok(host) => Box::pin(forth::cancel(&journal, Ok(&host), context)).await?,
                    Err(failure) => Box::pin(forth::cancel(&journal, Err(failure), context)).await?,
                }
            }
            return Ok(HostMove { clusters: journal.selection.clusters.len(), ..result });
        }
        earlier => {
            let host = Box::pin(Host::connect(&access, context)).await?;
            let mut contents = movable(&host).await?;
            let outdated: Vec<ClusterName> = host.order(&Order::FindOutdated(contents.clusters.clone())).await?;
            contents.clusters.retain(|name| !outdated.contains(name));
            result.plan = plan::back(&contents, &outdated, &orders::describe(context).await?, host.name());
            confirm(&result.plan, "Move the state back?", is_dry_run, context)?;
            if is_dry_run {
                return Ok(result);
            }
            if !outdated.is_empty() {
                host.order::<()>(&Order::DropOutdated(outdated)).await?;
            }
            if let Some(forth) = earlier.filter(|journal| !journal.is_return && journal.stage == Stage::Committed) {
                // The databases stay, since the state returns into them.
                host.order::<()>(&Order::Settle(forth.selection.clusters.clone())).await?;
                if context.has_state() {
                    handover::release(&forth.selection.clusters, context).await?;
                }
            }

            let selection = Selection { clusters: contents.clusters, is_whole: true };
            let mut journal = Journal {
                access,
                is_return: true,
                stage: Stage::Begun,
                selection,
                is_installation: false,
                hosts: Vec::new(),
                former_key: None,
            };
            Box::pin(copy_or_cancel(&mut journal, &host, context)).await?;
            Box::pin(leave(&mut journal, Ok(host), &mut result, context)).await?;
            journal
        }
    };
    if is_dry_run {
        return Ok(result);
    }
    if journal.stage == Stage::Committed {
        let host = Box::pin(Host::connect(&journal.access, context)).await;
        Box::pin(leave(&mut journal, host, &mut result, context)).await?;
    }

    let clusters = &journal.selection.clusters;
    let unreached = Box::pin(handover::reach(clusters, context)).await?;
    for cluster in clusters {
        // What it misses is among the nodes that are not reached.
        Box::pin(handover::announce(cluster, None, None, context)).await?;
        if unreached.is_empty() {
            context.reporter.notice(&format!("Replacing the keys of {cluster}."));
            rotate(cluster).await?;
        }
    }
    if !unreached.is_empty() {
        let nodes = describe(&unreached).join("\n  ");
        result.unfinished.push(format!(
            "the keys were not replaced, because these nodes are not reached:\n  {nodes}\nWhen they are back, run `muster access rotate`"
        ));
    }
    Journal::remove(paths)?;
    Ok(HostMove { clusters: clusters.len(), ..result })
}

async fn movable(host: &Host) -> Result<Contents, Failure> {
    if !host.examine().await?.has_controller {
        let hint = "if it was lost, run `muster context use local` and `muster state restore BACKUP`";
        return Err(Failure::usage(format!("{} has no controller", host.name()), hint));
    }
    let contents: Contents = host.order(&Order::Describe).await?;
    if contents.tied.is_empty() {
        return Ok(contents);
    }
    let message =
        format!("nothing was moved: only {} can manage the machines of {}", host.name(), names(&contents.tied));
    Err(Failure::usage(message, "remove these clusters first"))
}

/// After a failure, the controller runs again.
async fn copy_or_cancel(journal: &mut Journal, host: &Host, context: &Context) -> Result<(), Failure> {
    journal.reach(Stage::Begun, &context.paths)?;
    let Err(failure) = Box::pin(copy(&journal.selection, host, context)).await else {
        return journal.reach(Stage::Committed, &context.paths);
    };
    handover::discard(&journal.selection.clusters, context).await?;
    if cargo(context).exists() {
        fs_err::remove_file(cargo(context))?;
    }
    let restarting = async {
        host.order::<()>(&Order::Settle(journal.selection.clusters.clone())).await?;
        host.start().await
    };
    match restarting.await {
        Ok(()) => Journal::remove(&context.paths)?,
        Err(left) => context.reporter.problem(&left.message(), "the controller may be stopped: repeat the command"),
    }
    Err(failure)
}

async fn copy(selection: &Selection, host: &Host, context: &Context) -> Result<(), Failure> {
    let clusters = &selection.clusters;
    context.reporter.notice(&format!("Stopping the controller on {}, and copying its state.", host.name()));
    // An interrupted attempt has left them frozen.
    host.order::<()>(&Order::Settle(clusters.clone())).await?;
    host.order::<()>(&Order::RequireIdle).await?;
    host.text("stop").await?;
    let from_there: Unreached = host.order(&Order::Reach(clusters.clone())).await?;
    host.order::<()>(&Order::Freeze(clusters.clone())).await?;
    if movable(host).await?.clusters != *clusters {
        return Err(Failure::usage("the controller has other clusters than in the plan", "repeat the command"));
    }

    host.order::<()>(&Order::Export(selection.clone())).await?;
    Box::pin(host.take(&format!("{STATE}/{CARGO}"), &cargo(context))).await?;
    Box::pin(handover::import(&cargo(context), selection, context)).await?;
    require_same_reach(&from_there, &Box::pin(handover::reach(clusters, context)).await?, "this computer")
}

/// This computer gets its clusters first, so that it has them even if the host does not answer.
async fn leave(
    journal: &mut Journal,
    host: Result<Host, Failure>,
    result: &mut HostMove,
    context: &Context,
) -> Result<(), Failure> {
    handover::settle(&journal.selection.clusters, &context.paths)?;
    let mut contexts = Contexts::read()?;
    let is_same = |known: &RemoteAccess| matches!(known, RemoteAccess::Ssh(it) if it.target == journal.access.target);
    let gone = contexts.known.iter().filter(|(_, known)| is_same(known)).map(|(name, _)| name.clone());
    gone.collect::<Vec<_>>().iter().try_for_each(|name| contexts.remove(name))?;
    if cargo(context).exists() {
        // It has the tasks and CAs that this computer has not taken, because it has its own.
        let name = format!("before-move-{}.muster-backup", Timestamp::now().strftime("%Y%m%d-%H%M%S"));
        let kept = context.paths.state.join(name);
        fs_err::rename(cargo(context), &kept)?;
        result.backup = Some(kept);
    }

    let host = host?;
    if host.run("test -x \"$program\"").await?.code == 0 {
        let output: Option<PathBuf> = host.order(&Order::Leave(journal.selection.clusters.clone())).await?;
        if let Some(folder) = output {
            context.reporter.notice(&format!("The output of tasks remains in {}:{}.", host.name(), folder.display()));
        }
    }
    host.text("uninstall").await?;
    journal.reach(Stage::Released, &context.paths)
}
