//! A model of EC2 with its delays, limits and faults. It takes the time as an argument, so it also runs in simulated time.

mod addresses;
mod instances;
mod orders;
mod resource;
mod server;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub use resource::{Parameters, Resource};
pub use server::Ec2Server;

/// The contents of a response, or the code of an error.
type Answer = Result<String, String>;

pub struct Ec2 {
    pub resources: Vec<Resource>,
    /// How often each action was called.
    pub calls: BTreeMap<String, usize>,
    /// All calls, in order.
    pub requests: Vec<Parameters>,
    /// The duration of each change of an instance's state.
    pub boot: Duration,
    /// How long the id of a new resource is unknown. Lists lack it for twice as long.
    pub hidden: Duration,
    /// Whether `RunInstances` allows five calls at once, and then two a second.
    pub limits_rate: bool,
    /// Pairs such as `t3.small test-1a` without capacity.
    pub full: BTreeSet<String>,
    /// Actions that the credentials do not allow.
    pub forbidden: BTreeSet<&'static str>,
    pub account: &'static str,
    pub quota: usize,
    now: Duration,
    /// When the bucket of `RunInstances` is full again.
    refilled: Duration,
    ids: u32,
}

impl Default for Ec2 {
    fn default() -> Self {
        let mut resources = vec![
            Resource::given("security-group", "sg-default", &[("groupName", "default"), ("vpcId", "vpc-1")]),
            Resource::given("key-pair", "key-1", &[("keyName", "laptop")]),
            Resource::image("ami-new", "136693071363", "debian-12-amd64-20260202-2", "2026-02-02"),
            Resource::image("ami-old", "136693071363", "debian-12-amd64-20250101-1", "2025-01-01"),
            Resource::image("ami-imitation", "999999999999", "debian-12-amd64-20260303-3", "2026-03-03"),
        ];
        for (id, zone) in [("subnet-a", "test-1a"), ("subnet-b", "test-1b")] {
            let fields = [
                ("availabilityZone", zone),
                ("vpcId", "vpc-1"),
                ("defaultForAz", "true"),
                ("availableIpAddressCount", "100"),
            ];
            resources.push(Resource::given("subnet", id, &fields));
            resources
                .extend(["t3.small", "t3.medium"].map(|name| Resource::given("offering", name, &[("location", zone)])));
        }
        resources.extend(
            ["t3.small", "t3.medium", "m6i.large"]
                .map(|name| Resource::given("type", name, &[("vCpuInfo/defaultVCpus", "2")])),
        );
        Self {
            resources,
            calls: BTreeMap::new(),
            requests: Vec::new(),
            boot: Duration::ZERO,
            hidden: Duration::ZERO,
            limits_rate: false,
            full: BTreeSet::new(),
            forbidden: BTreeSet::new(),
            account: "111122223333",
            quota: 256,
            now: Duration::ZERO,
            refilled: Duration::ZERO,
            ids: 0,
        }
    }
}

impl Ec2 {
    /// Returns the status and the body of the response. Also answers for STS and Service Quotas.
    pub fn call(&mut self, now: Duration, body: &[u8]) -> (u16, String) {
        self.advance(now);
        if body.starts_with(b"{") {
            return (200, format!(r#"{{"Quota":{{"Value":{}.0}}}}"#, self.quota));
        }
        let parameters = Parameters(form_urlencoded::parse(body).into_owned().collect());
        let action = parameters.get("Action");
        *self.calls.entry(action.to_owned()).or_default() += 1;
        self.requests.push(parameters.clone());
        let answer = match action {
            _ if self.forbidden.contains(action) => Err("UnauthorizedOperation".to_owned()),
            _ if parameters.get("DryRun") == "true" => Err("DryRunOperation".to_owned()),
            "GetCallerIdentity" => Ok(format!("<Account>{}</Account>", self.account)),
            "RunInstances" => self.run_instance(&parameters),
            _ if action.starts_with("Describe") => self.describe(&parameters),
            _ => self.order(&parameters),
        };
        answer.map_or_else(
            |code| Self::error(&code),
            |contents| (200, format!("<{action}Response>{contents}</{action}Response>")),
        )
    }

    pub fn error(code: &str) -> (u16, String) {
        let status = match code {
            "RequestLimitExceeded" => 503,
            "InternalError" | "InsufficientInstanceCapacity" => 500,
            _ => 400,
        };
        (
            status,
            format!(
                "<Response><Errors><Error><Code>{code}</Code><Message>as ordered</Message></Error></Errors></Response>"
            ),
        )
    }

    /// Instances that nobody has terminated.
    pub fn instances(&self) -> impl Iterator<Item = &Resource> {
        self.resources
            .iter()
            .filter(|found| found.kind == "instance" && !matches!(found.state(), "shutting-down" | "terminated"))
    }

    /// The instance of a node.
    pub fn node(&self, name: &str) -> Option<Resource> {
        self.instances().find(|found| found.tags.get("muster.name").is_some_and(|own| own == name)).cloned()
    }

    /// The ids of everything that calls have created, with tags or without, and that still exists.
    pub fn leftovers(&self) -> Vec<String> {
        let left = self.resources.iter().filter(|found| found.created.is_some() && found.state() != "terminated");
        left.map(|found| found.id.clone()).collect()
    }

    /// Announces the end of a spot instance.
    pub fn interrupt(&mut self, instance: &str) {
        let mut requests = self.resources.iter_mut().filter(|found| found.kind == "spot-instances-request");
        requests
            .find(|found| found.get("instanceId") == instance)
            .expect("it is a spot instance")
            .set("status/code", "marked-for-termination");
    }

    /// As calls with an id see it.
    pub fn find(&mut self, id: &str) -> Result<&mut Resource, String> {
        let (now, hidden) = (self.now, self.hidden);
        let found = self.resources.iter_mut().find(|found| found.id == id && found.is_older(hidden, now));
        let kind = if id.starts_with("sg-") { "Group" } else { "InstanceID" };
        found.ok_or_else(|| format!("Invalid{kind}.NotFound"))
    }

    fn add(&mut self, kind: &'static str, prefix: &str, request: &Parameters) -> &mut Resource {
        self.ids += 1;
        let empty = Resource::given(kind, &format!("{prefix}-{:08x}", self.ids), &[]);
        self.resources.push(Resource { created: Some(self.now), tags: request.tags_for(kind), ..empty });
        self.resources.last_mut().expect("it was just added")
    }

    fn describe(&self, request: &Parameters) -> Answer {
        let [_, kind, set, _] =
            resource::KINDS.iter().find(|kind| kind[0] == &request.get("Action")[8..]).ok_or("InvalidAction")?;
        let visible =
            self.resources.iter().filter(|found| found.kind == *kind && found.is_older(self.hidden * 2, self.now));
        let items: Vec<String> = visible.filter(|found| found.matches(request)).map(Resource::xml).collect();
        if *kind == "instance" {
            return Ok(format!("<{set}><item><instancesSet>{}</instancesSet></item></{set}>", items.concat()));
        }
        if *kind == "type" && items.is_empty() {
            return Err("InvalidInstanceType".to_owned());
        }
        // Short pages, so that clients must follow them.
        let first = request.get("NextToken").parse().unwrap_or(0);
        let next =
            if first + 3 < items.len() { format!("<nextToken>{}</nextToken>", first + 3) } else { String::new() };
        Ok(format!("<{set}>{}</{set}>{next}", items.into_iter().skip(first).take(3).collect::<String>()))
    }
}
