//! Simulates an agent for each machine of the fake provider, with state that survives restarts.

mod applier;
mod link;
mod revocation;
pub(crate) mod system;
mod trial;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use muster_api::{HealthReport, NodeFacts};
use muster_engine::{AgentLink, AgentLinks};
use muster_provider::fake::FakeCloud;
use muster_provider::{Machine, MachineState};
use muster_types::{Generation, MachineId, NodeName, Redacted, Timestamp};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use applier::Applier;
use link::Link;
use system::Change;

/// What goes wrong on a node, once each.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Trouble {
    /// It cannot be reached for one call.
    Silence,
    /// It is enrolled, but the reply is lost.
    LoseEnrolReply,
    /// The stream of a configuration breaks off before its end; the configuration continues.
    BreakApply,
    /// A configuration step says something and does not end.
    HangStep,
    /// The node reboots in the middle of its configuration: it does not answer for a while, then continues.
    Reboot,
    /// A configuration step fails.
    FailStep,
    /// A hook that runs there fails.
    FailHook,
    /// A hook that runs there says something and does not end.
    HangHook,
    /// A check fails.
    FailCheck,
    /// A check says what it waits for, and does not end.
    HangCheck,
    /// It reaches none of the nodes through which it is to join the gossip.
    CutOff,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Memory {
    pub(crate) enrolments: u32,
    /// Documents that were really applied, by hash; the same one again changes nothing.
    pub(crate) applied: Vec<String>,
    /// The number of requests to apply a document.
    pub(crate) asked_to_apply: u32,
    /// The last document that it has accepted.
    pub(crate) document: String,
    /// What it runs has died: its checks fail until its reloads run again.
    pub(crate) is_ill: bool,
    /// How its checks went last, since it was started.
    health: Option<HealthReport>,
    /// Times that its reloads were asked for.
    pub(crate) reloads: u32,
    /// Steps whose result was changed manually on the node.
    pub(crate) drifted: Vec<String>,
    /// The facts that the node reports.
    pub(crate) facts: NodeFacts,
    generation: Generation,
    not_after: Option<Timestamp>,
}

/// All the agents there are. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Agents {
    /// Ids of machines in the second cloud are those that the engine gives them.
    clouds: Vec<Cloud>,
    state: Arc<Mutex<State>>,
}

#[derive(Clone)]
struct Cloud {
    prefix: String,
    cloud: FakeCloud,
}

#[derive(Default)]
struct State {
    machines: BTreeMap<MachineId, Memory>,
    appliers: BTreeMap<MachineId, Applier>,
    /// The nodes without power, whatever the provider lists.
    off: BTreeSet<NodeName>,
    /// How long a document or a revert takes.
    apply_time: Duration,
    /// The number of documents that nodes have applied on request.
    documents: watch::Sender<usize>,
    /// Commands that were run, and where.
    ran: Vec<String>,
    /// Commands that have not ended and were not released.
    running: Arc<()>,
    troubles: BTreeMap<NodeName, VecDeque<Trouble>>,
    /// The generations that owners have sent.
    under: Generation,
}

impl Agents {
    pub(crate) fn new(cloud: &FakeCloud) -> Self {
        Self { clouds: vec![Cloud { prefix: String::new(), cloud: cloud.clone() }], state: Arc::default() }
    }

    /// Agents of another provider's machines, too.
    pub(crate) fn and(mut self, provider: &str, cloud: &FakeCloud) -> Self {
        self.clouds.push(Cloud { prefix: format!("{provider}://"), cloud: cloud.clone() });
        self
    }

    /// The machines of all clouds.
    pub(crate) fn machines(&self) -> Vec<Machine> {
        let machines = self.clouds.iter().flat_map(|Cloud { prefix, cloud }| {
            cloud.machines().into_iter().map(move |machine| {
                let id = MachineId::new(format!("{prefix}{}", machine.id));
                Machine { id, ..machine }
            })
        });
        machines.collect()
    }

    fn user_data(&self, machine: &MachineId) -> Option<Redacted<String>> {
        let own = |cloud: &Cloud| {
            let id = machine.as_str().strip_prefix(cloud.prefix.as_str())?;
            Some(cloud.cloud.request(&MachineId::new(id))?.user_data)
        };
        self.clouds.iter().find_map(own)
    }

    /// The next call on that node that it suits meets this.
    pub(crate) fn trouble(&self, node: &str, trouble: Trouble, times: usize) {
        let node = NodeName::new(node).unwrap();
        let mut state = self.lock();
        state.troubles.entry(node).or_default().extend(std::iter::repeat_n(trouble, times));
    }

    pub(crate) fn clear_troubles(&self) {
        self.lock().troubles.clear();
    }

    /// Simulates a manual change on the machine: its agent reports another document as applied.
    pub(crate) fn tamper(&self, machine: &MachineId) {
        let mut state = self.lock();
        if let Some(applier) = state.appliers.get_mut(machine) {
            applier.tamper();
        }
        if let Some(memory) = state.machines.get_mut(machine) {
            "something else".clone_into(&mut memory.document);
        }
    }

    pub(crate) fn memory(&self, machine: &MachineId) -> Memory {
        self.lock().machines.get(machine).cloned().unwrap_or_default()
    }

    /// From now on the node says that it has that many processors.
    pub(crate) fn set_cpus(&self, node: &str, cpus: u32) {
        let machines = self.machines();
        let machine = machines.into_iter().find(|machine| machine.name.as_str() == node).unwrap();
        self.lock().machines.entry(machine.id).or_default().facts.cpus = cpus;
    }

    /// Simulates a manual change to the result of this step.
    pub(crate) fn damage(&self, node: &str, step: &str) {
        let machines = self.machines();
        let machine = machines.into_iter().find(|machine| machine.name.as_str() == node).unwrap();
        self.lock().applier(&machine).damage(step);
        self.lock().machines.entry(machine.id).or_default().drifted.push(step.to_owned());
    }

    /// What the node runs dies, or comes back by itself. Nothing happens to one that has no machine at the moment.
    pub(crate) fn set_ill(&self, node: &str, is_ill: bool) {
        let machines = self.machines();
        if let Some(machine) = machines.into_iter().find(|machine| machine.name.as_str() == node) {
            self.lock().machines.entry(machine.id).or_default().is_ill = is_ill;
        }
    }

    /// The node is started again, and what it runs is not there yet.
    pub(crate) fn restart(&self, node: &str) {
        self.set_ill(node, true);
        let machines = self.machines();
        let machine = machines.into_iter().find(|machine| machine.name.as_str() == node).unwrap();
        self.lock().machines.entry(machine.id).or_default().health = None;
    }

    /// On all nodes together, also on machines that are gone.
    pub(crate) fn asked_to_apply(&self) -> u32 {
        self.lock().machines.values().map(|memory| memory.asked_to_apply).sum()
    }

    /// Commands that were run, and where, in order.
    pub(crate) fn ran(&self) -> Vec<String> {
        self.lock().ran.clone()
    }

    /// Commands that hang and were not released.
    pub(crate) fn running(&self) -> usize {
        Arc::strong_count(&self.lock().running) - 1
    }

    pub(crate) fn memory_of(&self, node: &str) -> Memory {
        let machines = self.machines();
        let machine = machines.iter().find(|machine| machine.name.as_str() == node).unwrap();
        self.memory(&machine.id)
    }

    pub(crate) fn set_apply_time(&self, time: Duration) {
        self.lock().apply_time = time;
    }

    /// Returns when the nodes have applied so many further documents.
    pub(crate) async fn wait_for_documents(&self, count: usize) {
        let mut documents = self.lock().documents.subscribe();
        let wanted = *documents.borrow() + count;
        documents.wait_for(|applied| *applied >= wanted).await.unwrap();
    }

    /// The node does not answer until `power_on`, and its provider does not notice.
    pub(crate) fn power_off(&self, node: &NodeName) {
        self.advance();
        self.lock().off.insert(node.clone());
        self.advance();
    }

    pub(crate) fn power_on(&self, node: &NodeName) {
        self.lock().off.remove(node);
        self.advance();
    }

    pub(crate) fn is_off(&self, node: &NodeName) -> bool {
        self.lock().off.contains(node)
    }

    pub(crate) fn accepts_login(&self, machine: &MachineId) -> bool {
        self.advance();
        let state = self.lock();
        state
            .appliers
            .get(machine)
            .is_none_or(|applier| !state.off.contains(&applier.system.node) && !applier.system.locks_out())
    }

    /// All changes that each node has had so far, oldest first.
    pub(crate) fn histories(&self) -> BTreeMap<NodeName, Vec<Change>> {
        self.advance();
        let mut state = self.lock();
        self.machines().iter().map(|machine| (machine.name.clone(), state.applier(machine).history.clone())).collect()
    }

    /// Agents have no tasks, so their timers take effect when somebody looks.
    fn advance(&self) {
        let mut state = self.lock();
        for machine in self.machines() {
            if machine.state == MachineState::Running && !state.off.contains(&machine.name) {
                state.applier(&machine).advance();
            } else {
                state.applier(&machine).stop_timer();
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl State {
    fn applier(&mut self, machine: &Machine) -> &mut Applier {
        self.appliers.entry(machine.id.clone()).or_insert_with(|| Applier::new(machine.name.clone(), self.apply_time))
    }

    fn meets(&mut self, node: &NodeName, trouble: &Trouble) -> bool {
        let Some(troubles) = self.troubles.get_mut(node) else { return false };
        let Some(at) = troubles.iter().position(|waiting| waiting == trouble) else { return false };
        troubles.remove(at).is_some()
    }
}

impl AgentLinks for Agents {
    fn node(&self, name: &NodeName, address: IpAddr) -> Arc<dyn AgentLink> {
        Arc::new(Link::new(self.clone(), name.clone(), address))
    }

    fn under(&self, generation: Generation) {
        self.lock().under = generation;
    }
}
