//! Finds and removes machines and data that belong to no known cluster.

mod account;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_cluster::open::EngineOptions;
use muster_cluster::run::{Consent, DirectGoal, DirectProposal, Permit};
use muster_cluster::state::{home, lease};
use muster_cluster::store::holder::holder;
use muster_engine::CLUSTER_TAG;
use muster_pki::Secrets;
use muster_provider::{Credentials, Machine, OpenContext, Provider, Scope, Tags};
use muster_store::{ClusterRecord, Store};
use muster_types::{ClusterName, MachineId};
use schemars::JsonSchema;
use serde::Serialize;

use account::Found;

pub use account::AccountSearch;

/// A folder that was modified this recently may belong to a cluster that is being created.
const FRESH: Duration = Duration::from_secs(10);

/// Duration of the lease while the leftovers of one cluster are removed.
const LEASE_MS: u64 = 600_000;

/// A group of leftovers.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub struct Stray {
    pub provider: &'static str,
    /// The cluster that it belonged to, or whose network it uses.
    pub cluster: ClusterName,
    /// Machines, with the names of their nodes.
    pub machines: Vec<(MachineId, String)>,
    /// The folder of an unknown cluster: keys and data.
    pub folder: Option<PathBuf>,
    /// Set if the folder was deleted by hand but the process that runs its machines still exists.
    #[serde(skip)]
    pub orphaned: Option<Scope>,
    /// Why it was not removed.
    pub error: Option<String>,
    /// With `--provider`: the tag of its resources in the cloud.
    pub scope: Option<String>,
    /// With `--provider`: those resources, as in `volume vol-0a1b`.
    pub resources: Vec<String>,
}

impl Stray {
    fn new(provider: &'static str, cluster: ClusterName, machines: Vec<(MachineId, String)>) -> Self {
        Self {
            provider,
            cluster,
            machines,
            folder: None,
            orphaned: None,
            error: None,
            scope: None,
            resources: Vec::new(),
        }
    }
}

pub struct SweepRequest {
    /// `None`: this machine is searched.
    pub account: Option<AccountSearch>,
    /// The clusters whose machines may be removed although a shared state might just have forgotten them.
    pub unneeded: Vec<ClusterName>,
    pub dry_run: bool,
}

pub struct Swept {
    pub strays: Vec<Stray>,
    /// Whether their removal was attempted.
    pub removed: bool,
    pub status: ExitStatus,
}

/// Finds leftovers, passes them to `show`, and removes them after a question. Returns `None` if the user declines.
pub async fn sweep(
    request: &SweepRequest,
    show: impl FnOnce(&[Stray]),
    context: &Context,
) -> Result<Option<Swept>, Failure> {
    let account = request.account.as_ref();
    let mut strays = find(account, context).await?;
    show(&strays);
    if strays.is_empty() || request.dry_run {
        let status = if strays.is_empty() { ExitStatus::DONE } else { ExitStatus::PENDING };
        return Ok(Some(Swept { strays, removed: false, status }));
    }

    if !context.confirm("Remove all of this, with its data?")? {
        return Ok(None);
    }
    let status = remove(&mut strays, account, &request.unneeded, context).await?;
    Ok(Some(Swept { strays, removed: true, status }))
}

/// Searches the account of a cloud, or else this machine.
async fn find(account: Option<&AccountSearch>, context: &Context) -> Result<Vec<Stray>, Failure> {
    let store = context.store()?;
    let Some(account) = account else { return on_this_machine(context, store.as_ref()).await };
    let provider = context.factory(&account.provider)?.name();
    let stray = |Found { cluster, scope, resources }| Stray {
        scope: Some(scope),
        resources,
        ..Stray::new(provider, cluster, Vec::new())
    };
    Ok(account.find(context, store.as_ref()).await?.into_iter().map(stray).collect())
}

/// Removes what `find` has returned for the same account, and notes the errors there.
async fn remove(
    strays: &mut [Stray],
    account: Option<&AccountSearch>,
    unneeded: &[ClusterName],
    context: &Context,
) -> Result<ExitStatus, Failure> {
    let (store, is_shared) = (context.store()?, context.shared()?.is_some());
    let has_named_scopes = account.is_some_and(|account| !account.scopes.is_empty());
    // One cluster may have leftovers of several providers, and the last of them takes the folder of all.
    let is_alive =
        |stray: &&Stray| stray.orphaned.is_none() && !(stray.machines.is_empty() && stray.resources.is_empty());
    let mut kept: Vec<ClusterName> = strays.iter().filter(is_alive).map(|stray| stray.cluster.clone()).collect();
    kept.retain(|cluster| is_shared && !has_named_scopes && !unneeded.contains(cluster));
    for stray in &mut *strays {
        stray.error = if kept.contains(&stray.cluster) {
            Some(format!(
                "it may be in use, and be missing only because the database was restored; if it is not, add `--unneeded {}`",
                stray.cluster
            ))
        } else {
            remove_one(stray, account, context, store.as_ref()).await.err().map(|failure| failure.message())
        };
    }
    Ok(match strays.iter().filter(|stray| stray.error.is_some()).count() {
        0 => ExitStatus::DONE,
        all if all == strays.len() => ExitStatus::FAILED,
        _ => ExitStatus::PARTLY,
    })
}

/// Forgets a host that has left its cluster, but cannot be restored.
pub async fn forget_host(host: &str, context: &Context) -> Result<(), Failure> {
    for record in context.store()?.clusters().await? {
        if home::elsewhere(&record.name, context)?.is_some() {
            continue;
        }
        let providers = context.providers_of(&record).await?;
        let Some(hosts) = providers.existing_hosts() else { continue };
        if hosts.recorded()?.contains(&(host.to_owned(), None)) {
            let opened = context.open(Some(record.name.as_str())).await?;
            let engine = opened.engine("state sweep", EngineOptions::default())?.engine;
            lease::take(&engine, &opened.name, context).await?;
            DirectGoal::Sweep.permit(&engine, &opened, context).await?.give_up(hosts, host)?;
            engine.release().await?;

            context.reporter.notice(&format!("{}: {host} is forgotten", record.name));
            context.reporter.hint("if it returns, run `sudo sh /var/lib/muster-host/remove` on it");
            return Ok(());
        }
    }
    let hint = "if it is still a node, remove it from the cluster file and run `muster up` first";
    Err(Failure::usage(format!("no cluster is waiting to restore a host named `{host}`"), hint))
}

async fn on_this_machine(context: &Context, store: &dyn Store) -> Result<Vec<Stray>, Failure> {
    let known = store.clusters().await?;
    let mut strays = orphaned(context, &known).await?;
    for record in &known {
        if home::elsewhere(&record.name, context)?.is_some() {
            continue;
        }
        let foreign = |machine: &Machine| machine.tags.get(CLUSTER_TAG).is_some_and(|tag| *tag != record.owner_tag);
        for provider in context.providers_of(record).await?.each() {
            let machines = provider.list(&Tags::new()).await?;
            let machines: Vec<_> = machines.iter().filter(|machine| foreign(machine)).map(named).collect();
            if !machines.is_empty() {
                let (provider, cluster) = (context.factory(provider.name())?.name(), record.name.clone());
                strays.push(Stray::new(provider, cluster, machines));
            }
        }
    }
    for name in muster_cluster::open::orphans::names(context).await? {
        let changed = fs_err::metadata(context.paths.cluster(&name)).and_then(|folder| folder.modified());
        let is_fresh = changed.is_ok_and(|at| SystemTime::now().duration_since(at).is_ok_and(|age| age < FRESH));
        if !is_fresh && home::elsewhere(&name, context)?.is_none() {
            strays.extend(unknown(context, &name).await?);
        }
    }
    Ok(strays)
}

/// The machines and the folder of a cluster that has no record.
async fn unknown(context: &Context, cluster: &ClusterName) -> Result<Vec<Stray>, Failure> {
    let mut strays = Vec::new();
    let factories = context.factories()?;
    // Without its plug-in, nobody can say whether a cloud still has machines of the cluster.
    for document in context.documents_of(cluster).names()? {
        if let Some(provider) = document.strip_suffix("/cloud.json")
            && factories.iter().all(|factory| factory.name() != provider)
        {
            context
                .reporter
                .notice(&format!("{cluster}: not searched, since `muster-provider-{provider}` is not in PATH"));
            return Ok(strays);
        }
    }
    // A provider may keep machines in the folder of one that is listed before it.
    for factory in factories.iter().rev() {
        let folder = context.paths.provider(cluster, factory.name());
        if context.has_used(cluster, factory.name())? {
            let provider = context.provider(cluster, factory.name(), None, &Secrets::default()).await?;
            let machines = provider.list(&Tags::new()).await?.iter().map(named).collect();
            let (provider, cluster) = (factory.name(), cluster.clone());
            strays.push(Stray { folder: Some(folder), ..Stray::new(provider, cluster, machines) });
        }
    }
    if let (true, Some(factory)) = (strays.is_empty(), factories.first()) {
        let (provider, cluster, machines) = (factory.name(), cluster.clone(), Vec::new());
        strays.push(Stray::new(provider, cluster, machines));
    }
    // The rest of the folder, such as the keys, is removed with the machines of the last provider.
    if let Some(last) = strays.last_mut() {
        last.folder = Some(context.paths.cluster(cluster));
    }
    Ok(strays)
}

/// Finds machines whose cluster folder was deleted. Machines of known clusters are removed by `muster down` instead.
async fn orphaned(context: &Context, known: &[ClusterRecord]) -> Result<Vec<Stray>, Failure> {
    let mut strays = Vec::new();
    for factory in context.factories()? {
        for scope in factory.orphaned(&context.paths.state)? {
            let Ok(cluster) = scope.name.parse::<ClusterName>() else { continue };
            if known.iter().any(|record| record.name == cluster)
                || !context.documents_of(&cluster).at(factory.name()).is_empty()?
            {
                continue;
            }
            let machines = open(context, factory.name(), &scope).await?.list(&Tags::new()).await?;
            let machines = machines.iter().map(named).collect();
            let provider = factory.name();
            strays.push(Stray { orphaned: Some(scope), ..Stray::new(provider, cluster, machines) });
        }
    }
    Ok(strays)
}

async fn open(context: &Context, provider: &str, scope: &Scope) -> Result<Arc<dyn Provider>, Failure> {
    let Scope { name, data_dir, runtime_dir } = scope.clone();
    let images = context.paths.images();
    let opening = OpenContext {
        scope: name,
        documents: muster_provider::Documents::in_memory(),
        data_dir,
        runtime_dir,
        settings: None,
        credentials: Credentials::new(),
        images,
    };
    Ok(context.factory(provider)?.open(opening).await?)
}

fn named(machine: &Machine) -> (MachineId, String) {
    (machine.id.clone(), machine.name.to_string())
}

/// Takes the cluster's lease, so that no cluster of this name is created meanwhile.
async fn remove_one(
    stray: &Stray,
    account: Option<&AccountSearch>,
    context: &Context,
    store: &dyn Store,
) -> Result<(), Failure> {
    let lease = store.acquire(&stray.cluster, &holder("muster state sweep")?, LEASE_MS).await?;
    let removing = async {
        let permit = DirectProposal::sweep(&lease, context).await?.approve(&Consent::default())?;
        match account.zip(stray.scope.as_ref()) {
            Some((account, scope)) => account.remove(&permit, context, &stray.cluster, scope).await,
            None => remove_held(&permit, stray, context, store).await,
        }
    };
    let removed = Box::pin(removing).await;
    store.release(&lease).await?;
    removed
}

async fn remove_held(permit: &Permit, stray: &Stray, context: &Context, store: &dyn Store) -> Result<(), Failure> {
    let record = store.cluster(&stray.cluster).await?;
    if stray.folder.is_some() && record.is_some() {
        return Err(Failure::new(
            "a cluster of this name was created meanwhile",
            "`muster ls` lists it",
            ExitStatus::FAILED,
        ));
    }
    let only = |provider| muster_engine::Providers::new(stray.provider, provider);
    let providers = match (&stray.orphaned, &record) {
        (Some(scope), _) => only(open(context, stray.provider, scope).await?),
        // Machines of a known cluster were listed with their ids in the cluster.
        (None, Some(record)) => context.providers_of(record).await?,
        (None, None) => only(context.provider(&stray.cluster, stray.provider, None, &Secrets::default()).await?),
    };
    for (machine, _) in &stray.machines {
        permit.destroy_stray(&providers, machine).await?;
    }
    if stray.folder.is_some() || stray.orphaned.is_some() {
        permit.release(&providers).await?;
    }
    // Checks the provider's list twice, because the first one may be outdated.
    for _ in 0..2 {
        let listed = providers.list(&Tags::new()).await?;
        if let Some(machine) = listed.iter().find(|machine| stray.machines.iter().any(|(id, _)| *id == machine.id)) {
            let message = format!("the provider reports machine {} as removed, but still lists it", machine.id);
            return Err(Failure::new(message, "run the command again later", ExitStatus::FAILED));
        }
    }
    if let Some(folder) = &stray.folder {
        if *folder == context.paths.cluster(&stray.cluster) {
            for other in context.factories()?.iter().map(|factory| factory.name()) {
                if other != stray.provider && context.has_used(&stray.cluster, other)? {
                    let message = format!("its machines on {other} were not removed, and need the folder");
                    return Err(Failure::new(message, "run the command again", ExitStatus::FAILED));
                }
            }
            context.documents_of(&stray.cluster).clear()?;
        } else {
            context.documents_of(&stray.cluster).at(stray.provider).clear()?;
        }
        match fs_err::remove_dir_all(folder) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            result => result?,
        }
    }
    Ok(())
}
