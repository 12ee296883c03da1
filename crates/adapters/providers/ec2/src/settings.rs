//! Reads the settings `ec2:` of a cluster or group. They may be a resource section of Occopus, whose keys are accepted too.

use muster_cloud::{AuthData, OpenPorts};
use muster_doc::read::{Field, Findings, MapReader};
use muster_doc::{Diagnostic, Tree, codes};
use muster_provider::SettingKind::{Choice, Flag, Mapping, Number, Text, Texts};
use muster_provider::{ProviderError, Tags};
use muster_provider::{Setting, SettingKeys};
use muster_types::{ByteSize, parse_network};

use crate::Result;

const CPU_CREDITS: [&str; 2] = ["standard", "unlimited"];

pub(crate) const KEYS: SettingKeys = SettingKeys {
    documented: &[
        Setting::new("region", Text, r#""eu-central-1""#, "The region, for the life of the cluster"),
        Setting::new("profile", Text, r#""lab""#, "A profile in `~/.aws`"),
        Setting::new("endpoint", Text, r#""https://ec2.example.org""#, "The URL of the API"),
        Setting::new("allow_from", Texts, r#"["192.0.2.0/24"]"#, "Networks that may reach sshd and the agents"),
        Setting::new("trust", Texts, r#"["10.0.0.0/8"]"#, "Networks that may reach all ports"),
        Setting::new("jump", Text, r#""ops@gate.example.org""#, "Jump hosts, as in `ssh -J`"),
        Setting::new("bucket", Text, r#""lab-programs""#, "A bucket of S3 from which machines download the agent"),
        Setting::new(
            "auth_data",
            Mapping,
            r#"{"match": {"type": "ec2"}, "file": "/etc/auth_data.yaml"}"#,
            "Takes the keys from a file of Occopus",
        ),
        Setting::new("instance_type", Texts, r#""m6i.large""#, "Instance types, in order of preference"),
        Setting::new("subnet", Texts, r#""subnet-0a1b2c3d""#, "Subnets, in order of preference"),
        Setting::new("zone", Texts, r#""eu-central-1a""#, "Availability zones, in order of preference"),
        Setting::new("image", Text, r#""debian-12""#, "Replaces the group's `image` on this provider"),
        Setting::new("disk", Text, r#""30G""#, "The size of the root volume"),
        Setting::new("encrypted", Flag, "false", "Whether the volumes of new machines are encrypted"),
        Setting::new(
            "cpu_credits",
            Choice(&CPU_CREDITS),
            r#""standard""#,
            "Whether a busy machine of a T type is slowed down, or costs more",
        ),
        OpenPorts::SETTING,
        Setting::new("public_ip", Flag, "false", "Whether machines get a public address"),
        Setting::new("security_groups", Texts, r#"["web"]"#, "Security groups besides the cluster's own"),
        Setting::new("spot", Flag, "true", "Whether machines are spot instances"),
        Setting::new("max_price", Number, "0.05", "The highest price of a spot instance, in dollars an hour"),
        Setting::new("instance_profile", Text, r#""lab-nodes""#, "The name or ARN of the machines' instance profile"),
        Setting::new("key_name", Text, r#""ops""#, "A key pair for your own log-ins"),
        Setting::new("tags", Mapping, r#"{"project": "lab"}"#, "Further tags of machines, volumes and interfaces"),
    ],
    hidden: &["type", "name", "regionname", "image_id", "subnet_id", "security_group_ids"],
};

/// Keys that cannot differ between groups.
pub(crate) const OF_THE_CLUSTER: [&str; 9] =
    ["region", "regionname", "endpoint", "profile", "auth_data", "jump", "bucket", "allow_from", "trust"];

#[derive(Debug, Clone, Default)]
pub(crate) struct Settings {
    pub(crate) region: Option<String>,
    pub(crate) endpoint: Option<String>,
    pub(crate) profile: Option<String>,
    pub(crate) auth_data: Option<AuthData>,
    pub(crate) jump: Option<String>,
    /// A bucket of S3 for the agent's program.
    pub(crate) bucket: Option<String>,
    /// Networks that may reach sshd and the agent.
    pub(crate) allow_from: Option<Vec<String>>,
    /// Networks that may reach all ports, such as that of the cluster's other nodes.
    pub(crate) trust: Vec<String>,
    pub(crate) image: Option<String>,
    /// Alternatives in the order of preference, as are zones and subnets.
    pub(crate) instance_types: Vec<String>,
    pub(crate) zones: Vec<String>,
    pub(crate) subnets: Vec<String>,
    pub(crate) security_groups: Vec<String>,
    /// `None`: as the subnet says.
    pub(crate) public_ip: Option<bool>,
    pub(crate) spot: bool,
    pub(crate) max_price: Option<f64>,
    pub(crate) disk: Option<ByteSize>,
    /// `None`: as `Region::encrypts` decides.
    pub(crate) encrypted: Option<bool>,
    /// `None`: the account's default.
    pub(crate) cpu_credits: Option<&'static str>,
    pub(crate) open: OpenPorts,
    pub(crate) key_name: Option<String>,
    pub(crate) instance_profile: Option<String>,
    pub(crate) tags: Tags,
    /// Machines get the defaults of Occopus: no name, the default security group, and the metadata settings of their image.
    pub(crate) is_occopus: bool,
}

/// The settings of a group, with those of the cluster as defaults.
pub(crate) fn merged(cluster: Option<&Tree>, group: Option<&Tree>) -> Result<Settings> {
    let failed = |message: &str| ProviderError::permanent("read the settings", message);
    let differs = |key: &&str| {
        let own = group.and_then(|group| group.get(key));
        own.is_some_and(|own| {
            cluster
                .and_then(|all| all.get(key))
                .is_none_or(|all| all.as_str() != own.as_str() || own.as_str().is_none() && !all.same(own))
        })
    };
    if let Some(key) = OF_THE_CLUSTER.into_iter().find(differs) {
        return Err(
            failed(&format!("`{key}` cannot be set for one group")).hint("move it to `ec2:` at the top of the file")
        );
    }
    let both = cluster.zip(group).map(|(cluster, group)| cluster.merged(group));
    let (settings, found) = read(both.as_ref().or(group).or(cluster));
    found
        .iter()
        .find(|found| found.is_error())
        .map_or(Ok(settings), |found| Err(failed(&found.message).hint(&found.hint)))
}

pub(crate) fn read(block: Option<&Tree>) -> (Settings, Vec<Diagnostic>) {
    let mut out = Findings::default();
    let map =
        block.filter(|block| !block.is_null()).and_then(|block| MapReader::new(block, "the provider `ec2`", &mut out));
    (map.map(|map| read_map(map, &mut out)).unwrap_or_default(), out.diagnostics)
}

fn read_map(mut map: MapReader<'_>, out: &mut Findings) -> Settings {
    // The label of a resource section only selects credentials.
    map.get("name");
    let mut field = |key| map.field(key).filter(|field| !field.tree.is_null());
    let max_price = one(field("max_price"), out);
    let settings = Settings {
        is_occopus: field("type").is_some(),
        region: one(field("region").or(field("regionname")), out),
        endpoint: one(field("endpoint"), out),
        profile: one(field("profile"), out),
        auth_data: field("auth_data").and_then(|field| AuthData::read(field.tree, out)),
        jump: one(field("jump"), out),
        bucket: one(field("bucket"), out),
        allow_from: field("allow_from").map(|field| networks(&field, out)),
        trust: field("trust").map(|field| networks(&field, out)).unwrap_or_default(),
        image: one(field("image").or(field("image_id")), out),
        instance_types: several(field("instance_type"), out),
        zones: several(field("zone"), out),
        subnets: several(field("subnet").or(field("subnet_id")), out),
        security_groups: several(field("security_groups").or(field("security_group_ids")), out),
        public_ip: one(field("public_ip"), out),
        spot: one(field("spot"), out).unwrap_or(max_price.is_some()),
        max_price,
        disk: field("disk").and_then(|field| disk(&field, out)),
        encrypted: one(field("encrypted"), out),
        cpu_credits: field("cpu_credits").and_then(|field| field.choice(&CPU_CREDITS.map(|word| (word, word)), out)),
        open: field("open").map(|field| OpenPorts::read(field.tree, out)).unwrap_or_default(),
        key_name: one(field("key_name"), out),
        instance_profile: one(field("instance_profile"), out),
        tags: field("tags").map(|field| tags(&field, out)).unwrap_or_default(),
    };
    map.finish(out);
    settings
}

fn one<T: muster_doc::read::Read>(field: Option<Field<'_>>, out: &mut Findings) -> Option<T> {
    T::read(&field?, out)
}

fn several(field: Option<Field<'_>>, out: &mut Findings) -> Vec<String> {
    field.map(|field| field.list(true, out)).unwrap_or_default()
}

fn disk(field: &Field<'_>, out: &mut Findings) -> Option<ByteSize> {
    const HINT: &str = "write a size with its unit, such as 30G";
    let size: ByteSize = field.parsed(codes::READ_TYPE, HINT, out)?;
    if size.0 < 1 << 30 {
        field.wrong("at least 1G", HINT, out);
    }
    Some(size)
}

fn networks(field: &Field<'_>, out: &mut Findings) -> Vec<String> {
    let mut networks = Vec::new();
    for item in field.items(true, out) {
        match item.tree.as_str().and_then(network) {
            Some(network) => networks.push(network),
            None => item.wrong("an IPv4 address or network", "write one such as 192.0.2.0/24", out),
        }
    }
    networks
}

/// In the form in which EC2 lists it.
fn network(text: &str) -> Option<String> {
    parse_network(text).filter(|network| network.addr().is_ipv4()).map(|network| network.trunc().to_string())
}

fn tags(field: &Field<'_>, out: &mut Findings) -> Tags {
    let mut tags = Tags::new();
    for (key, value) in MapReader::new(field.tree, "`tags`", out).map(|map| map.entries()).unwrap_or_default() {
        if key.text.starts_with("muster.") || key.text.starts_with("aws:") {
            let found =
                Diagnostic::error(codes::NAME, format!("the tag `{}` is reserved", key.text), "choose another name");
            out.push(found.at(key.span, "reserved"));
        }
        let value = one((!value.is_null()).then(|| Field::new(&key.text, value)), out);
        tags.insert(key.text.clone(), value.unwrap_or_default());
    }
    tags
}
