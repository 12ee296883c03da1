//! The steps of commands that only clusters of existing machines need: passwords, spares, and what remains on hosts.

pub mod examination;
pub mod excused;
pub mod hosts_file;
pub mod names;
pub(crate) mod recognition;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;
use std::time::Duration;

use futures_util::future::join_all;
use muster_api::{EVENT_VERSION, Event, EventBody};
use muster_app::error::Failure;
use muster_app::report::{Report, Reporter};
use muster_engine::compile::{Compiled, ListedHost};
use muster_engine::{Engine, EngineError, Overrides, Prepared};
use muster_plan::{Plan, Verb};
use muster_provider::{ExistingHosts, MachineBatch, PasswordKind, ProviderError, Remains};
use muster_store::NodeRecord;
use muster_types::{NodeName, RunId, Timestamp, fold_names};

use crate::context::Context;
use crate::open::Opened;

/// Longer waits are announced.
const SILENT_MAX: Duration = Duration::from_secs(1);

/// The existing machines of a cluster.
pub struct Hosts<'a> {
    provider: &'a dyn ExistingHosts,
    reporter: &'a dyn Reporter,
    opened: &'a Opened,
    /// The data of recipes and the volumes that nodes had before the run, as texts for people.
    data: OnceLock<BTreeMap<NodeName, Vec<String>>>,
}

impl Opened {
    /// `None` if the cluster has no existing machines.
    pub fn hosts<'a>(&'a self, context: &'a Context) -> Option<Hosts<'a>> {
        Some(Hosts {
            provider: self.providers.existing_hosts()?,
            reporter: &*context.reporter,
            opened: self,
            data: OnceLock::new(),
        })
    }
}

impl Hosts<'_> {
    /// Asks for the password if somebody can answer and one of these hosts or nodes needs it. Returns whether it has asked.
    pub async fn ask_password(&self, hosts: &[MachineBatch], nodes: &[NodeName]) -> Result<bool, Failure> {
        if !self.reporter.is_interactive() {
            return Ok(false);
        }
        let mut has_asked = false;
        for (kind, purpose) in [(PasswordKind::Login, "to log in to"), (PasswordKind::Sudo, "for sudo on")] {
            let lacking = self.announced("logging in to the hosts", self.provider.lacking_password(kind, hosts, nodes));
            let Some(host) = lacking.await else { continue };
            let password = self.reporter.password(&format!("Password {purpose} {host} and the other hosts"))?;
            match password.expose().as_str() {
                // Such hosts fail, and the others continue.
                "" if kind == PasswordKind::Login => continue,
                "" => {
                    return Err(Failure::usage(
                        "no password was entered",
                        "enter it, or name a secret as `sudo_password`",
                    ));
                }
                _ => self.provider.set_password(kind, password),
            }
            has_asked = true;
        }
        Ok(has_asked)
    }

    fn is_examined_over_ssh(&self, host: &MachineBatch) -> bool {
        self.reporter.is_interactive()
            && (matches!(self.provider.node_on(host), Ok(None))
                || host.settings.as_ref().is_some_and(|host| self.provider.opens_firewall(host)))
    }

    /// Warns of hosts on which a plan would fail.
    pub async fn warn_of_problems(&self, plan: &Plan, compiled: &Compiled) {
        let hosts = with_spares(compiled, &needing_login(plan));
        self.warn("cannot use", self.announced("checking the hosts", self.provider.problems(&hosts)).await);
    }

    /// Refuses a plan that adds a host which is a node of the cluster already, as one that has joined after a backup is.
    pub(crate) async fn unrecorded_node(&self, plan: &Plan, compiled: &Compiled) -> Option<EngineError> {
        let created = plan.actions().iter().filter(|action| action.verb == Verb::Create);
        let new: Vec<NodeName> = created.map(|action| action.node.clone()).collect();
        if new.is_empty() {
            return None;
        }

        let mut checks = Vec::new();
        for host in with_spares(compiled, &new) {
            checks.push(async move {
                let is_unrecorded = matches!(self.provider.node_on(&host), Ok(None))
                    && matches!(self.provider.inspect(&host, &[]).await, Ok(Some(claim)) if claim.node.is_some());
                // A host that has yet to be restored also has a claim, but may return.
                if is_unrecorded { self.provider.problems(&[host]).await } else { Vec::new() }
            });
        }
        let problem = join_all(checks).await.into_iter().flatten().next()?;
        Some(EngineError::Provider {
            provider: "ssh".to_owned(),
            operation: "provide the machines of this plan",
            source: Box::new(problem),
        })
    }

    /// Moves nodes to the spares of their groups, as far as there are usable ones. Returns the nodes that move.
    pub async fn use_spares(&self, compiled: &mut Compiled, nodes: &BTreeSet<NodeName>) -> BTreeSet<NodeName> {
        let mut moved = BTreeSet::new();
        for spare in spares(compiled) {
            let is_waiting = |node: &&NodeName| !moved.contains(*node) && compiled.reading.hosts.contains_key(*node);
            // The file ties a node to its host with `node`.
            let may_move = |node: &&NodeName| {
                compiled.spec.group(&spare.group).is_some_and(|group| group.number_of(node).is_some())
            };
            let Some(node) = nodes.iter().filter(is_waiting).find(may_move) else { continue };
            if self.provider.is_spare(&spare.machine).await {
                self.reporter.detail(&format!(
                    "{node} moves from {} to the spare {}",
                    compiled.reading.hosts[node], spare.place
                ));
                compiled.move_node(node, &spare);
                moved.insert(node.clone());
            } else {
                self.reporter.detail(&format!("the spare {} is not ready for {node}", spare.place));
            }
        }
        moved
    }

    /// Before a run, under its lease: uses the log-ins of the file, and lets the run remove nodes whose hosts are offline.
    pub fn begin(&self, compiled: &Compiled) -> Result<(), Failure> {
        self.provider.abandon_offline();
        let hosts: Vec<MachineBatch> = compiled.hosts().into_iter().map(|host| host.machine).collect();
        // While the plan is made, which takes the longer the more nodes there are.
        self.provider.log_in_early(&hosts);
        Ok(self.provider.update_logins(&hosts)?)
    }

    /// Reports what is not part of a plan: limits that do not apply, and the spares.
    fn describe(&self, compiled: &Compiled) {
        for group in compiled.spec.groups.iter().filter(|group| group.hosts().next().is_some()) {
            if group.size.memory.is_some() || group.size.cpus.is_some() {
                let advice = format!("`size` of group {} has no effect: its nodes use their whole hosts", group.name);
                self.reporter.report(Report::Advice(&advice));
            }
        }
        for spare in spares(compiled) {
            self.reporter.detail(&format!("spare of group {}: {}", spare.group, spare.place));
        }
    }

    /// After a run: restores hosts that were offline earlier, and prepares the spares.
    pub async fn finish(&self, compiled: &Compiled) {
        let restored = self.announced("restoring hosts that were offline", self.provider.restore_abandoned()).await;
        self.warn("the agent and the files of a removed node are still on", restored);
        let spares = with_spares(compiled, &[]);
        self.warn("spare", self.announced("preparing the spares", self.provider.keep_spares(&spares)).await);
        self.show_remains();
    }

    /// The hosts that the cluster holds, also as spares.
    pub(crate) fn recorded(&self) -> Result<BTreeSet<String>, Failure> {
        Ok(self.provider.recorded()?.into_iter().map(|(host, _)| host).collect())
    }

    /// From now on, hosts that leave keep the changes of the cluster.
    pub(crate) fn keep_files(&self) {
        self.provider.keep_files();
    }

    /// For `show_remains`; must be called while the nodes still have their records.
    pub async fn read_data(&self) -> Result<(), Failure> {
        let nodes = self.opened.nodes().await?.into_iter().map(|node| {
            let data = node.data.claims.keys().map(|key| format!("the data `{key}`"));
            let volumes =
                muster_engine::volumes_of(&node).into_keys().map(|name| format!("the volume `{name}` with its data"));
            (node.name.clone(), data.chain(volumes).collect())
        });
        self.data.get_or_init(|| nodes.collect());
        Ok(())
    }

    /// Lists what remains on the hosts that have left. Returns the same lines.
    pub fn show_remains(&self) -> Vec<String> {
        let mut hosts: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for Remains { host, node, packages, users, changes } in self.provider.take_remains() {
            let mut data = node.and_then(|node| self.data.get()?.get(&node)).cloned().unwrap_or_default();
            // The host has listed these with their places.
            data.retain(|name| !changes.iter().any(|change| change.starts_with(name)));
            for change in changes.into_iter().chain(data) {
                hosts.entry(change).or_default().push(host.clone());
            }
            for (kind, names) in [("packages", packages), ("users", users)] {
                if !names.is_empty() {
                    hosts.entry(format!("{kind} {}", names.join(" "))).or_default().push(host.clone());
                }
            }
        }
        let lines =
            hosts.iter().map(|(what, hosts)| format!("on {}: {what}", fold_names(hosts.iter().map(String::as_str))));
        lines.inspect(|line| self.reporter.notice(&format!("remaining {line}"))).collect()
    }

    /// The same for a process that nobody watches: the lines also go to the event log, which outlives the cluster.
    pub async fn log_remains(&self) -> Result<(), Failure> {
        let event = |line| {
            let body = EventBody::Warning { node: None, message: format!("remaining {line}") };
            Event { v: EVENT_VERSION, at: Timestamp::now(), run: RunId::new("hosts"), body }
        };
        let events: Vec<Event> = self.show_remains().into_iter().map(event).collect();
        if !events.is_empty() {
            self.opened.store.append_events(&self.opened.name, &events).await?;
        }
        Ok(())
    }

    pub(crate) async fn announced<T>(&self, what: &str, mut work: impl Future<Output = T> + Unpin) -> T {
        if let Ok(result) = tokio::time::timeout(SILENT_MAX, &mut work).await {
            return result;
        }
        self.reporter.detail(what);
        work.await
    }

    /// The messages start with the name of the host.
    fn warn(&self, start: &str, errors: Vec<ProviderError>) {
        for error in errors {
            self.reporter.problem(&format!("{start} {}", error.message), &error.hint);
        }
    }
}

/// Makes a plan, and asks for the password if the hosts that it logs in to need one.
pub(crate) async fn plan(
    engine: &Engine,
    compiled: &Compiled,
    overrides: &Overrides,
    hosts: Option<&Hosts<'_>>,
) -> Result<Prepared, Failure> {
    let Some(hosts) = hosts else { return Ok(engine.plan_with(compiled, overrides).await?) };
    hosts.describe(compiled);
    hosts.read_data().await?;
    // Checks and surveys log in to new hosts, and to those whose firewall Muster changes.
    let selected = compiled
        .hosts()
        .into_iter()
        .filter(|host| host.node.as_ref().is_some_and(|node| engine.policy().asks_for(node)));
    let examined: Vec<MachineBatch> =
        selected.map(|host| host.machine).filter(|host| hosts.is_examined_over_ssh(host)).collect();
    if !examined.is_empty() {
        hosts.ask_password(&examined, &[]).await?;
    }
    let planning = Box::pin(engine.plan_with(compiled, overrides));
    let plan = hosts.announced("waiting for the hosts to report their state", planning).await?;
    let nodes = needing_login(&plan);
    // The state of some hosts is only known with the password.
    let has_asked = hosts.ask_password(&with_spares(compiled, &nodes), &nodes).await?;
    Ok(if has_asked { engine.plan_with(compiled, overrides).await? } else { plan })
}

/// Finds hosts that have changed places, and prepares the replacement of nodes that the user has named: they move
/// to spares if their groups have some.
pub async fn replace(
    nodes: &BTreeSet<NodeName>,
    compiled: &mut Compiled,
    opened: &Opened,
    context: &Context,
) -> Result<(), Failure> {
    Box::pin(recognition::verify(compiled, opened, context)).await?;
    if let Some(hosts) = opened.hosts(context).filter(|_| !nodes.is_empty()) {
        hosts.ask_password(&[], &[]).await?;
        hosts.use_spares(compiled, nodes).await;
    }
    Ok(())
}

fn spares(compiled: &Compiled) -> Vec<ListedHost> {
    compiled.hosts().into_iter().filter(|host| host.node.is_none()).collect()
}

/// The hosts of these nodes, and all spares.
fn with_spares(compiled: &Compiled, nodes: &[NodeName]) -> Vec<MachineBatch> {
    let hosts = compiled.hosts().into_iter().filter(|host| host.node.as_ref().is_none_or(|node| nodes.contains(node)));
    hosts.map(|host| host.machine).collect()
}

/// Nodes for which their agent is not enough.
fn needing_login(plan: &Plan) -> Vec<NodeName> {
    let actions = plan.actions().iter().filter(|action| !matches!(action.verb, Verb::Keep | Verb::Configure));
    actions.map(|action| action.node.clone()).collect()
}

/// Nodes on existing hosts that the provider has no record of, as after restoring a backup that lacks those records.
pub async fn unrecorded_hosts(opened: &Opened) -> Result<Vec<NodeName>, Failure> {
    let Some(hosts) = opened.providers.existing_hosts() else { return Ok(Vec::new()) };
    let mut known: BTreeSet<NodeName> = hosts.recorded()?.into_iter().filter_map(|(_, node)| node).collect();
    // An interrupted removal may have deleted the record.
    known.extend(opened.store.open_intents(&opened.name).await?.into_iter().map(|intent| intent.node));
    let is_on_host = |node: &NodeRecord| {
        node.machine.as_ref().is_some_and(|id| opened.providers.of(id).capabilities().existing_hosts.is_some())
    };
    Ok(opened
        .nodes()
        .await?
        .into_iter()
        .filter(is_on_host)
        .map(|node| node.name)
        .filter(|node| !known.contains(node))
        .collect())
}
