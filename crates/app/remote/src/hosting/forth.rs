//! Moves the state of this computer to a controller on a host.

use std::collections::BTreeMap;
use std::path::PathBuf;

use muster_app::code::ErrorCode;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_cluster::controller::{logins, own_key};
use muster_cluster::handover::orders::{self, CARGO, Contents, Order};
use muster_cluster::handover::{self, FormerKey, Selection, Unreached};
use muster_cluster::state::relocation;
use muster_provider::{ExistingHosts, HostLogin};
use muster_ssh::{Payload, Target};
use muster_types::ClusterName;

use super::host::{Facts, Host, STATE};
use super::journal::{Journal, Stage};
use super::{HostMove, MoveRequest, backups, confirm, describe, names, plan, require_same_reach};
use crate::connect;
use crate::contexts::{Contexts, LOCAL, RemoteAccess};
use crate::introduction::{Introducer, Receiver};
use crate::over_ssh::SshAccess;

struct Move<'a> {
    journal: Journal,
    host: Host,
    /// The clusters of which the host has a copy that their nodes refuse.
    replaced: Vec<ClusterName>,
    context: &'a Context,
}

/// Continues an interrupted move. With nothing to move, it only sets up the access and the backups.
pub async fn to_host(request: &MoveRequest, context: &Context) -> Result<HostMove, Failure> {
    backups::check_target(request)?;
    if context.shared()?.is_some() {
        return Err(Failure::usage("the state is in PostgreSQL", "first run `muster state move sqlite`"));
    }
    let _lock = relocation::exclude_controller(&context.paths)?;
    let earlier = Journal::read(context).await?;
    let mut resumed = None;
    if let Some(journal) = &earlier {
        require_same_move(journal, request)?;
        if journal.stage > Stage::Begun {
            let host = Box::pin(Host::connect(&journal.access, context)).await?;
            // After a reinstallation, the move begins again with what this computer has.
            resumed = host.examine().await?.has_controller.then(|| Move {
                host,
                journal: journal.clone(),
                replaced: Vec::new(),
                context,
            });
        }
    }

    let mut result = HostMove::default();
    let mut moving = match resumed {
        Some(moving) => {
            let journal = &moving.journal;
            result.plan = vec![format!("The move to {} is finished.", journal.access.server())];
            if request.is_dry_run {
                return confirm(&result.plan, "", true, context).map(|()| result);
            }
            moving
        }
        None => {
            let mut moving = Box::pin(Move::plan(request, earlier, &mut result.plan, context)).await?;
            if request.is_dry_run {
                return Ok(HostMove { place: context.paths.state.display().to_string(), ..result });
            }
            Box::pin(moving.copy_or_cancel()).await?;
            moving
        }
    };
    Box::pin(moving.finish(request, &mut result)).await?;
    Ok(result)
}

fn require_same_move(journal: &Journal, request: &MoveRequest) -> Result<(), Failure> {
    let server = journal.access.server();
    if journal.is_return {
        let message = format!("the return of the state from {server} is not finished");
        return Err(Failure::usage(message, "repeat `muster state move sqlite`"));
    }
    if SshAccess::parse(&request.server, &[])?.target.host == journal.access.target.host {
        return Ok(());
    }
    let hint = format!("repeat `muster state move {server}`, or take the state back with `muster state move sqlite`");
    Err(Failure::usage(format!("the move of the state to {server} is not finished"), hint))
}

impl<'a> Move<'a> {
    /// Asks, and changes nothing.
    async fn plan(
        request: &MoveRequest,
        earlier: Option<Journal>,
        lines: &mut Vec<String>,
        context: &'a Context,
    ) -> Result<Self, Failure> {
        let Contents { mut clusters, tied, has_tasks, .. } = orders::describe(context).await?;
        if let Some(unknown) = request.keep.iter().find(|name| !clusters.contains(name) && !tied.contains(name)) {
            return Err(Failure::usage(
                format!("there is no cluster `{unknown}`"),
                "`muster --context local ls` lists them",
            ));
        }
        clusters.retain(|name| !request.keep.contains(name));
        if let Some(earlier) = &earlier {
            // They are frozen again before they are copied.
            handover::settle(&earlier.selection.clusters, &context.paths)?;
        }
        require_current(&clusters, context).await?;
        let hosts = hosts_of(&clusters, context).await?;
        let access = access(request, &hosts, context)?;

        let host = Box::pin(Host::connect(&access, context)).await?;
        let facts = host.examine().await?;
        require_fit(&facts, host.name())?;
        let is_running = facts.has_controller && facts.has_unit;
        let replaced = if is_running { host.order(&Order::FindOutdated(clusters.clone())).await? } else { Vec::new() };
        let is_installation =
            !facts.has_controller || (!facts.has_unit && earlier.is_some_and(|it| it.is_installation));
        let is_whole = is_installation && context.has_state() && tied.is_empty() && request.keep.is_empty();
        let journal = Journal {
            access: SshAccess { operator: Some(host.operator.clone()), ..access },
            is_return: false,
            stage: Stage::Begun,
            former_key: if clusters.is_empty() { None } else { former_key(context)? },
            selection: Selection { clusters, is_whole },
            is_installation,
            hosts: hosts.iter().map(|login| (Target::of_login(login), login.config.clone())).collect(),
        };

        let (person, account) = (host.operator.as_str(), host.account());
        *lines = plan::Forth {
            journal: &journal,
            request,
            facts: &facts,
            tied: &tied,
            replaced: &replaced,
            has_tasks,
            person,
            account,
        }
        .lines();
        confirm(lines, "Move the state?", request.is_dry_run, context)?;
        Ok(Self { journal, host, replaced, context })
    }

    /// After a failure, everything is as before if the host still answers.
    async fn copy_or_cancel(&mut self) -> Result<(), Failure> {
        let context = self.context;
        self.journal.reach(Stage::Begun, &context.paths)?;
        if let Err(failure) = Box::pin(self.copy()).await {
            if let Err(left) = Box::pin(cancel(&self.journal, Ok(&self.host), context)).await {
                context.reporter.problem(&left.message(), left.hint());
            }
            return Err(failure);
        }
        self.journal.reach(Stage::Committed, &context.paths)
    }

    async fn copy(&self) -> Result<(), Failure> {
        let Self { journal, host, replaced, context } = self;
        let (name, selection, facts) = (host.name(), &journal.selection, host.examine().await?);
        if !facts.has_unit || !facts.has_controller {
            context.reporter.notice(&format!("Copying the program to {name}."));
            Box::pin(host.install_program()).await?;
        }
        host.order::<()>(&Order::Prepare { server: journal.access.public_server() }).await?;
        Box::pin(self.introducer().introduce(&journal.logins())).await?;

        if selection.is_whole || !selection.clusters.is_empty() {
            context.reporter.notice(&format!("Copying the state, and trying the nodes from {name}."));
            handover::freeze(&selection.clusters, context).await?;
            let from_here = Box::pin(handover::reach(&selection.clusters, context)).await?;
            handover::export(&cargo(context), selection, context)?;
            if !replaced.is_empty() {
                host.order::<()>(&Order::DropOutdated(replaced.clone())).await?;
            }
            host.send(&Payload::of_file(&cargo(context)).await?, &format!("{STATE}/{CARGO}"), 0o600).await?;
            let from_there: Unreached = host.order(&Order::Import(selection.clone())).await.map_err(|failure| {
                let hints = [failure.hint(), "`--keep CLUSTER` leaves a cluster on this computer"];
                Failure::new(failure.message(), hints.join("; ").trim_start_matches("; "), failure.status())
            })?;
            require_same_reach(&from_here, &from_there, name)?;
        }
        host.order(&Order::Admit { account: host.account().to_owned() }).await
    }

    fn introducer(&self) -> Introducer<'_> {
        let former_key = self.journal.former_key.as_ref().map(|former| former.key.as_str());
        Introducer { receiver: Receiver::Host(&self.host), former_key, context: self.context }
    }

    async fn finish(&mut self, request: &MoveRequest, result: &mut HostMove) -> Result<(), Failure> {
        let context = self.context;
        if self.journal.stage == Stage::Committed {
            self.host.order::<()>(&Order::Settle(self.journal.selection.clusters.clone())).await?;
            release(&self.journal, context).await?;
            self.journal.reach(Stage::Released, &context.paths)?;
        }
        context.reporter.notice(&format!("Starting the controller on {}.", self.host.name()));
        self.host.start().await?;
        let name = Box::pin(self.select()).await?;

        if self.journal.stage == Stage::Released {
            result.unfinished = Box::pin(self.rotate()).await?;
            if result.unfinished.is_empty() {
                self.journal.reach(Stage::Rotated, &context.paths)?;
            }
        }
        let key_file = backups::key_file(request, &name, context)?;
        result.backup = Some(Box::pin(backups::fetch_encrypted(&self.host, &name, &key_file, context)).await?);
        if cargo(context).exists() {
            fs_err::remove_file(cargo(context))?;
        }
        let introducer = self.introducer();
        let schedule = backups::Schedule { request, key_file: &key_file, config: self.journal.access.config.clone() };
        result.unfinished.extend(Box::pin(schedule.apply(&self.host, &introducer)).await?);
        if self.journal.stage == Stage::Rotated {
            Journal::remove(&context.paths)?;
        }

        result.key_file = Some(key_file);
        result.place = self.journal.access.public_server();
        result.clusters = self.journal.selection.clusters.len();
        Ok(())
    }

    /// Stores and selects the context, and returns its name.
    async fn select(&self) -> Result<String, Failure> {
        let (mut contexts, access) = (Contexts::read()?, &self.journal.access);
        let is_same =
            |known: &RemoteAccess| matches!(known, RemoteAccess::Ssh(it) if it.target.host == access.target.host);
        let existing = contexts.known.iter().find(|(_, known)| is_same(known)).map(|(name, _)| name.clone());
        let proposals =
            self.journal.selection.clusters.iter().map(ToString::to_string).chain([access.target.host.clone()]);
        let mut free = proposals.filter(|name| name != LOCAL && !contexts.known.contains_key(name));
        let name = existing.or_else(|| free.next()).unwrap_or_else(|| format!("{}-ssh", access.target.host));
        connect::add(&mut contexts, &name, RemoteAccess::Ssh(access.clone())).await?;
        Ok(name)
    }

    /// Returns what prevents it. A node that missed the new keys would be locked out.
    async fn rotate(&self) -> Result<Vec<String>, Failure> {
        let Self { journal, host, context, .. } = self;
        let clusters = &journal.selection.clusters;
        // A host may have been off at the first attempt.
        Box::pin(self.introducer().introduce(&journal.logins())).await?;
        let mut unreached: Unreached = host.order(&Order::Reach(clusters.clone())).await?;
        for cluster in clusters {
            let order = Order::Announce { cluster: cluster.clone(), former: journal.former_key.clone() };
            let missed: BTreeMap<_, _> = host.order(&order).await?;
            for (node, reason) in missed {
                unreached.entry(cluster.clone()).or_default().entry(node).or_insert(reason);
            }
        }
        let again = format!("repeat `muster state move {}`", journal.access.server());
        if !unreached.is_empty() {
            let nodes = describe(&unreached).join("\n  ");
            return Ok(vec![format!(
                "the keys were not replaced, because the controller does not reach these nodes:\n  {nodes}\nWhen they are back, {again}"
            )]);
        }

        for cluster in clusters {
            context.reporter.notice(&format!("Replacing the keys of {cluster}."));
            let output = host.run(&format!("muster access rotate --yes --cluster {cluster}")).await?;
            if output.code != 0 {
                return Ok(vec![format!(
                    "the keys of {cluster} were not replaced:\n{}\nThen {again}",
                    output.stderr.trim()
                )]);
            }
        }
        Ok(Vec::new())
    }
}

/// The copy of the state, which stays until there is a backup.
pub(super) fn cargo(context: &Context) -> PathBuf {
    context.paths.state.join(CARGO)
}

/// Makes this computer forget what has moved.
async fn release(journal: &Journal, context: &Context) -> Result<(), Failure> {
    if !context.has_state() {
        return Ok(());
    }
    handover::release(&journal.selection.clusters, context).await?;
    // A cluster may have been created after an interruption.
    if journal.selection.is_whole
        && context.store()?.clusters().await?.is_empty()
        && let Some(folder) = relocation::delete_databases(&context.paths)?
    {
        context.reporter.notice(&format!("The output of tasks remains in {}.", folder.display()));
    }
    Ok(())
}

/// Takes back a move that has not been committed. This computer has its state again even if the host does not answer.
pub(super) async fn cancel(journal: &Journal, host: Result<&Host, Failure>, context: &Context) -> Result<(), Failure> {
    let clusters = &journal.selection.clusters;
    handover::settle(clusters, &context.paths)?;
    if cargo(context).exists() {
        fs_err::remove_file(cargo(context))?;
    }
    let cleaning = async {
        let host = host?;
        if !host.examine().await?.has_controller {
            return Ok(());
        }
        // Without the key, no order has been carried out.
        let is_prepared = host.run("test -e \"$state/controller/ssh/key\"").await?.code == 0;
        let mut is_unused = journal.is_installation && !host.examine().await?.has_unit;
        if is_prepared {
            host.order::<()>(&Order::Discard(clusters.clone())).await?;
            let contents: Contents = host.order(&Order::Describe).await?;
            is_unused &= contents.clusters.is_empty() && contents.tied.is_empty();
        }
        if is_unused && is_prepared {
            host.order::<Option<PathBuf>>(&Order::Leave(Vec::new())).await?;
        }
        if is_unused {
            host.text("uninstall").await?;
        }
        Ok::<_, Failure>(())
    };
    Box::pin(cleaning).await.map_err(|failure| {
        let host = &journal.access.target.host;
        let message = format!("{host} may still have a copy of {}: {}", names(clusters), failure.message());
        let hint = format!(
            "when it answers, run `muster state move sqlite`; if it is lost, delete {}/move.json and run `muster access rotate`",
            context.paths.state.display()
        );
        Failure::new(message, hint, failure.status())
    })?;
    Journal::remove(&context.paths)
}

async fn require_current(clusters: &[ClusterName], context: &Context) -> Result<(), Failure> {
    let outdated = Box::pin(handover::outdated(clusters, context)).await?;
    if outdated.is_empty() {
        return Ok(());
    }
    let message = format!("nothing was moved: the nodes of {} have a newer state than this one", names(&outdated));
    let hint = "move that state instead; `--keep CLUSTER` leaves a cluster out";
    Err(Failure::new(message, hint, ExitStatus::FAILED).because(ErrorCode::NewerOwner))
}

async fn hosts_of(clusters: &[ClusterName], context: &Context) -> Result<Vec<HostLogin>, Failure> {
    let mut hosts = Vec::new();
    for name in clusters {
        let opened = context.open(Some(name.as_str())).await?;
        hosts.extend(
            opened.providers.existing_hosts().map(ExistingHosts::recorded_logins).transpose()?.unwrap_or_default(),
        );
    }
    Ok(hosts)
}

/// A context for the host is newer than the records of nodes, and also exists when those have moved.
fn access(request: &MoveRequest, hosts: &[HostLogin], context: &Context) -> Result<SshAccess, Failure> {
    let named = SshAccess::parse(&request.server, &[])?.target;
    let known = Contexts::read()?.known.into_values().find_map(|known| match known {
        RemoteAccess::Ssh(access)
            if named.user.is_none() && named.port.is_none() && access.target.host == named.host =>
        {
            Some(access)
        }
        _ => None,
    });
    let access = match known {
        Some(access) => access,
        None if hosts.is_empty() => SshAccess::parse_in_checkout(&request.server, context)?,
        None => SshAccess::parse(&request.server, hosts)?,
    };
    Ok(SshAccess { operator: request.operator.clone().or(access.operator), ..access })
}

fn require_fit(facts: &Facts, host: &str) -> Result<(), Failure> {
    if !facts.has_systemd {
        return Err(Failure::usage(
            format!("{host} does not run systemd, which starts the controller"),
            "choose another host",
        ));
    }
    if !facts.has_ssh_client {
        return Err(Failure::usage(format!("{host} lacks the client of OpenSSH"), "install openssh-client there"));
    }
    if facts.has_other_state {
        let hint = format!("choose another host; if that state is not needed, move {STATE} aside there");
        return Err(Failure::usage(format!("root on {host} has a state of Muster already"), hint));
    }
    Ok(())
}

/// A state that was restored from the backup of a controller knows that controller's key.
fn former_key(context: &Context) -> Result<Option<FormerKey>, Failure> {
    let Some(line) = own_key::public_line(context)? else { return Ok(None) };
    let accounts = logins::accounts(context)?;
    Ok(line.split_whitespace().nth(1).map(|key| FormerKey { key: key.to_owned(), accounts }))
}
