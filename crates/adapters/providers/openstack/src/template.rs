//! Looks up what the settings of a group name: image, flavor, networks, security groups, key pair and zone.

use muster_doc::suggest;
use muster_provider::{Finding, ProviderError, Size};
use serde::Deserialize;
use serde_json::Value;

use crate::api::{Api, ApiError, Named, Service, unless};
use crate::floating_ips::Pool;
use crate::resources::Item;
use crate::settings::{FloatingIp, GIB, ServerSettings};

/// The least memory of a flavor that we choose; cloud images do not install packages reliably with less.
const MEMORY_MIB_MIN: u64 = 1024;
/// The least size of a boot volume whose size we choose.
const VOLUME_GIB_MIN: u64 = 10;
const NAMES_SHOWN_MAX: usize = 15;

/// Everything that the servers of a group are made from.
#[derive(Debug)]
pub(crate) struct Template {
    pub(crate) settings: ServerSettings,
    pub(crate) image: Image,
    pub(crate) flavor: Flavor,
    /// At least one.
    pub(crate) networks: Vec<Network>,
    pub(crate) pool: Option<Pool>,
    /// Ids of the user's groups.
    pub(crate) security_groups: Vec<String>,
    pub(crate) volume_gib: Option<u64>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Image {
    pub(crate) id: String,
    name: Option<String>,
    created_at: String,
    min_disk: u64,
    min_ram: u64,
    size: Option<u64>,
    virtual_size: Option<u64>,
}

#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Flavor {
    #[serde(flatten)]
    pub(crate) named: Named,
    pub(crate) vcpus: u32,
    /// In MiB.
    pub(crate) ram: u64,
    /// In GiB; 0 if servers must boot from a volume.
    disk: u64,
}

#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Network {
    #[serde(flatten)]
    pub(crate) named: Named,
    #[serde(rename = "router:external", default)]
    pub(crate) is_external: bool,
    #[serde(default)]
    shared: bool,
    project_id: Option<String>,
    port_security_enabled: Option<bool>,
}

/// All problems of a template; at least one. The operation of each is the topic in the preflight report.
pub(crate) type Problems = Vec<ProviderError>;

impl Template {
    pub(crate) async fn resolve(api: &Api, settings: ServerSettings, size: &Size) -> Result<Self, Problems> {
        let (image, networks, groups, key, zone) = tokio::join!(
            image(api, settings.image.as_deref()),
            networks(api, &settings),
            security_groups(api, &settings),
            check_key(api, settings.key_name.as_deref()),
            check_zone(api, settings.availability_zone.as_deref()),
        );
        let flavor = flavor(api, &settings, size, image.as_ref().unwrap_or(&Image::default())).await;
        match (image, flavor, networks, groups, key, zone) {
            (Ok(image), Ok(flavor), Ok((networks, pool)), Ok(security_groups), Ok(()), Ok(())) => {
                let volume_gib = volume_gib(api, &settings, &image, &flavor).await.map_err(|error| vec![error])?;
                Ok(Self { settings, image, flavor, networks, pool, security_groups, volume_gib })
            }
            (image, flavor, networks, groups, key, zone) => {
                let problems = [image.err(), flavor.err(), networks.err(), groups.err(), key.err(), zone.err()];
                Err(problems.into_iter().flatten().collect())
            }
        }
    }

    /// What was chosen, for the preflight report.
    pub(crate) fn findings(&self) -> [Finding; 3] {
        let Self { image, flavor, .. } = self;
        let disk =
            self.volume_gib.map_or(format!("{} GiB disk", flavor.disk), |size| format!("{size} GiB boot volume"));
        let networks: Vec<&str> = self.networks.iter().map(|network| network.named.name.as_str()).collect();
        let floating = if self.pool.is_some() { ", with floating IPs" } else { "" };
        [
            Finding::good("image", format!("{} ({})", image.name.as_deref().unwrap_or_default(), image.id)),
            Finding::good(
                "flavor",
                format!("{}: {} vCPU, {} MiB, {disk}", flavor.named.name, flavor.vcpus, flavor.ram),
            ),
            Finding::good("network", format!("{}{floating}", networks.join(", "))),
        ]
    }
}

impl Image {
    fn disk_gib(&self) -> u64 {
        self.min_disk.max(self.virtual_size.max(self.size).unwrap_or_default().div_ceil(GIB))
    }
}

impl Network {
    /// Neutron refuses security groups on other networks.
    pub(crate) fn has_port_security(&self) -> bool {
        self.port_security_enabled != Some(false)
    }
}

/// The image with this id, or the newest one with this name.
async fn image(api: &Api, wanted: Option<&str>) -> Result<Image, ProviderError> {
    let call = api.call(Service::Glance, "list images", &["images"]).query("status", "active").query("limit", "200");
    if let Some(wanted) = wanted {
        let named: Vec<Image> = call.clone().query("name", wanted).list("images").await?;
        if let Some(newest) = named.into_iter().max_by_key(|image| image.created_at.clone()) {
            return Ok(newest);
        }
        // Unlike lists, this finds hidden images and those of the community.
        let by_id = api.call(Service::Glance, "read the image", &["images", wanted]);
        if let Some(response) = unless(&[400, 404], by_id.send().await)? {
            return Ok(serde_json::from_slice(&response.body).map_err(|error| ApiError::unreadable("image", &error))?);
        }
    }
    let all: Vec<Image> = call.list("images").await?;
    let names: Vec<&str> = all.iter().filter_map(|image| image.name.as_deref()).collect();
    Err(match wanted {
        Some(wanted) => not_found("image", wanted, &names),
        None => ProviderError::permanent("image", "the group has no image")
            .hint(format!("set `image` to one of: {}", shown(&names))),
    })
}

/// The flavor that is named, or the smallest one with enough resources.
async fn flavor(api: &Api, settings: &ServerSettings, size: &Size, image: &Image) -> Result<Flavor, ProviderError> {
    let all: Vec<Flavor> = api.call(Service::Nova, "list flavors", &["flavors", "detail"]).list("flavors").await?;
    let holds_image = |flavor: &Flavor| {
        flavor.ram >= image.min_ram
            && (flavor.disk == 0 || flavor.disk >= image.disk_gib() || settings.volume_gib.is_some())
    };
    let too_small =
        |message| ProviderError::permanent("flavor", message).hint("`openstack flavor list` shows the sizes");
    if let Some(wanted) = &settings.flavor {
        let flavor = select("flavor", wanted, &all, |flavor| &flavor.named)?;
        let needs = format!("{} MiB of memory and {} GiB of disk", image.min_ram, image.disk_gib());
        let message = format!("`{wanted}` is too small for the image, which needs {needs}");
        return if holds_image(flavor) { Ok(flavor.clone()) } else { Err(too_small(message)) };
    }
    let memory = size.memory.map_or(0, |memory| memory.0.div_ceil(1 << 20)).max(MEMORY_MIB_MIN);
    let cpus = size.cpus.unwrap_or(1.0);
    let fitting = all.into_iter().filter(|one| holds_image(one) && one.ram >= memory && f64::from(one.vcpus) >= cpus);
    fitting
        .min_by_key(|flavor| (flavor.vcpus, flavor.ram, flavor.disk == 0, flavor.disk))
        .ok_or_else(|| too_small(format!("no flavor has {cpus} CPUs, {memory} MiB of memory and room for the image")))
}

async fn volume_gib(
    api: &Api,
    settings: &ServerSettings,
    image: &Image,
    flavor: &Flavor,
) -> Result<Option<u64>, ProviderError> {
    let has_cinder = api.session().await?.urls.contains_key(&Service::Cinder);
    // Occopus ignores `volume_persist` without a size.
    let is_implied = settings.volume_type.is_some() || settings.volume_persist && !settings.is_occopus;
    let refuse = |message: String, hint| Err(ProviderError::permanent("volume", message).hint(hint));
    match settings.volume_gib {
        None if !is_implied && (flavor.disk > 0 || !has_cinder) => Ok(None),
        _ if !has_cinder => {
            refuse("the cloud has no block storage (Cinder)".to_owned(), "remove the `volume_` settings")
        }
        None | Some(0) => Ok(Some(image.disk_gib().max(flavor.disk).max(VOLUME_GIB_MIN))),
        Some(size) if size < image.disk_gib() => {
            refuse(format!("the image needs {} GiB, not {size}", image.disk_gib()), "increase `volume_size`")
        }
        size => Ok(size),
    }
}

async fn networks(api: &Api, settings: &ServerSettings) -> Result<(Vec<Network>, Option<Pool>), ProviderError> {
    let all: Vec<Network> = api.call(Service::Neutron, "list networks", &["networks"]).list("networks").await?;
    let named = settings.networks.iter().map(|name| select("network", name, &all, |network| &network.named).cloned());
    let mut chosen = named.collect::<Result<Vec<_>, _>>()?;
    if chosen.is_empty() {
        let project = Some(api.project().await?);
        let mut usable: Vec<&Network> =
            all.iter().filter(|one| one.project_id == project && !one.is_external).collect();
        if usable.is_empty() {
            usable = all.iter().filter(|network| network.shared).collect();
        }
        let none = "create a network with a subnet and a router, as the cloud's documentation describes";
        chosen.push(only("network", &usable, none)?.clone());
    }
    let pool = pool(api, settings, &chosen[0], &all).await?;
    Ok((chosen, pool.map(|network| Pool { network, choice: settings.floating_ip })))
}

/// The id of the external network from which the nodes get floating IPs.
async fn pool(
    api: &Api,
    settings: &ServerSettings,
    network: &Network,
    all: &[Network],
) -> Result<Option<String>, ProviderError> {
    if settings.floating_ip == FloatingIp::None || network.is_external {
        return Ok(None);
    }
    let external: Vec<&Network> = all.iter().filter(|network| network.is_external).collect();
    if let Some(name) = &settings.floating_ip_pool {
        return Ok(Some(select("external network", name, &external, |network| &network.named)?.named.id.clone()));
    }
    let routers = api.call(Service::Neutron, "list routers", &["routers"]).list::<Value>("routers").await;
    let routers = unless(&[403, 404], routers)?.unwrap_or_default();
    let ports = api.call(Service::Neutron, "list ports", &["ports"]).query("network_id", &network.named.id);
    let ports: Vec<Item> = ports.query("fields", "id").query("fields", "device_id").list("ports").await?;
    let mut connected = routers.iter().filter(|router| ports.iter().any(|port| router["id"] == port.device_id));
    let gateway = connected.find_map(|router| router["external_gateway_info"]["network_id"].as_str());
    if gateway.is_some() || settings.floating_ip == FloatingIp::Automatic {
        return Ok(gateway.map(str::to_owned));
    }
    // The router may belong to another project.
    let none = "the cloud has no floating IPs: remove `floating_ip`, and reach the nodes directly or through `jump`";
    Ok(Some(only("floating_ip_pool", &external, none)?.named.id.clone()))
}

async fn security_groups(api: &Api, settings: &ServerSettings) -> Result<Vec<String>, ProviderError> {
    if settings.security_groups.is_empty() && !settings.is_occopus {
        return Ok(Vec::new());
    }
    let call = api.call(Service::Neutron, "list security groups", &["security-groups"]);
    let own: Vec<Named> = call.clone().query("project_id", &api.project().await?).list("security_groups").await?;
    if settings.security_groups.is_empty() {
        // Nova gives this group to the servers of Occopus.
        return Ok(own.into_iter().filter(|group| group.name == "default").map(|group| group.id).collect());
    }
    // Other projects may share groups with the same names as ours.
    let visible: Vec<Named> = call.list("security_groups").await?;
    let id = |name, groups| select("security group", name, groups, |group: &Named| group).map(|group| group.id.clone());
    settings.security_groups.iter().map(|name| id(name, &own).or_else(|_| id(name, &visible))).collect()
}

async fn check_key(api: &Api, wanted: Option<&str>) -> Result<(), ProviderError> {
    let Some(wanted) = wanted else { return Ok(()) };
    let keys: Vec<Value> = api.call(Service::Nova, "list key pairs", &["os-keypairs"]).read("keypairs").await?;
    let names: Vec<&str> = keys.iter().filter_map(|key| key["keypair"]["name"].as_str()).collect();
    if names.contains(&wanted) { Ok(()) } else { Err(not_found("key pair", wanted, &names)) }
}

async fn check_zone(api: &Api, wanted: Option<&str>) -> Result<(), ProviderError> {
    let Some(wanted) = wanted else { return Ok(()) };
    let call = api.call(Service::Nova, "list availability zones", &["os-availability-zone"]);
    let zones: Vec<Value> = call.read("availabilityZoneInfo").await?;
    let available = zones.iter().filter(|zone| zone["zoneState"]["available"] == true);
    let names: Vec<&str> = available.filter_map(|zone| zone["zoneName"].as_str()).collect();
    if names.contains(&wanted) { Ok(()) } else { Err(not_found("availability zone", wanted, &names)) }
}

/// Finds an item by its id or by its name, which must be unique.
fn select<'a, T>(
    noun: &'static str,
    wanted: &str,
    all: &'a [T],
    named: fn(&T) -> &Named,
) -> Result<&'a T, ProviderError> {
    if let Some(item) = all.iter().find(|item| named(item).id == wanted) {
        return Ok(item);
    }
    match all.iter().filter(|item| named(item).name == wanted).collect::<Vec<_>>().as_slice() {
        [] => Err(not_found(noun, wanted, &all.iter().map(|item| named(item).name.as_str()).collect::<Vec<_>>())),
        [item] => Ok(item),
        several => {
            let ids: Vec<&str> = several.iter().map(|item| named(item).id.as_str()).collect();
            Err(ProviderError::permanent(noun, format!("{} {noun}s have the name `{wanted}`", ids.len()))
                .hint(format!("write one of their ids instead: {}", shown(&ids))))
        }
    }
}

/// The default for the setting `key`, if there is exactly one candidate.
fn only<'a>(key: &str, candidates: &[&'a Network], hint_if_none: &str) -> Result<&'a Network, ProviderError> {
    let names: Vec<&str> = candidates.iter().map(|network| network.named.name.as_str()).collect();
    let (message, hint) = match candidates {
        [network] => return Ok(network),
        [] => (format!("the project has no network that can serve as `{key}`"), hint_if_none.to_owned()),
        _ => (
            format!("several networks are possible: {}", shown(&names)),
            format!("choose one, as in `openstack: {{ {key}: {} }}`", names[0]),
        ),
    };
    Err(ProviderError::permanent("network", message).hint(hint))
}

fn not_found(noun: &'static str, wanted: &str, names: &[&str]) -> ProviderError {
    let hint = match suggest::closest(wanted, names.iter().copied()) {
        Some(closest) => format!("did you mean `{closest}`?"),
        None if names.is_empty() => "the project has none; create it, or remove the setting".to_owned(),
        None => format!("use one of: {}", shown(names)),
    };
    ProviderError::permanent(noun, format!("there is no {noun} `{wanted}`")).hint(hint)
}

fn shown(names: &[&str]) -> String {
    match names.split_at_checked(NAMES_SHOWN_MAX) {
        Some((first, rest)) if !rest.is_empty() => format!("{}, and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}
