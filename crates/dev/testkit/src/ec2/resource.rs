//! The resources of the model of EC2, and the parameters of calls.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The action after `Describe`, the kind, the list in the response, and the element with the id.
pub(super) const KINDS: [[&str; 4]; 12] = [
    ["Instances", "instance", "reservationSet", "instanceId"],
    ["Volumes", "volume", "volumeSet", "volumeId"],
    ["NetworkInterfaces", "network-interface", "networkInterfaceSet", "networkInterfaceId"],
    ["SpotInstanceRequests", "spot-instances-request", "spotInstanceRequestSet", "spotInstanceRequestId"],
    ["Addresses", "address", "addressesSet", "allocationId"],
    ["SecurityGroups", "security-group", "securityGroupInfo", "groupId"],
    ["KeyPairs", "key-pair", "keySet", "keyPairId"],
    ["Images", "image", "imagesSet", "imageId"],
    ["Subnets", "subnet", "subnetSet", "subnetId"],
    ["RouteTables", "route-table", "routeTableSet", "routeTableId"],
    ["InstanceTypes", "type", "instanceTypeSet", "instanceType"],
    ["InstanceTypeOfferings", "offering", "instanceTypeOfferingSet", "instanceType"],
];
pub(super) const STATE: &str = "instanceState/name";

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Parameters(pub BTreeMap<String, String>);

impl Parameters {
    /// Empty if it is missing.
    pub fn get(&self, key: &str) -> &str {
        self.0.get(key).map_or("", String::as_str)
    }

    /// The values of a key whose `#` is 1, 2 and so on.
    pub fn list(&self, key: &str) -> Vec<&str> {
        (1..=self.0.len())
            .map_while(|number| self.0.get(&key.replace('#', &number.to_string())))
            .map(String::as_str)
            .collect()
    }

    pub(super) fn tags(&self, prefix: &str) -> BTreeMap<String, String> {
        let [keys, values] =
            ["Key", "Value"].map(|part| self.list(&format!("{prefix}Tag.#.{part}")).into_iter().map(str::to_owned));
        keys.zip(values).collect()
    }

    pub(super) fn tags_for(&self, kind: &str) -> BTreeMap<String, String> {
        let at = self.list("TagSpecification.#.ResourceType").iter().position(|own| *own == kind);
        at.map(|at| self.tags(&format!("TagSpecification.{}.", at + 1))).unwrap_or_default()
    }

    pub fn security_groups(&self) -> Vec<&str> {
        [self.list("SecurityGroupId.#"), self.list("NetworkInterface.1.SecurityGroupId.#")].concat()
    }
}

#[derive(Debug, Clone, Default)]
pub struct Resource {
    pub kind: &'static str,
    pub id: String,
    pub tags: BTreeMap<String, String>,
    /// The call that has created an instance.
    pub request: Parameters,
    /// The rules of a security group, in XML.
    pub rules: BTreeSet<String>,
    /// `None`: the account had it from the start.
    pub created: Option<Duration>,
    /// By their path in the XML.
    pub(super) fields: BTreeMap<&'static str, String>,
    /// When an instance has entered its state, and how often it has booted.
    pub(super) changed: Duration,
    pub(super) boots: u32,
}

impl Resource {
    pub fn given(kind: &'static str, id: &str, fields: &[(&'static str, &str)]) -> Self {
        let own = KINDS.iter().find(|known| known[1] == kind).map(|known| (known[3], id));
        let fields = fields.iter().copied().chain(own).map(|(path, value)| (path, value.to_owned())).collect();
        Self { kind, id: id.to_owned(), fields, ..Self::default() }
    }

    pub(super) fn image(id: &str, owner: &str, name: &str, day: &str) -> Self {
        let fields = [
            ("imageOwnerId", owner),
            ("name", name),
            ("creationDate", &format!("{day}T00:00:00.000Z")),
            ("architecture", "x86_64"),
            ("imageState", "available"),
            ("rootDeviceName", "/dev/xvda"),
            ("blockDeviceMapping/item", "<deviceName>/dev/xvda</deviceName><ebs><volumeSize>8</volumeSize></ebs>"),
        ];
        Self::given("image", id, &fields)
    }

    pub fn get(&self, path: &str) -> &str {
        self.fields.get(path).map_or("", String::as_str)
    }

    pub fn set(&mut self, path: &'static str, value: &str) -> &mut Self {
        self.fields.insert(path, value.to_owned());
        self
    }

    pub fn state(&self) -> &str {
        self.get(STATE)
    }

    pub(super) fn is_older(&self, age: Duration, now: Duration) -> bool {
        self.created.is_none_or(|created| created + age <= now)
    }

    pub(super) fn matches(&self, request: &Parameters) -> bool {
        let named = [
            ("ImageId.1", "imageId"),
            ("Owner.1", "imageOwnerId"),
            ("KeyName.1", "keyName"),
            ("InstanceType.1", "instanceType"),
        ];
        let mut filters = request.list("Filter.#.Name").into_iter().zip(1..);
        named.iter().all(|(key, path)| ["", self.get(path)].contains(&request.get(key)))
            && filters.all(|(name, number)| {
                request.list(&format!("Filter.{number}.Value.#")).iter().any(|value| self.has(name, value))
            })
    }

    fn has(&self, filter: &str, wanted: &str) -> bool {
        let value = match (filter, filter.strip_prefix("tag:")) {
            ("tag-key", _) => return self.tags.contains_key(wanted),
            (_, Some(key)) => self.tags.get(key),
            ("state", _) => self.fields.get("imageState"),
            ("instance-state-name", _) => self.fields.get(STATE),
            _ => {
                let name = filter.replace('-', "");
                self.fields.iter().find(|(path, _)| path.eq_ignore_ascii_case(&name)).map(|found| found.1)
            }
        };
        value.is_some_and(|value| wanted.strip_suffix('*').map_or(value == wanted, |start| value.starts_with(start)))
    }

    pub(super) fn xml(&self) -> String {
        let tags =
            self.tags.iter().flat_map(|(key, value)| ["<item><key>", key, "</key><value>", value, "</value></item>"]);
        let mut parts: Vec<String> = self.fields.iter().map(|(path, value)| element(path, value)).collect();
        parts.push(element("tagSet", &tags.collect::<String>()));
        parts.push(element("ipPermissions", &self.rules.iter().cloned().collect::<String>()));
        element("item", &parts.concat())
    }
}

pub(super) fn element(path: &str, contents: &str) -> String {
    path.rsplit('/').fold(contents.to_owned(), |inner, name| format!("<{name}>{inner}</{name}>"))
}
