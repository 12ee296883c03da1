//! Looks up instance types, images, subnets and security groups, each once for all machines.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use muster_aws::Xml;
use muster_provider::{MachineBatch, ProviderError, Size};
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use crate::Result;
use crate::api::Answer;
use crate::instances::AGENT_TAG;
use crate::query::{Query, tags_of};
use crate::region::Region;
use crate::settings::Settings;

pub(crate) const DEFAULT_IMAGE: &str = "debian-12";
/// On built images: the name of their base.
pub(crate) const BASE_TAG: &str = "muster.image";
/// Followed by a number, since values are limited to 256 characters.
pub(crate) const PACKAGES_TAG: &str = "muster.packages.";
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");

const DEBIAN: &str = "136693071363";
const CANONICAL: &str = "099720109477";
/// For sizes without a name: type, processors and GiB of memory, cheapest first.
const TYPES: [(&str, u32, u64); 9] = [
    ("t3.small", 2, 2),
    ("t3.medium", 2, 4),
    ("m6i.large", 2, 8),
    ("m6i.xlarge", 4, 16),
    ("m6i.2xlarge", 8, 32),
    ("m6i.4xlarge", 16, 64),
    ("m6i.8xlarge", 32, 128),
    ("m6i.16xlarge", 64, 256),
    ("m6i.32xlarge", 128, 512),
];

type Answers = HashMap<Vec<(String, String)>, Arc<OnceCell<Vec<Xml>>>>;

pub(crate) struct Catalog {
    region: Arc<Region>,
    answers: Mutex<Answers>,
}

#[derive(Clone)]
pub(crate) struct InstanceType {
    pub(crate) name: String,
    /// `x86_64` or `arm64`.
    pub(crate) architecture: &'static str,
    /// 0 if the cloud does not say.
    pub(crate) cpus: usize,
}

fn missing(message: String, hint: &str) -> ProviderError {
    ProviderError::permanent("prepare the machine", message).hint(hint)
}

impl Catalog {
    pub(crate) fn new(region: Arc<Region>) -> Self {
        Self { region, answers: Mutex::default() }
    }

    /// An id that does not exist gives an empty list.
    pub(crate) async fn items(&self, query: Query, set: &str) -> Answer<Vec<Xml>> {
        let answer = Arc::clone(self.answers.lock().entry(query.pairs.clone()).or_default());
        match answer.get_or_try_init(|| self.region.api.items(&query, set)).await {
            Err(error) if error.is_not_found() => Ok(Vec::new()),
            result => result.cloned(),
        }
    }

    /// Never empty.
    pub(crate) async fn types(&self, settings: &Settings, size: &Size) -> Result<Vec<InstanceType>> {
        let mut types = Vec::new();
        for name in type_names(settings, size)? {
            let query = Query::new("DescribeInstanceTypes").with("InstanceType.1", &name);
            let found = match self.items(query, "instanceTypeSet").await {
                Err(error) if error.is_unknown_action() || error.is_forbidden() => Xml::default(),
                found => found?.pop().unwrap_or_default(),
            };
            let is_arm =
                found.items("processorInfo/supportedArchitectures").iter().any(|item| item.text("") == "arm64");
            let cpus = found.text("vCpuInfo/defaultVCpus").parse().unwrap_or(0);
            types.push(InstanceType { name, architecture: if is_arm { "arm64" } else { "x86_64" }, cpus });
        }
        Ok(types)
    }

    /// The built image with most of the batch's packages and no others, or else the base image.
    pub(crate) async fn image(&self, settings: &Settings, batch: &MachineBatch, architecture: &str) -> Result<Xml> {
        let name = image_name(settings, batch.image.as_deref());
        if !settings.is_occopus {
            let built = self
                .built(name, architecture)
                .await?
                .into_iter()
                .filter(|image| packages_of(image).is_subset(&batch.packages));
            if let Some(image) = built.max_by_key(|image| packages_of(image).len()) {
                return Ok(image);
            }
        }
        self.base(name, architecture).await
    }

    /// The images that were built from a base with this version of the agent, the oldest first.
    pub(crate) async fn built(&self, base: &str, architecture: &str) -> Result<Vec<Xml>> {
        let query = available("self", architecture).having_tag(AGENT_TAG, VERSION);
        let mut images = self.items(query, "imagesSet").await?;
        images.retain(|image| tags_of(image).get(BASE_TAG).is_some_and(|name| name == base));
        images.sort_by_key(|image| image.text("creationDate").to_owned());
        Ok(images)
    }

    pub(crate) async fn base(&self, name: &str, architecture: &str) -> Result<Xml> {
        let query = if name.starts_with("ami-") || name.starts_with("emi-") {
            Query::new("DescribeImages").with("ImageId.1", name)
        } else {
            let (owner, pattern) = owner_and_pattern(name, architecture);
            available(owner, architecture).filter("name", &[pattern])
        };
        let images = self.items(query, "imagesSet").await?;
        images.into_iter().max_by_key(|image| image.text("creationDate").to_owned()).ok_or_else(|| {
            let hint =
                "use debian-12, ubuntu-24.04, an id of this region, the name of an image of yours, or OWNER/NAME";
            missing(format!("{} has no image `{name}` for {architecture}", self.region.api.region), hint)
        })
    }

    /// In the order of preference; never empty.
    pub(crate) async fn subnets(&self, settings: &Settings) -> Result<Vec<Xml>> {
        let query = match settings.subnets.as_slice() {
            [] => Query::new("DescribeSubnets").filter("default-for-az", &["true"]),
            ids => Query::new("DescribeSubnets").filter("subnet-id", ids),
        };
        let mut subnets = self.items(query, "subnetSet").await?;
        subnets.sort_by_key(|subnet| subnet.text("availabilityZone").to_owned());
        let region = &self.region.api.region;
        for (wanted, field, word) in
            [(&settings.subnets, "subnetId", ""), (&settings.zones, "availabilityZone", "in the zone ")]
        {
            let find = |name: &String| {
                let found = subnets.iter().find(|subnet| subnet.text(field) == name).cloned();
                found.ok_or_else(|| {
                    missing(format!("{region} has no subnet {word}`{name}`"), "check `subnet` and `zone`")
                })
            };
            if !wanted.is_empty() {
                subnets = wanted.iter().map(find).collect::<Result<_>>()?;
            }
        }
        if subnets.is_empty() {
            return Err(missing(
                format!("{region} has no default subnet"),
                "set `subnet`, or run `aws ec2 create-default-vpc`",
            ));
        }
        Ok(subnets)
    }

    /// The user's own, named by id or by name.
    pub(crate) async fn security_groups(&self, settings: &Settings, vpc: &str) -> Result<Vec<Xml>> {
        let default = (settings.is_occopus && settings.security_groups.is_empty()).then(|| "default".to_owned());
        let mut groups = Vec::new();
        for name in settings.security_groups.iter().chain(&default) {
            let field = if name.starts_with("sg-") { "group-id" } else { "group-name" };
            let query = Query::new("DescribeSecurityGroups").filter(field, &[name]).filter("vpc-id", &[vpc]);
            let unknown =
                || missing(format!("{vpc} has no security group `{name}`"), "check `security_groups` and `subnet`");
            groups.push(self.items(query, "securityGroupInfo").await?.pop().ok_or_else(unknown)?);
        }
        Ok(groups)
    }
}

/// Whether instances of this type have CPU credits, such as `t3.small`, unlike `trn1.2xlarge`.
pub(crate) fn is_burstable(instance_type: &str) -> bool {
    instance_type.strip_prefix('t').is_some_and(|rest| rest.starts_with(|next: char| ('2'..='9').contains(&next)))
}

pub(crate) fn image_name<'a>(settings: &'a Settings, general: Option<&'a str>) -> &'a str {
    settings.image.as_deref().or(general).unwrap_or(DEFAULT_IMAGE)
}

pub(crate) fn packages_of(image: &Xml) -> BTreeSet<String> {
    let tags = tags_of(image);
    let lists = tags.iter().filter(|(key, _)| key.starts_with(PACKAGES_TAG));
    lists.flat_map(|(_, list)| list.split_whitespace()).map(str::to_owned).collect()
}

fn available(owner: &str, architecture: &str) -> Query {
    Query::new("DescribeImages")
        .with("Owner.1", owner)
        .filter("architecture", &[architecture])
        .filter("state", &["available"])
}

/// There is always an owner, since anybody can publish an image with any name.
fn owner_and_pattern<'a>(name: &'a str, architecture: &str) -> (&'a str, String) {
    let is_number = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    let processor = if architecture == "arm64" { "arm64" } else { "amd64" };
    match (name.split_once('/'), name.split_once('-')) {
        (Some((owner, pattern)), _) if owner == "amazon" || (owner.len() == 12 && is_number(owner)) => {
            (owner, pattern.to_owned())
        }
        (_, Some(("debian", release))) if is_number(release) => (DEBIAN, format!("{name}-{processor}-2*")),
        (_, Some(("ubuntu", release))) if is_number(release) => {
            (CANONICAL, format!("ubuntu/images/hvm-ssd*/ubuntu-*-{release}-{processor}-server-*"))
        }
        _ => ("self", name.to_owned()),
    }
}

fn type_names(settings: &Settings, size: &Size) -> Result<Vec<String>> {
    if let Some(name) = &size.name {
        return Ok(vec![name.clone()]);
    }
    if !settings.instance_types.is_empty() {
        return Ok(settings.instance_types.clone());
    }
    let fitting = TYPES.iter().find(|(_, cpus, memory_gib)| {
        size.cpus.is_none_or(|wanted| wanted <= f64::from(*cpus))
            && size.memory.is_none_or(|wanted| wanted.0 <= memory_gib << 30)
    });
    let too_large = || missing("no general instance type has this size".to_owned(), "name one in `size`");
    Ok(vec![fitting.ok_or_else(too_large)?.0.to_owned()])
}
