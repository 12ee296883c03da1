//! Reads the settings `openstack:` of a cluster or a group, which may also be a resource section of Occopus.

use std::net::Ipv4Addr;

use muster_cloud::{AuthData, OpenPorts};
use muster_doc::read::{Field, Findings, MapReader, Read, int};
use muster_doc::{Diagnostic, Tree, codes, scalar};
use muster_provider::SettingKind::{Flag, Text, Texts};
use muster_provider::{Setting, SettingKeys};
use muster_types::{ByteSize, parse_network};
use serde::{Deserialize, Serialize};

pub(crate) const KEYS: SettingKeys = SettingKeys {
    documented: &[
        Setting::new("cloud", Text, r#""campus""#, "The entry of `clouds.yaml`"),
        Setting::new("region", Text, r#""RegionOne""#, "The region"),
        Setting::new("jump", Text, r#""ops@gate.example.org""#, "Jump hosts, as in `ssh -J`"),
        Setting::new("allow_from", Texts, r#"["192.0.2.0/24"]"#, "Networks that may reach sshd and the agents"),
        Setting::new("image", Text, r#""debian-12""#, "The image, for groups without their own"),
        Setting::new("flavor", Text, r#""m1.small""#, "The flavor, for groups without a name in `size`"),
        Setting::new("network", Texts, r#""private""#, "Networks; the node's address is in the first"),
        Setting::new("floating_ip", Text, r#""reuse""#, "`true`, `false`, `reuse`, or an address of the project"),
        Setting::new("floating_ip_pool", Text, r#""public""#, "The external network"),
        Setting::new("security_groups", Texts, r#"["web"]"#, "Security groups besides the cluster's own"),
        OpenPorts::SETTING,
        Setting::new("key_name", Text, r#""ops""#, "A key pair for your own log-ins"),
        Setting::new("availability_zone", Text, r#""nova""#, "The availability zone"),
        Setting::new("config_drive", Flag, "true", "For networks without a metadata service"),
        Setting::new("volume_size", Text, r#""40G""#, "Boots from a volume of this size; 0 chooses the size"),
        Setting::new("volume_type", Text, r#""ssd""#, "The type of that volume"),
        Setting::new("volume_persist", Flag, "true", "Whether that volume stays when the node is removed"),
    ],
    hidden: &[
        "type",
        "name",
        "tenant_name",
        "region_name",
        "endpoint",
        "project_id",
        "user_domain_name",
        "auth_data",
        "network_id",
        "server_name",
        "image_id",
        "flavor_name",
    ],
};

pub(crate) const GIB: u64 = 1 << 30;

/// Keys that apply to the whole cluster, so that a group cannot have another value.
pub(crate) const CLUSTER_KEYS: [&str; 5] = ["cloud", "region", "jump", "allow_from", "auth_data"];

#[derive(Clone, Default)]
pub(crate) struct Settings {
    pub(crate) account: AccountSettings,
    pub(crate) jump: Option<String>,
    /// Networks that may connect to ssh and to the agents.
    pub(crate) allow_from: Option<Vec<String>>,
    pub(crate) server: ServerSettings,
}

/// Selects the cloud and the credentials. Contains no secret.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct AccountSettings {
    pub(crate) cloud: Option<String>,
    pub(crate) region: Option<String>,
    /// This field and the following ones come from files of Occopus.
    pub(crate) endpoint: Option<String>,
    pub(crate) project_id: Option<String>,
    pub(crate) user_domain_name: Option<String>,
    pub(crate) auth_data: Option<AuthData>,
}

/// Everything is named by its name or by its id.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct ServerSettings {
    pub(crate) name: Option<String>,
    pub(crate) image: Option<String>,
    pub(crate) flavor: Option<String>,
    /// The node's address is in the first one.
    pub(crate) networks: Vec<String>,
    pub(crate) security_groups: Vec<String>,
    pub(crate) open: OpenPorts,
    pub(crate) key_name: Option<String>,
    pub(crate) availability_zone: Option<String>,
    pub(crate) config_drive: bool,
    pub(crate) floating_ip: FloatingIp,
    pub(crate) floating_ip_pool: Option<String>,
    /// 0: as large as the image and the flavor require.
    pub(crate) volume_gib: Option<u64>,
    pub(crate) volume_type: Option<String>,
    pub(crate) volume_persist: bool,
    pub(crate) is_occopus: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum FloatingIp {
    /// A new one, if the network has a router to an external network and the cluster has no jump host.
    #[default]
    Automatic,
    None,
    New,
    /// An unused one of the project, or else a new one.
    Reuse,
    /// This address of the project.
    Address(Ipv4Addr),
}

/// Reads the settings, and reports all errors.
pub(crate) fn read(block: Option<&Tree>) -> (Settings, Vec<Diagnostic>) {
    let mut out = Findings::default();
    let map = block.filter(|block| !block.is_null()).and_then(|block| MapReader::new(block, "`openstack`", &mut out));
    let Some(map) = map else { return (Settings::default(), out.diagnostics) };
    let is_occopus = block.and_then(|block| block.get("type")).and_then(Tree::as_str) == Some("nova");
    let mut reader = Reader { map, out, is_occopus };
    let settings = Settings {
        account: reader.account(),
        jump: reader.value("jump"),
        allow_from: reader.allow_from(),
        server: reader.server(),
    };
    reader.map.finish(&mut reader.out);
    (settings, reader.out.diagnostics)
}

struct Reader<'t> {
    map: MapReader<'t>,
    out: Findings,
    is_occopus: bool,
}

impl<'t> Reader<'t> {
    /// An empty value counts as a missing key: the tutorials of Occopus leave many empty.
    fn field(&mut self, key: &'t str) -> Option<Field<'t>> {
        self.map.field(key).filter(|field| !field.tree.is_null() && field.tree.as_str() != Some(""))
    }

    fn value<T: Read>(&mut self, key: &'t str) -> Option<T> {
        T::read(&self.field(key)?, &mut self.out)
    }

    /// The value of a key that only resource sections of Occopus have.
    fn occopus<T: Read>(&mut self, key: &'t str) -> Option<T> {
        self.is_occopus.then(|| self.value(key)).flatten()
    }

    fn account(&mut self) -> AccountSettings {
        for ignored in ["type", "name", "tenant_name"] {
            self.occopus::<Tree>(ignored);
        }
        AccountSettings {
            cloud: self.value("cloud"),
            region: self.value("region").or(self.occopus("region_name")),
            endpoint: self.occopus("endpoint"),
            project_id: self.occopus("project_id"),
            user_domain_name: self.occopus("user_domain_name"),
            auth_data: self.occopus("auth_data").and_then(|tree: Tree| AuthData::read(&tree, &mut self.out)),
        }
    }

    fn server(&mut self) -> ServerSettings {
        let floating_ip_pool: Option<String> = self.value("floating_ip_pool");
        let mut networks: Vec<String> = self.occopus("network_id").into_iter().collect();
        networks.extend(self.map.list::<String>("network", true, &mut self.out));
        let groups = self.field("security_groups").map(|field| field.items(true, &mut self.out)).unwrap_or_default();
        let groups = groups.iter().filter(|group| !group.tree.is_null());
        let volume_persist = match self.occopus::<String>("volume_persist") {
            Some(text) => ["true", "yes", "on"].contains(&text.to_lowercase().as_str()),
            None => self.value("volume_persist").unwrap_or(false),
        };
        ServerSettings {
            security_groups: groups.filter_map(|group| String::read(group, &mut self.out)).collect(),
            name: self.occopus("server_name"),
            image: self.value("image").or(self.occopus("image_id")),
            flavor: self.value("flavor").or(self.occopus("flavor_name")),
            networks,
            open: self.field("open").map(|field| OpenPorts::read(field.tree, &mut self.out)).unwrap_or_default(),
            key_name: self.value("key_name"),
            availability_zone: self.value("availability_zone"),
            config_drive: self.value("config_drive").unwrap_or(false),
            floating_ip: self.floating_ip(floating_ip_pool.as_deref()),
            floating_ip_pool,
            volume_gib: self.volume_gib(),
            volume_type: self.value("volume_type"),
            volume_persist,
            is_occopus: self.is_occopus,
        }
    }

    fn floating_ip(&mut self, pool: Option<&str>) -> FloatingIp {
        if self.is_occopus {
            // Occopus ignores the value, even `no`.
            let is_wanted = self.map.get("floating_ip").is_some() || pool.is_some();
            return if is_wanted { FloatingIp::Reuse } else { FloatingIp::None };
        }
        let Some(field) = self.field("floating_ip") else {
            return pool.map_or(FloatingIp::Automatic, |_| FloatingIp::New);
        };
        let text = field.tree.as_str().unwrap_or_default();
        match (scalar::bool(text), text.parse()) {
            (Some(true), _) => FloatingIp::New,
            (Some(false), _) => FloatingIp::None,
            (_, Ok(address)) => FloatingIp::Address(address),
            _ if text == "reuse" => FloatingIp::Reuse,
            _ => {
                let hint = "write `floating_ip: true` for a new address";
                field.wrong("true, false, reuse or an IPv4 address", hint, &mut self.out);
                FloatingIp::Automatic
            }
        }
    }

    fn volume_gib(&mut self) -> Option<u64> {
        let field = self.field("volume_size")?;
        let size = match field.tree.as_str().and_then(scalar::int) {
            Some(_) => return int(&field, 0, 1 << 20, &mut self.out)?.try_into().ok(),
            None => field.parsed::<ByteSize>(codes::READ_SIZE, "write a size such as 40G", &mut self.out)?,
        };
        Some(size.0.div_ceil(GIB))
    }

    fn allow_from(&mut self) -> Option<Vec<String>> {
        let items = self.field("allow_from")?.items(true, &mut self.out);
        let networks = items.iter().filter_map(|item| {
            let network = item.tree.as_str().and_then(cidr);
            if network.is_none() {
                item.wrong("an address or a network", "write it as in 192.0.2.0/24", &mut self.out);
            }
            network
        });
        Some(networks.collect())
    }
}

/// An address or a network, in the form in which Neutron returns it.
fn cidr(text: &str) -> Option<String> {
    parse_network(text).map(|network| network.to_string())
}
