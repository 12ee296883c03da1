//! Opens a cluster: its provider, keys and secrets.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use muster_api::Event;
use muster_app::code::ErrorCode;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::report::Reporter;
use muster_doc::Tree;
use muster_engine::certificates::NodeCertificates;
use muster_engine::compile::Compiled;
use muster_engine::vpn::Vpn;
use muster_engine::{
    AgentLinks, Drain, Engine, EngineConfig, Limits, Providers, Redactor, SystemClock, TransportLinks,
};
use muster_pki::named::Authorities;
use muster_pki::{Authority, Secrets};
use muster_plan::Policy;
use muster_provider::{OpenContext, Provider, Tags};
use muster_store::Documents;
use muster_store::{ClusterRecord, NodeRecord, ProviderRecord, Store};
use muster_types::{ClusterName, Generation, NodeName, Redacted, natural_order};
use tokio::sync::mpsc;

use crate::agents::for_providers::ClusterAgents;
use crate::agents::no_agents::NoAgents;
use crate::context::{Context, LocalCommands};
use crate::file::{sandbox_copy, saved_files, secrets};
use crate::hosts::{away, invited};
pub use crate::state::holder::holder;
use crate::state::unrecovered::Unrecovered;
use crate::state::{backlog, home, lost_keys, orphans, removed};

/// Capacity of the event channel; a slow terminal slows down the run, but loses no events.
const EVENTS_MAX: usize = 1024;

/// An open cluster, with everything that commands need to reach its machines.
#[derive(Clone)]
pub struct Opened {
    pub name: ClusterName,
    /// For its caches and locks.
    pub folder: PathBuf,
    pub store: Arc<dyn Store>,
    pub providers: Providers,
    /// `None` before the first `up`, and where the keys were lost.
    pub authority: Option<Arc<Authority>>,
    /// Those of named CAs.
    pub certificates: NodeCertificates,
    /// The documents next to its keys.
    pub(crate) pki: Documents,
    /// The generation of the last lease; agents refuse orders with an older one.
    pub generation: Generation,
    /// Has the values that must not appear in any output.
    pub(crate) redactor: Redactor,
    /// The nodes that runs leave out because they are away.
    pub away: BTreeSet<NodeName>,
    /// For warnings about the names in node sets.
    pub(crate) reporter: Arc<dyn Reporter>,
}

impl Context {
    /// Opens a recorded cluster.
    pub async fn open(&self, named: Option<&str>) -> Result<Opened, Failure> {
        let store = self.store()?;
        let name = self.choose(store.as_ref(), named).await?;
        let Some(record) = store.cluster(&name).await? else {
            return Err(self.unknown_cluster(store.as_ref(), &name).await?);
        };
        let providers = self.providers_of(&record).await?;
        let pki = self.pki(&name);
        let authority = Authority::open(&pki, &name)?.map(Arc::new);
        let redactor = Redactor::new(Secrets::read(&pki)?.values().cloned().collect());
        let generation = store.generation(&name).await?;
        if record.term.is_some()
            && let Err(error) = crate::expiry::process::ensure(&self.paths)
        {
            tracing::warn!(%error, "cannot start the process that removes expired clusters");
        }
        let mut opened = Opened {
            certificates: self.certificates(&name),
            pki: self.pki(&name),
            folder: self.paths.cluster(&name),
            name,
            store,
            providers,
            authority,
            generation,
            redactor,
            away: BTreeSet::new(),
            reporter: Arc::clone(&self.reporter),
        };
        Box::pin(away::load(&mut opened, None)).await?;
        Ok(opened)
    }

    /// Like `open`, but providers get the current values of their credentials, where those can be read.
    pub async fn open_with_current_credentials(&self, name: &ClusterName) -> Result<Opened, Failure> {
        let mut opened = self.open(Some(name.as_str())).await?;
        let Some(record) = opened.store.cluster(name).await? else { return Ok(opened) };
        let current = saved_files::current_credentials(&record, self)?;
        if !current.is_empty() {
            let mut known = Secrets::read(&self.pki(name))?;
            known.extend(current);
            opened.redactor.add(known.values().cloned().collect());
            let providers = self.providers(name, recorded(&record), &known).await?;
            // The stored ones may be the newer ones.
            if providers.list(&Tags::new()).await.is_ok() {
                opened.providers = providers;
            }
        }
        Ok(opened)
    }

    /// Opens the cluster that a file describes, whether or not it exists. Creates nothing: templates see existing secrets only.
    pub async fn look_at(&self, compiled: &mut Compiled) -> Result<Opened, Failure> {
        let name = compiled.spec.name.value.clone();
        let store = self.store()?;
        crate::migrations::steps::require_converted(&name, self)?;
        let record = store.cluster(&name).await?;
        compiled.keep_recorded(&record.as_ref().map(|record| record.reading.clone()).unwrap_or_default());
        let pki = self.pki(&name);
        let authority = Authority::open(&pki, &name)?.map(Arc::new);
        sandbox_copy::require_same_kind(compiled, record.is_some() || authority.is_some(), self)?;
        let mut known = Secrets::read(&pki)?;
        known.extend(secrets::look(compiled, self));
        let providers = self.providers(&name, wanted(compiled, record.as_ref()), &known).await?;
        let mut recorded = record.as_ref().map(|record| record.reading.hosts.clone()).unwrap_or_default();
        if recorded.is_empty() {
            number_as_recorded(compiled, &providers)?;
        } else {
            keep_returning_hosts(compiled, &mut recorded, &providers)?;
        }
        number_booted(compiled, recorded, &providers)?;
        let redactor = Redactor::new(known.values().cloned().collect());
        compiled.hide_derived_secrets(redactor.clone());
        compiled.give_secrets(known);
        self.set_commands(compiled, None)?;
        if backlog::exists(&pki)? {
            let entries = backlog::read(&pki, &store.nodes(&name).await?)?;
            compiled.left_earlier = entries.into_iter().map(|(node, missed)| (node, missed.left_earlier)).collect();
        }
        let generation = store.generation(&name).await?;
        let mut opened = Opened {
            certificates: self.certificates(&name),
            pki: self.pki(&name),
            folder: self.paths.cluster(&name),
            name,
            store,
            providers,
            authority,
            generation,
            redactor,
            away: BTreeSet::new(),
            reporter: Arc::clone(&self.reporter),
        };
        Box::pin(away::load(&mut opened, None)).await?;
        Box::pin(away::notice_returns(&opened)).await?;
        Box::pin(crate::hosts::recognition::renumber(compiled, &opened, &[])).await?;
        if let Some(conflict) = compiled.name_conflict() {
            return Err(Failure::new(conflict.message, conflict.hint, ExitStatus::BAD_FILE));
        }
        Box::pin(away::load(&mut opened, Some(compiled))).await?;
        Ok(opened)
    }

    /// Like `look_at`, but for commands that create machines: also creates the cluster's CA and secrets if missing.
    pub async fn create(&self, compiled: &mut Compiled) -> Result<Opened, Failure> {
        for name in providers_in(compiled) {
            self.factory(&name)?.permitted().map_err(|error| {
                let hint = error.hint.clone();
                Failure::of(error, hint, ExitStatus::NO_PERMISSION).because(ErrorCode::NoPermission)
            })?;
        }
        let mut opened = self.look_at(compiled).await?;
        // Secrets are read first, so that a cluster with a missing secret leaves no keys behind.
        let mut known = Secrets::read(&self.pki(&opened.name))?;
        let brought = secrets::bring(compiled, &known, self)?;
        // Those from commands are only known now, and providers may need them.
        if !brought.is_empty() {
            known.extend(brought.clone());
            let record = opened.store.cluster(&opened.name).await?;
            opened.providers = self.providers(&opened.name, wanted(compiled, record.as_ref()), &known).await?;
            Box::pin(away::load(&mut opened, None)).await?;
            Box::pin(crate::hosts::recognition::renumber(compiled, &opened, &[])).await?;
            Box::pin(away::load(&mut opened, Some(compiled))).await?;
        }
        if opened.authority.is_none() && compiled.is_sandbox_copy() {
            lost_keys::refuse(&opened).await?;
            sandbox_copy::mark(&opened.name, self)?;
        } else if opened.authority.is_none() {
            // Before keys are made for a cluster that the plan would refuse.
            compiled.named_cas().iter().try_for_each(|name| Authorities::new(&self.documents).open(name).map(drop))?;
            lost_keys::refuse(&opened).await?;
        }
        self.with_keys(compiled, opened, brought)
    }

    /// Like `create`, for clusters that exist. Fails if the cluster has just been removed, instead of creating new keys for it.
    pub async fn reopen(&self, compiled: &mut Compiled) -> Result<Opened, Failure> {
        let opened = self.look_at(compiled).await?;
        opened.authority()?;
        let brought = secrets::bring(compiled, &Secrets::read(&self.pki(&opened.name))?, self)?;
        self.with_keys(compiled, opened, brought)
    }

    fn with_keys(
        &self,
        compiled: &mut Compiled,
        mut opened: Opened,
        brought: BTreeMap<String, Redacted<String>>,
    ) -> Result<Opened, Failure> {
        let pki = self.pki(&opened.name);
        Unrecovered::of_file(&pki, compiled)?.check(compiled)?;
        let stored = Secrets::read(&pki)?;
        // A stored value is replaced only when a plan is approved.
        let (known, brought): (BTreeMap<_, _>, _) =
            brought.into_iter().partition(|(name, _)| stored.get(name).is_some());
        let hosts = compiled.hosts().into_iter().map(|host| host.place).collect();
        home::claim(&opened.name, &home::Uses { providers: providers_in(compiled), hosts }, self)?;
        if opened.providers.existing_hosts().is_none() {
            let providers = opened.providers.each().map(|provider| provider.name().to_owned()).collect();
            home::release_if_unneeded(&opened.name, &home::Uses { providers, hosts: Vec::new() }, self)?;
        }
        muster_stdx::create_private_dir(&opened.folder)?;
        if opened.authority.is_none() {
            opened.authority = Some(Arc::new(Authority::open_or_create(&pki, &opened.name)?));
        }
        let mut secrets = Secrets::open_or_create(&pki, compiled.wanted_secrets(), brought)?;
        secrets.extend(known);
        opened.redactor.add(secrets.values().cloned().collect());
        compiled.give_secrets(secrets);
        self.set_commands(compiled, Some(self.local_commands))?;
        Ok(opened)
    }

    /// Gives templates the output of commands. `None`: commands that have not run yet are not run.
    pub fn set_commands(&self, compiled: &mut Compiled, running: Option<LocalCommands>) -> Result<(), Failure> {
        self.registry.formats.iter().try_for_each(|format| format.set_commands(compiled, running, self))
    }

    pub async fn unknown_cluster(&self, store: &dyn Store, name: &ClusterName) -> Result<Failure, Failure> {
        let names: Vec<String> = store.clusters().await?.iter().map(|cluster| cluster.name.to_string()).collect();
        let hint = if orphans::has_machines(self, name).await? {
            format!("its machines exist but its state was lost: recover it with `muster state adopt {name}`")
        } else if names.is_empty() {
            "no clusters exist yet: create one with `muster up FILE`".to_owned()
        } else if let Some(cluster) = with_node(store, name.as_str()).await? {
            format!("`{name}` is a node of cluster {cluster}: `muster explain {name} -c {cluster}` shows its state")
        } else {
            format!("existing clusters: {}", names.join(", "))
        };
        let gone = removed::describe(store, name).await?.map(|words| format!(": {words}")).unwrap_or_default();
        Ok(Failure::new(format!("there is no cluster `{name}`{gone}"), hint, ExitStatus::FAILED)
            .because(ErrorCode::NoCluster))
    }

    /// The providers of a cluster that is in the state, with the settings and credentials of its last `up`.
    pub async fn providers_of(&self, record: &ClusterRecord) -> Result<Providers, Failure> {
        let secrets = Secrets::read(&self.pki(&record.name))?;
        self.providers(&record.name, recorded(record), &secrets).await
    }

    /// Whether the caller has sent one of the credentials that are stored for the providers of a cluster.
    pub(crate) fn has_sent_credentials(&self, record: &ClusterRecord) -> Result<bool, Failure> {
        let (stored, sent) =
            (Secrets::read(&self.pki(&record.name))?, crate::file::secrets::sent_for(&record.name, self)?);
        let mut names = Vec::new();
        for WantedProvider { name, settings } in recorded(record) {
            names.extend(self.factory(&name)?.credentials(settings.as_ref()));
        }
        let is_sent = |name: &String| {
            sent.get(name).zip(stored.get(name)).is_some_and(|(sent, kept)| sent.as_ref() == Ok(kept.expose()))
        };
        Ok(names.iter().any(is_sent))
    }

    /// Opens these providers, of which there is at least one; the cluster's first one comes first.
    pub(crate) async fn providers(
        &self,
        cluster: &ClusterName,
        wanted: Vec<WantedProvider>,
        secrets: &Secrets,
    ) -> Result<Providers, Failure> {
        let mut opened: Option<Providers> = None;
        for WantedProvider { name, settings } in wanted {
            let provider = self.provider(cluster, &name, settings, secrets).await?;
            opened = Some(match opened {
                Some(others) => others.and(name, provider),
                None => Providers::new(name, provider),
            });
        }
        let vpn = Vpn::new(cluster.clone(), self.documents_of(cluster), self.pki(cluster));
        let opened = opened.map(|opened| invited::connect(opened.with_vpn(vpn), cluster, self));
        let missing = || Failure::new("the cluster has no provider", "report this as a bug", ExitStatus::FAILED);
        let opened = opened.ok_or_else(missing)?;
        if let Some((_, boot)) = opened.network_boot() {
            let (context, cluster) = (self.clone(), cluster.clone());
            boot.use_agents(Arc::new(ClusterAgents { context, cluster, providers: opened.downgrade() }));
        }
        Ok(opened)
    }

    pub async fn provider(
        &self,
        cluster: &ClusterName,
        name: &str,
        settings: Option<Tree>,
        secrets: &Secrets,
    ) -> Result<Arc<dyn Provider>, Failure> {
        let factory = self.factory(name)?;
        home::require_here(cluster, self)?;
        let named = factory.credentials(settings.as_ref()).into_iter();
        let context = OpenContext {
            scope: cluster.to_string(),
            documents: self.documents_of(cluster).at(name),
            data_dir: self.paths.provider(cluster, name),
            runtime_dir: self.paths.runtime.clone(),
            settings,
            credentials: named.filter_map(|name| secrets.get(&name).cloned().map(|value| (name, value))).collect(),
            images: self.paths.images(),
        };
        let provider = factory.open(context).await?;
        if let Some(hosts) = provider.capabilities().existing_hosts
            && self.shared()?.is_some()
        {
            hosts.distrust_names();
        }
        Ok(provider)
    }
}

impl Opened {
    /// Connections to the cluster's agents.
    pub fn links(&self) -> Result<TransportLinks, Failure> {
        let links = TransportLinks::new(
            Arc::clone(self.authority()?),
            self.providers.dialer(),
            Some(self.folder.join("tickets")),
        )?;
        links.under(self.generation);
        Ok(links.redacting(self.redactor()).with_certificates(self.certificates.clone()))
    }

    /// The cluster's CA, which signs certificates and orders.
    pub fn authority(&self) -> Result<&Arc<Authority>, Failure> {
        let message = "the keys of the cluster are missing";
        let hint = "create the cluster with `muster up FILE`, or restore the keys with `muster state restore BACKUP`";
        self.authority.as_ref().ok_or_else(|| Failure::new(message, hint, ExitStatus::FAILED))
    }

    /// Creates an engine for this cluster, and the channel of its events.
    pub fn engine(&self, command: &str, orders: EngineOptions) -> Result<Ready, Failure> {
        let (sender, events) = mpsc::channel(EVENTS_MAX);
        let (ca_pem, links): (String, Arc<dyn AgentLinks>) = match &self.authority {
            Some(authority) => (authority.trusted_pem().to_owned(), Arc::new(self.links()?)),
            None => (String::new(), Arc::new(NoAgents)),
        };
        let mut policy = orders.policy;
        let named = policy.only.clone().unwrap_or_default();
        policy.away = &(&self.away - &named) - &policy.replace;
        if policy.excluded.is_none() {
            // What `--limit` has left out stays so, unless this command names it.
            policy.excluded = Some(&backlog::excluded(&self.pki)? - &named);
        }
        let engine = Engine::new(EngineConfig {
            store: Arc::clone(&self.store),
            providers: self.providers.clone(),
            ca_pem,
            first_ca_pem: self.authority.as_ref().map(|it| it.first_pem().to_owned()).unwrap_or_default(),
            links,
            holder: holder(&format!("muster {command}"))?,
            concurrency_max: orders.parallel,
            events: sender,
            limits: limits()?,
            clock: Arc::new(SystemClock),
            policy,
            drain: orders.drain,
            redactor: self.redactor(),
        });
        Ok(Ready { engine, events })
    }

    /// The nodes that `--limit` has left out, and those that are away.
    pub fn excluded(&self) -> Result<BTreeSet<NodeName>, Failure> {
        Ok(&backlog::excluded(&self.pki)? | &self.away)
    }

    /// A filter that removes the cluster's secrets from output.
    pub fn redactor(&self) -> Redactor {
        self.redactor.clone()
    }

    pub async fn nodes(&self) -> Result<Vec<NodeRecord>, Failure> {
        let mut nodes = self.store.nodes(&self.name).await?;
        nodes.sort_by(|a, b| natural_order(a.name.as_str(), b.name.as_str()));
        Ok(nodes)
    }
}

fn limits() -> Result<Limits, Failure> {
    let Some(text) = std::env::var("MUSTER_ROLLOUT_WATCH").ok().filter(|text| !text.is_empty()) else {
        return Ok(Limits::default());
    };
    let watch = muster_doc::scalar::duration(&text)
        .ok_or_else(|| Failure::usage("MUSTER_ROLLOUT_WATCH is not a time", "write it as in `30s`"))?;
    Ok(Limits { watch, ..Limits::default() })
}

/// Settings of an engine.
pub struct EngineOptions {
    /// Maximum number of machines processed in parallel.
    pub parallel: usize,
    pub policy: Policy,
    pub drain: Drain,
}

impl EngineOptions {
    /// The options of a command whose `--allow-destroy` names these nodes.
    pub fn allowing_destroy(nodes: impl IntoIterator<Item = muster_types::NodeName>) -> Self {
        Self { policy: Policy { allow_destroy: nodes.into_iter().collect(), ..Policy::default() }, ..Self::default() }
    }
}

impl Default for EngineOptions {
    fn default() -> Self {
        Self { parallel: 32, policy: Policy::default(), drain: Drain::default() }
    }
}

/// An engine with the channel of its events.
pub struct Ready {
    pub engine: Engine,
    pub events: mpsc::Receiver<Event>,
}

/// Keeps each node on the host that the provider has recorded for it.
pub(crate) fn number_as_recorded(compiled: &mut Compiled, providers: &Providers) -> Result<(), Failure> {
    let Some(hosts) = providers.existing_hosts() else { return Ok(()) };
    let mut places = BTreeMap::new();
    for host in compiled.hosts() {
        places.extend(hosts.node_on(&host.machine)?.map(|node| (node, host.place)));
    }
    compiled.keep_hosts(&places);
    Ok(())
}

/// A host that is back in the file before it was released keeps its node. `places`: the hosts of the last run's file.
fn keep_returning_hosts(
    compiled: &mut Compiled,
    places: &mut BTreeMap<NodeName, String>,
    providers: &Providers,
) -> Result<(), Failure> {
    let Some(hosts) = providers.existing_hosts() else { return Ok(()) };
    if hosts.recorded()?.iter().all(|(_, node)| node.as_ref().is_none_or(|node| places.contains_key(node))) {
        return Ok(());
    }
    for host in compiled.hosts() {
        if !places.values().any(|place| *place == host.place)
            && let Some(node) = hosts.node_on(&host.machine)?
        {
            places.entry(node).or_insert(host.place);
        }
    }
    compiled.keep_hosts(places);
    Ok(())
}

/// The same as `number_as_recorded` for physical machines, also for one whose MAC address has changed. `places`: those of the existing nodes.
pub(crate) fn number_booted(
    compiled: &mut Compiled,
    mut places: BTreeMap<NodeName, String>,
    providers: &Providers,
) -> Result<(), Failure> {
    let Some((_, boot)) = providers.network_boot() else { return Ok(()) };
    let hosts = compiled.hosts();
    let nodes = boot.recognise(&hosts.iter().map(|host| host.machine.clone()).collect::<Vec<_>>())?;
    for (host, node) in hosts.into_iter().zip(nodes) {
        let is_booted = host.machine.settings.is_some_and(|it| it.get(muster_provider::MACHINE_KEY).is_some());
        if let Some(node) = if is_booted { node } else { host.node } {
            places.retain(|other, place| *place != host.place || other.group() != node.group());
            places.insert(node, host.place);
        }
    }
    compiled.keep_hosts(&places);
    Ok(())
}

/// Finds a cluster that has a node of this name.
async fn with_node(store: &dyn Store, node: &str) -> Result<Option<ClusterName>, Failure> {
    for cluster in store.clusters().await? {
        if store.nodes(&cluster.name).await?.iter().any(|record| record.name.as_str() == node) {
            return Ok(Some(cluster.name));
        }
    }
    Ok(None)
}

/// A provider to open.
pub(crate) struct WantedProvider {
    pub(crate) name: String,
    pub(crate) settings: Option<Tree>,
}

/// All providers that a cluster has ever had.
pub(crate) fn recorded(record: &ClusterRecord) -> Vec<WantedProvider> {
    let parse = |text: &str| muster_doc::parse(&mut muster_doc::SourceMap::default(), "settings", text).0;
    let wanted = |provider: ProviderRecord<'_>| WantedProvider {
        name: provider.name.to_owned(),
        settings: provider.settings.and_then(parse),
    };
    record.providers().map(wanted).collect()
}

/// The same, and those of the file, with the settings in the file.
fn wanted(compiled: &Compiled, record: Option<&ClusterRecord>) -> Vec<WantedProvider> {
    let mut wanted = record.map(recorded).unwrap_or_default();
    for name in providers_in(compiled) {
        let settings = compiled.spec.blocks.get(&name).cloned();
        match wanted.iter_mut().find(|provider| provider.name == name) {
            Some(provider) => provider.settings = settings,
            None => wanted.push(WantedProvider { name, settings }),
        }
    }
    wanted
}

/// The providers of a file's groups, in the order of the file: also of groups without nodes, which may get some later.
fn providers_in(compiled: &Compiled) -> Vec<String> {
    let mut names: Vec<String> = Vec::new();
    // Nodes of a group with several variants use them in turn.
    let counts = compiled.spec.groups.iter().map(|group| (group.name.clone(), group.variants.len().max(1)));
    let counts = counts.map(|(group, count)| (group, u32::try_from(count).unwrap_or(u32::MAX))).collect();
    for node in compiled.desired(&BTreeMap::new(), &counts) {
        if !names.contains(&node.provider) {
            names.push(node.provider);
        }
    }
    if names.is_empty() {
        names.push(muster_spec::DEFAULT_PROVIDER.to_owned());
    }
    names
}
