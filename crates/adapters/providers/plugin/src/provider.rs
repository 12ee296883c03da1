//! Implements the interface of providers with the calls of a plug-in.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use muster_cloud::{Access, CloudMachine, Extras, Listing, NAME_TAG, SCOPE_TAG, TOKEN_TAG};
use muster_doc::Tree;
use muster_provider::{
    Account as _, AgentUpdate, Capabilities, Dialer, Finding, Machine, MachineBatch, MachineRequest, MachineState,
    PowerOff, Progress, Properties, Provider, ProviderError, Size, Status, Tags,
};
use muster_stdx::Backoff;
use muster_types::{ClientToken, MachineId, NodeName, Timestamp};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::machines::{CREATED_TAG, Machines};
use crate::protocol::{Console, Created, machine_name, name_prefix};
use crate::{Result, settings};

const CONCURRENCY: usize = 4;
const CONCURRENCY_MAX: usize = 32;
/// If every requested machine was listed, only the request of a command that has just lost its lease can add one.
const LATE_REQUEST: Duration = Duration::from_secs(2);
/// How long a list may still show a started machine as stopped.
const START_TIMEOUT: Duration = Duration::from_mins(1);
const COSTS: &str = "machines cannot be created";

pub(crate) struct PluginProvider {
    pub(crate) machines: Arc<Machines>,
    /// The cluster's settings, which are the defaults of its groups.
    pub(crate) block: Option<Tree>,
    pub(crate) listing: Arc<Listing>,
    pub(crate) access: Arc<dyn Access>,
    /// Held while a machine of that node is created.
    pub(crate) creating: Mutex<BTreeMap<NodeName, Arc<tokio::sync::Mutex<()>>>>,
    /// What each `create` waits for.
    pub(crate) waits: Mutex<BTreeMap<ClientToken, String>>,
}

impl PluginProvider {
    fn scope(&self) -> &str {
        self.machines.scope.id()
    }

    /// The field `machine` of `check`, which `create` adds to.
    fn definition(&self, image: Option<&str>, size: &Size, group: Option<&Tree>) -> Result<Value> {
        Ok(json!({
            "image": image,
            "type": size.name,
            "cpus": size.cpus,
            "memory_bytes": size.memory.map(|memory| memory.0),
            "settings": settings::of_group(self.block.as_ref(), group)?,
        }))
    }

    /// Waits until the machines of these requests are listed, or cannot appear any more. Removes what is left of the latter.
    async fn settle(&self, mut names: Vec<String>) -> Result<()> {
        let Machines { client, requests, .. } = &*self.machines;
        let Some(since) = names.iter().map(|name| requests.awaited_since(name)).max() else { return Ok(()) };
        client.describe().await?;
        let until = since + client.visible_within();
        let mut backoff = Backoff::from_millis(250, 10_000).until(until);
        loop {
            let is_last = Instant::now() >= until;
            self.listing.refresh().await?;
            let open = requests.open()?;
            names.retain(|name| open.contains(name));
            if names.is_empty() || is_last {
                break;
            }
            backoff.wait().await;
        }
        for part in self.machines.unfinished().into_iter().filter(|part| names.contains(&part.name)) {
            self.order("destroy", &part.id).await?;
        }
        names.iter().try_for_each(|name| requests.close(name))
    }

    /// The machine of a token, according to a new list.
    async fn existing(&self, token: &ClientToken) -> Result<Option<Machine>> {
        self.listing.refresh().await?;
        let found =
            self.listing.find(|found| found.machine.token == *token && found.machine.state != MachineState::Removing);
        Ok(found.map(|found| found.machine))
    }

    /// The caller holds the node's lock.
    async fn find_or_create(&self, request: &MachineRequest) -> Result<Machine> {
        let definition = self.definition(request.image.as_deref(), &request.size, request.settings.as_ref())?;
        if let Some(machine) = self.existing(&request.token).await? {
            return Ok(machine);
        }
        let prefix = name_prefix(self.scope(), &request.name);
        let mut earlier = self.machines.requests.open()?;
        earlier.retain(|name| name.starts_with(&prefix));
        if !earlier.is_empty() {
            let seconds = self.machines.client.visible_within().as_secs();
            self.report_wait(request, format!("the machine of an interrupted request (at most {seconds} s)"));
            self.settle(earlier).await?;
        }
        // Another list may have shown it meanwhile, and closed its request.
        if let Some(machine) = self.existing(&request.token).await? {
            return Ok(machine);
        }
        self.report_wait(request, self.machines.client.program());
        self.send_create(request, definition).await
    }

    fn report_wait(&self, request: &MachineRequest, reason: String) {
        self.waits.lock().insert(request.token.clone(), reason);
    }

    async fn send_create(&self, request: &MachineRequest, mut definition: Value) -> Result<Machine> {
        let Machines { client, requests, .. } = &*self.machines;
        let (name, created_at) = (machine_name(self.scope(), &request.name, &request.token), Timestamp::now());
        let own = [
            (SCOPE_TAG, self.scope().to_owned()),
            (NAME_TAG, request.name.to_string()),
            (TOKEN_TAG, request.token.to_string()),
            (CREATED_TAG, created_at.to_string()),
        ];
        let mut tags = request.tags.clone();
        tags.extend(own.map(|(key, value)| (key.to_owned(), value)));
        self.machines.remember()?;
        let user_data = self.access.user_data(request, &Extras::default()).await?;
        definition["name"] = json!(name);
        definition["hostname"] = json!(request.name);
        definition["tags"] = json!(tags);
        definition["user_data"] = json!(user_data);
        requests.begin(&name)?;
        let id = match client.call::<Created>("create", json!({ "scope": self.scope(), "machine": definition })).await {
            Ok(Created { id }) => id,
            Err(failed) if failed.is_unchanged => return requests.close(&name).and(Err(failed.error)),
            Err(failed) => return Err(self.conclude(request, name, failed.error).await),
        };
        requests.answered(&name, &id)?;
        let machine = Machine {
            id,
            name: request.name.clone(),
            token: request.token.clone(),
            tags,
            state: MachineState::Creating,
            addresses: Vec::new(),
            created_at,
            detail: None,
            diagnosis: None,
            size: None,
        };
        self.listing.created(CloudMachine {
            machine: machine.clone(),
            public: None,
            brings_agent: false,
            is_stopping: false,
        });
        Ok(machine)
    }

    /// After a permanent error, the engine expects no machine to appear. So it gets one only when that is certain.
    async fn conclude(&self, request: &MachineRequest, name: String, error: ProviderError) -> ProviderError {
        if error.is_temporary() {
            return error;
        }
        self.report_wait(request, format!("what a failed request may have left: {}", error.message));
        match self.settle(vec![name]).await {
            Ok(()) => error,
            Err(_) => ProviderError { status: Status::Temporary, ..error },
        }
    }

    async fn order(&self, operation: &'static str, id: &MachineId) -> Result<()> {
        let result = self.machines.client.call::<Value>(operation, json!({ "scope": self.scope(), "id": id })).await;
        self.listing.expect_change();
        result.map(drop).map_err(|failed| failed.error.machine(id))
    }

    /// The state of a machine for which an optional operation is about to be called.
    async fn state_for(&self, operation: &'static str, id: &MachineId) -> Result<MachineState> {
        self.settle(self.machines.requests.with_id(id)?).await?;
        self.listing.refresh().await?;
        Ok(self.listing.known(id).ok_or_else(|| self.listing.missing(operation, id))?.machine.state)
    }

    fn require(&self, operation: &'static str, id: &MachineId) -> Result<()> {
        if self.machines.client.has(operation) {
            return Ok(());
        }
        let message = format!("{} has no operation `{operation}`", self.machines.client.program());
        Err(ProviderError::permanent(operation, message).machine(id).hint("use the cloud's own tools"))
    }

    async fn check(&self, batch: &MachineBatch) -> Result<()> {
        if !batch.shared_folders.is_empty() {
            return Err(no_shared_folders());
        }
        let definition = self.definition(batch.image.as_deref(), &batch.size, batch.settings.as_ref())?;
        if self.machines.client.has("check") {
            let fields = json!({ "scope": self.scope(), "machine": definition, "count": batch.count });
            self.machines.client.call::<Value>("check", fields).await?;
        }
        Ok(())
    }
}

#[async_trait]
impl Provider for PluginProvider {
    fn properties(&self) -> Properties {
        let Machines { client, requests, .. } = &*self.machines;
        let concurrency = client.description().and_then(|description| description.concurrency).unwrap_or(CONCURRENCY);
        let are_all_listed = requests.open().is_ok_and(|open| open.is_empty());
        let visible_within = client.visible_within();
        Properties {
            visible_within: if are_all_listed { visible_within.min(LATE_REQUEST) } else { visible_within },
            boots_remotely: true,
            ..Properties::new(concurrency.clamp(1, CONCURRENCY_MAX))
        }
    }

    fn capabilities(&self) -> Capabilities<'_> {
        Capabilities {
            power_off: self.machines.client.has("stop").then_some(self as &dyn PowerOff),
            agent_update: Some(self),
            progress: Some(self),
            login_key: self.access.login_key(),
            account: Some(&*self.machines),
            ..Capabilities::default()
        }
    }

    async fn list(&self, tags: &Tags) -> Result<Vec<Machine>> {
        self.access.list(tags).await
    }

    async fn preflight(&self, wanted: &[MachineBatch]) -> Result<Vec<Finding>> {
        self.listing.refresh_if_old().await?;
        let mut findings = vec![Finding::good("account", self.machines.account().unwrap_or_default())];
        for batch in wanted {
            findings.extend(self.check(batch).await.err().map(|error| {
                if error.is_temporary() {
                    return Finding::gap("machines", error.message, "not checked");
                }
                Finding::bad("machines", error.message, COSTS).remedy(error.hint)
            }));
        }
        for part in self.machines.unfinished() {
            let found = format!("{} ({}) belongs to no running or stopped machine", part.name, part.id);
            findings.push(Finding::gap("leftovers", found, "it may cost money until `muster down`"));
        }
        findings.push(self.access.diagnose().await);
        muster_cloud::report(findings)
    }

    async fn create(&self, request: &MachineRequest) -> Result<Machine> {
        if !request.shared_folders.is_empty() || !request.host_folders.is_empty() {
            return Err(no_shared_folders());
        }
        let lock = Arc::clone(self.creating.lock().entry(request.name.clone()).or_default());
        let _creating = lock.lock().await;
        let result = Box::pin(self.find_or_create(request)).await;
        self.waits.lock().remove(&request.token);
        result
    }

    async fn wait_running(&self, id: &MachineId) -> Result<Machine> {
        // An earlier command may have created it.
        if self.listing.known(id).is_none() {
            self.settle(self.machines.requests.with_id(id)?).await?;
        }
        self.access.wait_running(id).await
    }

    async fn destroy(&self, id: &MachineId) -> Result<()> {
        // The cloud may deny that a new machine exists, and so may another account.
        self.settle(self.machines.requests.with_id(id)?).await?;
        self.listing.refresh_if_old().await?;
        self.order("destroy", id).await?;
        self.listing.until(id, |found| found.is_none()).await?;
        self.listing.removed(id);
        Ok(())
    }

    async fn start(&self, id: &MachineId) -> Result<()> {
        if matches!(self.state_for("start", id).await?, MachineState::Creating | MachineState::Running) {
            return Ok(());
        }
        self.require("start", id)?;
        self.order("start", id).await?;
        let started = self.listing.until(id, |found| {
            found.is_none_or(|found| matches!(found.machine.state, MachineState::Creating | MachineState::Running))
        });
        tokio::time::timeout(START_TIMEOUT, started).await.unwrap_or(Ok(None)).map(drop)
    }

    async fn reboot(&self, id: &MachineId) -> Result<()> {
        self.state_for("reboot", id).await?;
        let has_own = self.machines.client.has("reboot");
        let order = if has_own { Box::pin(self.order("reboot", id)) } else { self.access.order_reboot(id) };
        self.access.reboot(id, order).await
    }

    fn dialer(&self) -> Arc<dyn Dialer> {
        Arc::clone(&self.access).dialer()
    }

    async fn console(&self, id: &MachineId, lines: usize) -> Result<Vec<String>> {
        self.state_for("console", id).await?;
        self.require("console", id)?;
        let answer = self.machines.client.call::<Console>("console", json!({ "scope": self.scope(), "id": id })).await;
        let Console { text } = answer.map_err(|failed| failed.error.machine(id))?;
        let mut all: Vec<String> = text.lines().map(str::to_owned).collect();
        Ok(all.split_off(all.len().saturating_sub(lines)))
    }

    #[expect(clippy::disallowed_methods, reason = "the provider removes its own scope")]
    async fn release(&self) -> Result<()> {
        self.settle(self.machines.requests.open()?).await?;
        if self.listing.fresh().await?.iter().any(|found| found.machine.state != MachineState::Removing) {
            return Ok(());
        }
        self.machines.purge(self.scope()).await?;
        self.machines.scope.forget()
    }
}

impl Progress for PluginProvider {
    fn creating(&self, token: &ClientToken) -> Option<String> {
        self.waits.lock().get(token).cloned()
    }

    fn booting(&self, id: &MachineId) -> Option<String> {
        self.access.waiting_for(id)
    }
}

#[async_trait]
impl PowerOff for PluginProvider {
    async fn stop(&self, id: &MachineId) -> Result<()> {
        if self.state_for("stop", id).await? == MachineState::Stopped {
            return Ok(());
        }
        self.order("stop", id).await?;
        let stopped =
            self.listing.until(id, |found| found.is_none_or(|found| found.machine.state == MachineState::Stopped));
        stopped.await.map(drop)
    }
}

#[async_trait]
impl AgentUpdate for PluginProvider {
    async fn update_agent(&self, id: &MachineId) -> Result<()> {
        self.access.update_agent(id).await
    }
}

fn no_shared_folders() -> ProviderError {
    ProviderError::permanent("create", "machines of plug-ins cannot share folders")
        .hint("export the folder by NFS from one node, and mount it on the others")
}
