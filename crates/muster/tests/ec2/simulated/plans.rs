//! Applies random edits and commands, and compares all calls to EC2 and to agents with the plans.

use std::collections::BTreeSet;
use std::time::Duration;

use muster_cloud_sim::desired_state::{TestDesiredState, TestGroup, name};
use muster_cloud_sim::dice::Dice;
use muster_cloud_sim::life::Life;
use muster_cloud_sim::{Owner, for_seeds};
use muster_engine::{Engine, Exit, Extent, NodeOperation, NodeOrder, Overrides, Prepared, WantedExpiry};
use muster_plan::{Plan, Policy, ResourceVerb, Verb};
use muster_spec::Lifetime;
use muster_testkit::ec2::Parameters;
use muster_types::ResourceKind;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::Simulated;

struct Cluster {
    cloud: Simulated,
    owner: Owner,
    file: TestDesiredState,
    settings: &'static str,
    lifetime: Lifetime,
}

#[expect(clippy::disallowed_methods, reason = "tests the engine, without the guards of commands")]
impl Cluster {
    fn new(seed: u64) -> Self {
        let cloud = Simulated::new(seed);
        cloud.0.model.lock().hidden = Duration::ZERO;
        let file =
            TestDesiredState::new(vec![TestGroup { checks: Vec::new(), timeout: None, ..TestGroup::new("web", 2) }]);
        Self { cloud, owner: Owner::new(Dice::new(seed)), file, settings: "", lifetime: Lifetime::default() }
    }

    fn engine(&self, policy: Policy) -> Engine {
        self.owner.engine(&Life::new(1, None), self.cloud.provider_with(self.settings), policy)
    }

    /// Since the last call.
    fn changing_calls(&self) -> Vec<Parameters> {
        let mut calls = std::mem::take(&mut self.cloud.0.model.lock().requests);
        let reads = |action: &str| action.is_empty() || action.starts_with("Describe") || action.starts_with("Get");
        calls.retain(|call| !reads(call.get("Action")) && call.get("DryRun").is_empty());
        calls
    }

    async fn plan(&self, engine: &Engine, extent: Extent) -> Prepared {
        let lifetime = Some(WantedExpiry { file: self.lifetime, ..WantedExpiry::default() });
        let plan = engine.plan_with(&self.file, &Overrides { lifetime, extent, ..Overrides::default() }).await.unwrap();
        assert_eq!((self.changing_calls().len(), self.owner.take_ordered_nodes()), (0, Vec::new()), "while planning");
        plan
    }

    /// Returns the plan and the calls that have carried it out.
    async fn run(&self, extent: Extent, policy: Policy) -> (Plan, Vec<Parameters>) {
        let shown = self.plan(&self.engine(policy.clone()), extent).await.plan().clone();
        let engine = self.engine(policy);
        engine.lease(&self.file.cluster).await.unwrap();
        let plan = self.plan(&engine, extent).await;
        assert_eq!(plan.plan(), &shown);
        let outcome = Box::pin(engine.up(&self.file, plan, CancellationToken::new())).await.unwrap();
        assert_eq!(outcome.exit, Exit::Done, "{outcome:?}");
        engine.release().await.unwrap();
        for node in self.owner.take_ordered_nodes() {
            let is_planned = shown.actions().iter().any(|action| action.node == node && action.verb != Verb::Keep);
            assert!(is_planned, "{node} got an order by: {shown}");
        }
        (shown, self.changing_calls())
    }

    async fn up(&self) -> Plan {
        self.run(Extent::Everything, Policy::default()).await.0
    }

    async fn disturb(&mut self, dice: &Dice) {
        let group = &mut self.file.groups[0];
        match dice.roll(8) {
            0 => group.count = dice.pick(&[1, 2, 3]),
            1 => group.motd = dice.pick(&["hello", "welcome"]),
            2 => group.machine = dice.pick(&["small", "large"]),
            3 | 4 => self.settings = dice.pick(&["", "allow_from: 192.0.2.7", "trust: [0.0.0.0/0, 192.0.2.0/24]"]),
            5 => self.lifetime.expires = dice.pick(&[None, Some(1), Some(8)]).map(Duration::from_hours),
            // An administrator removes rules by hand.
            6 => self.cloud.0.model.lock().resources.iter_mut().for_each(|group| drop(group.rules.pop_last())),
            _ if self.cloud.0.model.lock().node("web-1").is_some() => {
                let engine = self.engine(Policy::default());
                let order = NodeOrder { operation: NodeOperation::Stop, nodes: &[name("web-1")].into() };
                engine.lease(&self.file.cluster).await.unwrap();
                let plan = engine.plan_operation(&self.file, order, &Overrides::default()).await.unwrap();
                Box::pin(engine.operate(&self.file, plan, CancellationToken::new())).await.unwrap();
                engine.release().await.unwrap();
                assert!(self.changing_calls().iter().all(|call| call.get("Action") == "StopInstances"));
            }
            _ => {}
        }
    }
}

fn is_in_plan(call: &Parameters, plan: &Plan, had_expiry: bool) -> bool {
    let has_change = |kind, verb, texts: &[&str]| {
        let mut changes = plan.changes().iter().filter(|change| (change.kind, change.verb) == (kind, verb));
        changes.any(|change| texts.iter().all(|text| change.reason.contains(text)))
    };
    let has_action = |verbs: &[Verb]| {
        plan.actions().iter().filter(|action| verbs.contains(&action.verb)).any(|action| {
            let is_machine = action.machine.as_ref().is_some_and(|id| id.as_str() == call.get("InstanceId.1"));
            is_machine || call.0.values().any(|tag| tag == action.node.as_str())
        })
    };
    let rule = ["IpPermissions.1.IpRanges.1.CidrIp", "IpPermissions.1.FromPort"].map(|key| call.get(key));
    match call.get("Action") {
        "RunInstances" => has_action(&[Verb::Create, Verb::Replace]),
        "TerminateInstances" => has_action(&[Verb::Remove, Verb::Replace]),
        "StartInstances" => has_action(&[Verb::Start]),
        "CreateSecurityGroup" | "AuthorizeSecurityGroupIngress" => {
            has_change(ResourceKind::Firewall, ResourceVerb::Add, &rule)
        }
        "RevokeSecurityGroupIngress" => has_change(ResourceKind::Firewall, ResourceVerb::Remove, &rule),
        // A renewal.
        "CreateTags" if had_expiry => call.get("Tag.1.Key") == "muster.expires",
        "CreateTags" | "ModifyInstanceMetadataOptions" => has_change(ResourceKind::Expiry, ResourceVerb::Add, &[]),
        "DeleteTags" => has_change(ResourceKind::Expiry, ResourceVerb::Remove, &[]),
        _ => false,
    }
}

#[test]
#[ignore = "soak long"]
fn every_changing_call_belongs_to_an_entry_of_the_plan() {
    let seen = Mutex::new(BTreeSet::new());
    let seeds = for_seeds(20, async |seed| {
        let (mut cluster, dice) = (Cluster::new(seed), Dice::new(seed));
        for _ in 0..8 {
            for _ in 0..dice.roll(4) {
                cluster.disturb(&dice).await;
            }
            let first = cluster.cloud.0.model.lock().node("web-1");
            let extent = dice.pick(&[Extent::Nodes, Extent::Edits, Extent::Everything, Extent::Everything]);
            let replace = (extent == Extent::Edits && dice.once_in(2)).then(|| name("web-1")).into_iter().collect();
            let policy = Policy { replace, spare: extent == Extent::Nodes, ..Policy::default() };
            let (plan, calls) = Box::pin(cluster.run(extent, policy)).await;
            let had_expiry = first.as_ref().is_some_and(|node| node.tags.contains_key("muster.expires"));
            for call in &calls {
                assert!(is_in_plan(call, &plan, had_expiry), "MUSTER_SEED={seed}: {call:?} is not in: {plan}");
                if first.is_some() && call.get("Action").ends_with("Ingress") {
                    assert_ne!(extent, Extent::Nodes, "MUSTER_SEED={seed}: {plan}");
                    assert!(plan.consent(&BTreeSet::new()).question.is_some(), "MUSTER_SEED={seed}: {plan}");
                }
                seen.lock().insert(call.get("Action").to_owned());
            }
            let next = cluster.plan(&cluster.engine(Policy::default()), extent).await;
            assert!(next.is_empty() || extent == Extent::Nodes, "MUSTER_SEED={seed}: {next}");
        }
    });
    assert!(seeds == 1 || seen.lock().len() == 9, "not all kinds of calls were made: {seen:?}");
}

#[tokio::test(start_paused = true)]
async fn a_first_plan_names_account_region_types_and_open_ports_and_asks_nothing() {
    let mut cluster = Cluster::new(0);
    let first = Box::pin(cluster.up()).await;
    for text in [
        "account 111122223333, region test-1, 2 of type t3.small or t3.medium (spot)",
        "allow TCP 22, TCP 7374 from 0.0.0.0/0 (opens access)",
    ] {
        assert!(first.to_string().contains(text), "{first}");
    }
    assert_eq!(first.consent(&BTreeSet::new()).question, None);
    let empty = Box::pin(cluster.up()).await;
    cluster.settings = "trust: 0.0.0.0/0";
    let opening = Box::pin(cluster.up()).await;
    assert_ne!(opening.hash(), empty.hash());
    assert_eq!(opening.consent(&BTreeSet::new()).question.unwrap(), "The plan above opens access. Carry it out?");
}

#[tokio::test(start_paused = true)]
async fn rules_of_other_people_are_neither_planned_again_nor_removed() {
    let mut cluster = Cluster::new(0);
    cluster.settings = "trust: 192.0.2.0/24";
    Box::pin(cluster.up()).await;
    for group in &mut cluster.cloud.0.model.lock().resources {
        group.rules = group.rules.iter().map(|rule| rule.replace(">muster<", ">by hand<")).collect();
    }
    assert!(Box::pin(cluster.up()).await.is_empty());
    cluster.settings = "";
    assert!(Box::pin(cluster.up()).await.is_empty());
}
