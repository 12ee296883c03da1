//! Tests the orders and the health of machines that boot from the network.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use muster_engine::{Exit, NodeOperation, NodeOrder, Providers, Refused, Rounds};
use muster_provider::fake::FakeProvider;
use muster_provider::{
    Agents, BootChange, BootChangeKind, BootPlan, BootServiceReport, BootServiceState, Capabilities, ClaimedHosts,
    Dialer, Finding, Machine, MachineBatch, MachineRequest, NetworkBoot, Properties, Provider, ProviderError, Tags,
    WantedMachine,
};
use muster_types::{MachineId, NodeName, Redacted};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::support::{Mortality, Process, TestDesiredState, TestGroup, World, name};

#[tokio::test]
async fn each_of_two_rounds_permits_the_installations_of_its_own_nodes() {
    let world = World::new();
    let file = TestDesiredState::new(vec![TestGroup::new("db", 2)]);
    world.up(&file).await;

    let larger = file.with(|groups| groups[0].machine = "large");
    let (rack, process) = rack_in(&world);
    process.engine.lease(&file.cluster).await.unwrap();
    let plan = process.engine.plan(&larger).await.unwrap();
    let outcome = process.engine.up_in_rounds(&larger, plan, (&[name("db-1")], &*rack), CancellationToken::new()).await;

    assert_eq!(outcome.unwrap().exit, Exit::Done);
    assert_eq!(*rack.log.lock(), ["permit db-2", "hand over", "permit db-1"]);
}

#[tokio::test]
async fn a_boot_service_has_a_condition_and_an_entry_in_the_removal() {
    let world = World::new();
    let file = TestDesiredState::new(vec![TestGroup::new("db", 1)]);
    world.up(&file).await;
    let (rack, process) = rack_in(&world);
    let shown = async |state| {
        *rack.service.lock() = state;
        let conditions = process.engine.status(&file.cluster).await.unwrap().conditions;
        conditions.iter().find(|condition| condition.name == "boot").unwrap().to_string()
    };

    let ended = BootServiceState::Broken { cause: "does not run".to_owned(), remedy: String::new() };
    assert_eq!(shown(BootServiceState::Serving).await, "network/boot: healthy: it serves db-1");
    assert_eq!(shown(BootServiceState::Unknown("late".to_owned())).await, "network/boot: unknown: db-1: late");
    assert_eq!(shown(ended.clone()).await, "network/boot: failed: the boot service of db-1 does not run");

    process.operate(&file, NodeOrder { operation: NodeOperation::Stop, nodes: &[name("db-1")].into() }).await;
    assert_eq!(shown(ended).await, "network/boot: inactive: the boot service of db-1 does not run");

    let removal = process.engine.plan_removal(&file.cluster).await.unwrap();
    let entries: Vec<String> = removal.plan().changes().iter().map(ToString::to_string).collect();
    assert_eq!(entries, ["remove network boot: the boot service of db-1 ends"]);
}

/// A provider that plans an installation for each new machine, and logs those that are permitted.
struct Rack {
    inner: FakeProvider,
    log: Mutex<Vec<String>>,
    service: Mutex<BootServiceState>,
}

fn rack_in(world: &World) -> (Arc<Rack>, Process) {
    let rack = Arc::new(Rack {
        inner: world.cloud.provider(),
        log: Mutex::default(),
        service: Mutex::new(BootServiceState::Serving),
    });
    let providers = Providers::new("fake", Arc::<Rack>::clone(&rack));
    (rack, world.process_with(&Mortality::default(), |config| config.providers = providers))
}

#[async_trait]
impl Rounds for Rack {
    async fn prepare(&self, _: &[NodeName]) -> Result<(), Refused> {
        self.log.lock().push("hand over".to_owned());
        Ok(())
    }
}

#[async_trait]
impl NetworkBoot for Rack {
    fn use_agents(&self, _: Arc<dyn Agents>) {}

    async fn plan(&self, wanted: &[WantedMachine]) -> Result<BootPlan, ProviderError> {
        let changes = wanted.iter().filter(|machine| machine.is_new).map(|machine| BootChange {
            kind: BootChangeKind::Install,
            node: Some(machine.name.clone()),
            name: machine.name.to_string(),
            reason: String::new(),
        });
        Ok(BootPlan { changes: changes.collect(), warnings: Vec::new() })
    }

    async fn approve(&self, _: &[WantedMachine], changes: &[BootChange]) -> Result<(), ProviderError> {
        self.log.lock().extend(changes.iter().map(|change| format!("permit {}", change.name)));
        Ok(())
    }

    async fn update_services(&self) -> Vec<ProviderError> {
        Vec::new()
    }

    async fn services(&self, _: Duration) -> Result<Vec<BootServiceReport>, ProviderError> {
        Ok(vec![BootServiceReport {
            open_orders: Vec::new(),
            group: None,
            machines: vec![name("db-1")],
            state: self.service.lock().clone(),
        }])
    }

    async fn resume_service(&self) -> Result<(), ProviderError> {
        Ok(())
    }

    async fn change_systems(&self, _: &[WantedMachine], _: &[BootChange]) -> Result<(), ProviderError> {
        Ok(())
    }

    fn recognise(&self, hosts: &[MachineBatch]) -> Result<Vec<Option<NodeName>>, ProviderError> {
        Ok(vec![None; hosts.len()])
    }

    fn equivalent_definitions(&self, _: &MachineId, _: Option<&muster_doc::Tree>, _: Option<&str>) -> Vec<String> {
        Vec::new()
    }

    async fn rescue(&self, _: &[MachineBatch]) -> Result<Box<dyn ClaimedHosts + '_>, ProviderError> {
        panic!("the engine takes no machine over")
    }

    fn remains(&self) -> Vec<String> {
        Vec::new()
    }

    fn is_diskless(&self, _: &MachineId) -> bool {
        false
    }

    fn renew_user_data(&self, _: &MachineId, _: Redacted<String>) -> Result<(), ProviderError> {
        Ok(())
    }

    async fn roll_back(&self, _: &MachineId) -> Result<String, ProviderError> {
        Err(ProviderError::permanent("roll back", "it has had no other image"))
    }
}

#[async_trait]
impl Provider for Rack {
    fn properties(&self) -> Properties {
        self.inner.properties()
    }

    fn capabilities(&self) -> Capabilities<'_> {
        Capabilities { network_boot: Some(self), ..self.inner.capabilities() }
    }

    fn dialer(&self) -> Arc<dyn Dialer> {
        self.inner.dialer()
    }

    async fn list(&self, tags: &Tags) -> Result<Vec<Machine>, ProviderError> {
        self.inner.list(tags).await
    }

    async fn preflight(&self, wanted: &[MachineBatch]) -> Result<Vec<Finding>, ProviderError> {
        self.inner.preflight(wanted).await
    }

    async fn create(&self, request: &MachineRequest) -> Result<Machine, ProviderError> {
        self.inner.create(request).await
    }

    async fn wait_running(&self, id: &MachineId) -> Result<Machine, ProviderError> {
        self.inner.wait_running(id).await
    }

    async fn destroy(&self, id: &MachineId) -> Result<(), ProviderError> {
        self.inner.destroy(id).await
    }

    async fn start(&self, id: &MachineId) -> Result<(), ProviderError> {
        self.inner.start(id).await
    }

    async fn reboot(&self, id: &MachineId) -> Result<(), ProviderError> {
        self.inner.reboot(id).await
    }

    async fn console(&self, id: &MachineId, lines: usize) -> Result<Vec<String>, ProviderError> {
        self.inner.console(id, lines).await
    }

    async fn release(&self) -> Result<(), ProviderError> {
        self.inner.release().await
    }
}
