//! Implements the interface of providers for one cluster.

mod cloud_resources;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::{StreamExt as _, stream};
use muster_cloud::{Access, CloudMachine, Extras, Listing, OPEN_TAG, OpenPorts, SCOPE_TAG, Scope, Source};
use muster_doc::Tree;
use muster_provider::{
    Account, AgentUpdate, Capabilities, Dialer, Finding, Machine, MachineBatch, MachineRequest, PowerOff, Progress,
    Properties, Provider, ProviderError, Resource, Size, Tags,
};
use muster_types::{ClientToken, MachineId};
use parking_lot::Mutex;
use tokio::sync::Mutex as AsyncMutex;
use tokio::time::Instant;

use crate::actions::{self, Goal};
use crate::api::{Api, Connect, Environment, Location, Login, LoginCache};
use crate::create::Creation;
use crate::poll::VISIBLE_WITHIN;
use crate::project::Project;
use crate::quota::{self, Batch};
use crate::resources::{self, Kind, Label};
use crate::servers::{self, MUSTER_TAG, Server};
use crate::settings::{self, CLUSTER_KEYS, FloatingIp, ServerSettings, Settings};
use crate::template::{Problems, Template};
use crate::{cleanup, security_group};

const CONCURRENCY_MAX: usize = 10;
/// How long names are not looked up again. A controller runs for months, and images are replaced meanwhile.
const TEMPLATE_KEPT: Duration = Duration::from_mins(2);

type Result<T> = std::result::Result<T, ProviderError>;

pub struct Config {
    pub scope: Scope,
    /// The cluster's block `openstack:`.
    pub settings: Option<Tree>,
    pub environment: Environment,
    pub connect: Connect,
    pub cache: Arc<LoginCache>,
}

struct OpenStack {
    scope: Scope,
    block: Option<Tree>,
    settings: Settings,
    project: Arc<Project>,
    listing: Arc<Listing>,
    access: Arc<dyn Access>,
    templates: AsyncMutex<Vec<CachedTemplate>>,
    /// The id of the security group, if its rules are up to a plan. Locked while the group is created.
    planned_group: AsyncMutex<Option<String>>,
    /// Set by `CloudResources::set_hub_port`.
    hub_port: parking_lot::Mutex<Option<u16>>,
    /// A lock for each token whose server is being created.
    creating: Mutex<BTreeMap<ClientToken, Weak<AsyncMutex<()>>>>,
}

struct CachedTemplate {
    size: Size,
    template: Arc<Template>,
    resolved_at: Instant,
}

struct ServersOfScope {
    project: Arc<Project>,
    scope: String,
}

impl Config {
    /// Makes no request. `access` creates the means to reach the listed machines.
    pub fn open(self, access: impl FnOnce(Arc<Listing>) -> Result<Arc<dyn Access>>) -> Result<Arc<dyn Provider>> {
        let Self { scope, settings: block, environment, connect, cache } = self;
        let settings = settings::read(block.as_ref()).0;
        let earlier: Option<Location> = scope.recall()?;
        let earlier_account = earlier.as_ref().map(|earlier| &earlier.account);
        // `sweep` and `adopt` have no cluster file.
        let mut account = earlier_account.filter(|_| block.is_none()).unwrap_or(&settings.account).clone();
        let earlier_file = earlier_account.and_then(|account| account.auth_data.as_ref());
        account.auth_data = account.auth_data.map(|auth_data| auth_data.or_file_of(earlier_file)).transpose()?;
        if let (Some(auth_data), Some(endpoint)) = (&account.auth_data, &account.endpoint)
            && earlier_account.is_none_or(|earlier| earlier.endpoint != account.endpoint || earlier.auth_data.is_none())
        {
            auth_data.require_entry_for(endpoint)?;
        }
        let project = Arc::new(Project::new(
            Api::new(Login { environment, connect, cache, account, earlier }),
            scope.documents().clone(),
        ));
        let source = ServersOfScope { project: Arc::clone(&project), scope: scope.id().to_owned() };
        let listing = Listing::new(Arc::new(source), VISIBLE_WITHIN);
        let access = access(Arc::clone(&listing))?;
        let (templates, planned_group, hub_port, creating) = Default::default();
        Ok(Arc::new(OpenStack {
            scope,
            block,
            settings,
            project,
            listing,
            access,
            templates,
            planned_group,
            hub_port,
            creating,
        }))
    }
}

impl OpenStack {
    /// The settings of a group override those of the cluster.
    async fn template(
        &self,
        group: Option<&Tree>,
        image: Option<&String>,
        size: &Size,
    ) -> std::result::Result<Arc<Template>, Problems> {
        let differs = |key: &&str| {
            let shared = self.block.as_ref().and_then(|block| block.get(key));
            group.and_then(|group| group.get(key)).is_some_and(|own| shared.is_none_or(|shared| !shared.same(own)))
        };
        if let Some(key) = CLUSTER_KEYS.into_iter().find(differs) {
            let error = ProviderError::permanent("settings", format!("a group cannot have its own `{key}`"));
            return Err(vec![error.hint("move it to the block `openstack:` at the top of the file")]);
        }
        let mut wanted = self.server_settings(group);
        let own = settings::read(group).0.server;
        wanted.image = own.image.or(image.cloned()).or(wanted.image);
        wanted.flavor = own.flavor.or(size.name.clone()).or(wanted.flavor);
        if wanted.floating_ip == FloatingIp::Automatic && self.settings.jump.is_some() {
            wanted.floating_ip = FloatingIp::None;
        }
        let mut cache = self.templates.lock().await;
        cache.retain(|cached| cached.resolved_at.elapsed() < TEMPLATE_KEPT);
        if let Some(cached) = cache.iter().find(|cached| cached.template.settings == wanted && cached.size == *size) {
            return Ok(Arc::clone(&cached.template));
        }
        let template = Arc::new(Box::pin(Template::resolve(&self.project.api, wanted, size)).await?);
        cache.push(CachedTemplate { size: size.clone(), template: Arc::clone(&template), resolved_at: Instant::now() });
        Ok(template)
    }

    fn server_settings(&self, group: Option<&Tree>) -> ServerSettings {
        let merged = self.block.iter().chain(group).cloned().reduce(|shared, own| shared.merged(&own));
        settings::read(merged.as_ref()).0.server
    }

    /// The networks from which the cluster's security group has to accept ssh and the agent's port for these servers.
    fn allow_from(&self, servers: &ServerSettings) -> Vec<String> {
        match &self.settings.allow_from {
            Some(networks) => networks.clone(),
            None if servers.security_groups.is_empty() => vec!["0.0.0.0/0".into(), "::/0".into()],
            None => Vec::new(),
        }
    }

    /// Whether anything may have been created.
    fn is_used(&self) -> Result<bool> {
        Ok(self.scope.recall::<Location>()?.is_some())
    }

    /// Warns of restrictions that Neutron does not enforce.
    fn port_security(&self, template: &Template) -> Option<Finding> {
        let is_restricted = self.settings.allow_from.is_some()
            || !template.security_groups.is_empty()
            || !template.settings.open.0.is_empty();
        let network = template.networks.iter().find(|network| is_restricted && !network.has_port_security())?;
        let found = format!("the network `{}` has no port security", network.named.name);
        let finding =
            Finding::gap("firewall", found, "`open`, `allow_from` and `security_groups` have no effect there");
        Some(finding.remedy("choose another network, or run `openstack network set --enable-port-security`"))
    }

    /// The ids of the user's groups and of the cluster's own, which is created if it is missing.
    async fn security_group_ids(&self, template: &Template) -> Result<Vec<String>> {
        let mut groups = template.security_groups.clone();
        if template.networks[0].has_port_security() {
            let planned = self.planned_group.lock().await;
            groups.push(match &*planned {
                Some(id) => id.clone(),
                None => {
                    let wanted = security_group::rules(&self.allow_from(&template.settings), *self.hub_port.lock());
                    security_group::ensure(&self.project, &security_group::label(self.scope.id()), &wanted).await?
                }
            });
            groups.extend(self.group_for(&template.settings.open).await?);
        }
        Ok(groups)
    }

    /// The id of the security group with these rules, if there are any. The caller holds the lock of `planned_group`.
    async fn group_for(&self, open: &OpenPorts) -> Result<Option<String>> {
        let Some(label) = security_group::label_for(self.scope.id(), open) else { return Ok(None) };
        Ok(Some(Box::pin(security_group::ensure(&self.project, &label, &open.0)).await?))
    }

    fn lock_of(&self, token: &ClientToken) -> Arc<AsyncMutex<()>> {
        let mut locks = self.creating.lock();
        locks.retain(|_, lock| lock.strong_count() > 0);
        let lock = locks.get(token).and_then(Weak::upgrade).unwrap_or_default();
        locks.insert(token.clone(), Arc::downgrade(&lock));
        lock
    }

    async fn reach(&self, id: &MachineId, goal: Goal) -> Result<()> {
        let result = actions::reach(&self.project.api, id, goal).await;
        self.listing.expect_change();
        result
    }

    /// Warns if nothing shows how this machine will reach the nodes.
    fn route(&self, batches: &[Batch]) -> Option<Finding> {
        let is_public = |batch: &Batch| batch.template.pool.is_some() || batch.template.networks[0].is_external;
        let is_known = self.settings.jump.is_some() || batches.iter().any(is_public) || !self.listing.all().is_empty();
        let network = &batches.first().filter(|_| !is_known)?.template.networks[0].named.name;
        let costs = format!("this machine must reach the network `{network}` directly");
        Some(
            Finding::gap("access", "no node gets a floating IP", costs).remedy("otherwise set `jump` or `floating_ip`"),
        )
    }
}

#[async_trait]
impl Provider for OpenStack {
    fn properties(&self) -> Properties {
        Properties { visible_within: VISIBLE_WITHIN, boots_remotely: true, ..Properties::new(CONCURRENCY_MAX) }
    }

    fn capabilities(&self) -> Capabilities<'_> {
        Capabilities {
            power_off: Some(self),
            agent_update: Some(self),
            progress: Some(self),
            login_key: self.access.login_key(),
            cloud_resources: Some(self),
            account: Some(self),
            disks: Some(&*self.project),
            ..Capabilities::default()
        }
    }

    async fn list(&self, tags: &Tags) -> Result<Vec<Machine>> {
        self.access.list(tags).await
    }

    async fn preflight(&self, wanted: &[MachineBatch]) -> Result<Vec<Finding>> {
        let api = &self.project.api;
        let failed = |error: ProviderError| {
            Finding::bad(error.operation, error.message, "servers cannot be created").remedy(error.hint)
        };
        let mut findings = vec![Finding::good("credentials", &api.session().await?.description)];
        let mut batches = Vec::new();
        for batch in wanted {
            findings.extend((!batch.shared_folders.is_empty()).then(|| failed(no_shared_folders())));
            match self.template(batch.settings.as_ref(), batch.image.as_ref(), &batch.size).await {
                Ok(template) => {
                    findings.extend(template.findings());
                    findings.extend(self.port_security(&template));
                    batches.push(Batch { count: batch.count as u64, template });
                }
                Err(problems) => findings.extend(problems.into_iter().map(failed)),
            }
        }
        findings.extend(Box::pin(quota::check(api, self.scope.id(), &batches)).await?);
        findings.push(muster_cloud::clock(api.date().as_deref()));
        findings.push(self.access.diagnose().await);
        findings.extend(self.route(&batches));
        muster_cloud::report(findings)
    }

    async fn create(&self, request: &MachineRequest) -> Result<Machine> {
        if !request.shared_folders.is_empty() {
            return Err(no_shared_folders());
        }
        let _creating = self.lock_of(&request.token).lock_owned().await;
        let template = self.template(request.settings.as_ref(), request.image.as_ref(), &request.size).await;
        let template = template.map_err(|mut problems| problems.remove(0))?;
        self.scope.remember(&self.project.api.session().await?.location)?;
        let (node, token) = (request.name.to_string(), request.token.to_string());
        let mut tags = request.tags.clone();
        tags.extend(template.settings.open.name().map(|name| (OPEN_TAG.to_owned(), name)));
        let creation = Creation {
            project: &self.project,
            template: &template,
            label: Label { scope: self.scope.id().to_owned(), node, token },
            tags: &tags,
            user_data: self.access.user_data(request, &Extras::default()).await?,
            security_groups: self.security_group_ids(&template).await?,
        };
        let server = creation.run().await?;
        let created = server.machine().ok_or_else(|| {
            ProviderError::permanent("create", format!("the node's port is used by the unknown server {}", server.id))
                .hint("restore the server's metadata, or delete it with `openstack server delete`")
        })?;
        self.listing.created(created.clone());
        Ok(created.machine)
    }

    async fn wait_running(&self, id: &MachineId) -> Result<Machine> {
        self.access.wait_running(id).await
    }

    async fn destroy(&self, id: &MachineId) -> Result<()> {
        if let Some(server) = servers::get(&self.project.api, id.as_str()).await? {
            self.project.remove_server(&server).await?;
        }
        self.listing.removed(id);
        Ok(())
    }

    async fn start(&self, id: &MachineId) -> Result<()> {
        self.reach(id, Goal::Running).await
    }

    /// Nova reports when a reboot is over, so there is no need to watch the machine.
    async fn reboot(&self, id: &MachineId) -> Result<()> {
        self.reach(id, Goal::Rebooted).await
    }

    fn dialer(&self) -> Arc<dyn Dialer> {
        Arc::clone(&self.access).dialer()
    }

    async fn console(&self, id: &MachineId, lines: usize) -> Result<Vec<String>> {
        actions::console(&self.project.api, id, lines).await
    }

    async fn release(&self) -> Result<()> {
        if self.listing.fresh().await?.is_empty() {
            self.project.await_all_requests().await?;
            self.project.remove_scope(self.scope.id()).await?;
            self.scope.forget()?;
        }
        Ok(())
    }
}

impl Progress for OpenStack {
    fn booting(&self, id: &MachineId) -> Option<String> {
        self.access.waiting_for(id)
    }

    fn creating(&self, token: &ClientToken) -> Option<String> {
        self.project.waits.lock().get(token.as_str()).cloned()
    }

    fn take_warnings(&self) -> Vec<String> {
        std::mem::take(&mut self.project.warnings.lock())
    }
}

#[async_trait]
impl PowerOff for OpenStack {
    async fn stop(&self, id: &MachineId) -> Result<()> {
        self.reach(id, Goal::Stopped).await
    }
}

#[async_trait]
impl AgentUpdate for OpenStack {
    async fn update_agent(&self, id: &MachineId) -> Result<()> {
        self.access.update_agent(id).await
    }
}

#[async_trait]
impl Account for OpenStack {
    fn scope(&self) -> &str {
        self.scope.id()
    }

    async fn resources(&self) -> Result<Vec<Resource>> {
        let api = &self.project.api;
        let (servers, items) =
            (servers::with_tag(api, MUSTER_TAG).await?, resources::list(api, &Kind::ALL, None).await?);
        let server =
            |server: Server| Some(Resource { scope: server.get(SCOPE_TAG)?.to_owned(), kind: "server", id: server.id });
        Ok(servers.into_iter().filter_map(server).chain(items.into_iter().filter_map(cleanup::resource)).collect())
    }

    async fn purge(&self, scope: &str) -> Result<()> {
        let servers = servers::with_metadata(&self.project.api, SCOPE_TAG, scope).await?;
        let removals = stream::iter(servers).map(|server| async move { self.project.remove_server(&server).await });
        let results: Vec<Result<()>> = removals.buffer_unordered(CONCURRENCY_MAX).collect().await;
        results.into_iter().collect::<Result<()>>()?;
        self.project.remove_scope(scope).await
    }
}

#[async_trait]
impl Source for ServersOfScope {
    async fn machines(&self) -> Result<Vec<CloudMachine>> {
        let servers = servers::with_metadata(&self.project.api, SCOPE_TAG, &self.scope).await?;
        Ok(servers.iter().filter_map(Server::machine).collect())
    }
}

fn no_shared_folders() -> ProviderError {
    ProviderError::permanent("share folders", "servers of OpenStack have no shared folders")
        .hint("export the folder from one node with NFS instead")
}
