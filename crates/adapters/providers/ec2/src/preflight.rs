//! Checks everything that can be known before the first machine is created.

use std::collections::BTreeMap;

use muster_aws::Xml;
use muster_provider::{Finding, MachineBatch, MachineState, ProviderError, Tags};

use crate::Result;
use crate::catalog::InstanceType;
use crate::firewall::ANYWHERE;
use crate::instances::{AGENT_TAG, ENCRYPTED_TAG};
use crate::launch::Launch;
use crate::provider::{Ec2Provider, NO_SHARED_FOLDERS, USE_NFS};
use crate::query::{Query, tags_of};
use crate::quota::{self, Demand};
use crate::settings::Settings;

const COSTS: &str = "machines cannot be created";

#[derive(Default)]
struct Report {
    findings: Vec<Finding>,
    demand: Demand,
    /// By the ids of a list of subnets.
    addresses: BTreeMap<String, Addresses>,
    /// The number of batches whose machines get no public address.
    private: usize,
}

struct Addresses {
    wanted: usize,
    free: usize,
}

impl Report {
    /// A check that cannot be made does not keep machines from being created.
    fn unless_failed<T>(&mut self, topic: &'static str, result: Result<T>) -> Option<T> {
        let finding = |error: ProviderError| {
            if error.is_temporary() || error.message.starts_with("InvalidAction") {
                return Finding::gap(topic, error.to_string(), "not checked");
            }
            Finding::bad(topic, error.message, COSTS).remedy(error.hint)
        };
        result.map_err(|error| self.findings.push(finding(error))).ok()
    }

    fn add(&mut self, topic: &'static str, result: Result<String>) {
        let found = self.unless_failed(topic, result);
        self.findings.extend(found.map(|found| Finding::good(topic, found)));
    }
}

fn wrong(message: String, hint: impl Into<String>) -> ProviderError {
    ProviderError::permanent("check", message).hint(hint)
}

impl Ec2Provider {
    pub(crate) async fn diagnose(&self, wanted: &[MachineBatch]) -> Result<Vec<Finding>> {
        let (api, mut report) = (&self.region.api, Report::default());
        let account = self.region.account().await.map(|number| format!(", account {number}")).unwrap_or_default();
        let origin = api.credentials.origin().unwrap_or_default();
        report.add(
            "credentials",
            self.listing.refresh_if_old().await.map(|()| format!("from {origin}{account}, region {}", api.region)),
        );
        // A cloud that ignores `DryRun` would create what is only asked about.
        let probe = api.call(&self.region.own("DescribeAddresses").with("DryRun", true)).await;
        let has_dry_run = probe.is_err_and(|error| error.code == "DryRunOperation");
        if !has_dry_run {
            report.findings.push(Finding::gap(
                "permissions",
                "a dry run of DescribeAddresses has failed",
                "not checked",
            ));
        }
        for batch in wanted {
            let settings = self.settings_of(batch.settings.as_ref())?;
            if let Some(orders) =
                Box::pin(self.diagnose_batch(batch, &settings, &mut report)).await.filter(|_| has_dry_run)
            {
                report.add("permissions", self.dry_run(orders).await);
            }
        }
        for (subnets, Addresses { wanted, free }) in std::mem::take(&mut report.addresses) {
            let found = format!("{wanted} wanted, {free} free in {subnets}");
            report.add(
                "addresses",
                if wanted <= free { Ok(found) } else { Err(wrong(found, "add a larger one to `subnet`")) },
            );
        }
        let Report { mut findings, demand, private, .. } = report;
        findings.extend(quota::diagnose(api, demand).await);
        findings.push(self.access.diagnose().await);
        if private == wanted.len() && self.region.settings.jump.is_none() && self.listing.all().is_empty() {
            let costs = "this machine must reach their subnet directly, as over a VPN";
            let finding = Finding::gap("access", "no node gets a public address", costs);
            findings.push(finding.remedy("otherwise set `jump` or `public_ip: true`"));
        }
        findings.extend(api.clock.lock().clone());
        if self.only_starts(wanted) {
            // Existing machines need neither their image nor another address.
            findings.retain(|finding| ["credentials", "quota", "access", "clock"].contains(&finding.topic));
        }
        Ok(findings)
    }

    fn only_starts(&self, wanted: &[MachineBatch]) -> bool {
        let stopped = self.listing.all().iter().filter(|found| found.machine.state == MachineState::Stopped).count();
        wanted.iter().all(|batch| batch.count > 0) && wanted.iter().map(|batch| batch.count).sum::<usize>() <= stopped
    }

    /// Returns the orders that would create one of its machines, if everything for them exists.
    async fn diagnose_batch(
        &self,
        batch: &MachineBatch,
        settings: &Settings,
        report: &mut Report,
    ) -> Option<[Query; 2]> {
        if !batch.shared_folders.is_empty() {
            report.add("folders", Err(wrong(NO_SHARED_FOLDERS.to_owned(), USE_NFS)));
        }
        let types = report.unless_failed("instance type", self.catalog.types(settings, &batch.size).await);
        let architecture = types.as_ref().map_or("x86_64", |types| types[0].architecture);
        let image = report.unless_failed("image", self.catalog.image(settings, batch, architecture).await);
        if let Some(image) = &image {
            report.add("image", self.diagnose_image(image, architecture));
        }
        if let Some(name) = &settings.key_name {
            report.add("key", self.diagnose_key(name).await);
        }
        let subnets = report.unless_failed("addresses", self.catalog.subnets(settings).await)?;
        let is_public = settings.public_ip.unwrap_or(subnets[0].text("mapPublicIpOnLaunch") != "false");
        report.private += usize::from(!is_public);
        let free =
            subnets.iter().filter_map(|subnet| subnet.text("availableIpAddressCount").parse::<usize>().ok()).sum();
        let ids: Vec<&str> = subnets.iter().map(|subnet| subnet.text("subnetId")).collect();
        let named = if settings.subnets.is_empty() && settings.zones.is_empty() {
            "the default subnets".to_owned()
        } else {
            ids.join(", ")
        };
        report.addresses.entry(named).or_insert(Addresses { wanted: 0, free }).wanted += batch.count;
        let groups =
            report.unless_failed("firewall", self.catalog.security_groups(settings, subnets[0].text("vpcId")).await);
        report.findings.extend(groups.as_deref().map(|groups| firewall(settings, groups)));
        let types = types?;
        let offered = report.unless_failed("instance type", self.first_offered(&types, &subnets).await);
        let kind = offered.map_or(&types[0], |(kind, _)| kind);
        if let Some(code) = quota::code(&kind.name, settings.spot) {
            *report.demand.entry(code).or_default() += kind.cpus * batch.count;
        }
        let subnet = offered?.1;
        let market = if settings.spot { " (spot)" } else { "" };
        report.add("instance type", Ok(format!("{}{market} in {}", kind.name, subnet.text("availabilityZone"))));
        let groups = groups?.iter().map(|group| group.text("groupId").to_owned()).collect();
        let mut tags: Tags = self.region.tags().into_iter().chain(settings.tags.clone()).collect();
        tags.extend(self.region.encrypts(settings).then(|| (ENCRYPTED_TAG.to_owned(), "true".to_owned())));
        let image = &image.filter(|_| kind.architecture == architecture)?;
        let launch = Launch { settings, instance_type: &kind.name, image, subnet, groups, tags, is_temporary: false };
        Some([launch.query(), self.firewall.creation(subnet.text("vpcId"), "muster-check")])
    }

    fn diagnose_image(&self, image: &Xml, architecture: &str) -> Result<String> {
        let shown = format!("{} ({})", image.text("imageId"), image.text("name"));
        if (image.text("architecture") == "arm64") != (architecture == "arm64") {
            return Err(wrong(
                format!("{shown} is not for {architecture}"),
                "choose an image that fits the instance type",
            ));
        }
        if tags_of(image).contains_key(AGENT_TAG) {
            return Ok(format!("{shown}, with the agent"));
        }
        muster_provider::program_for(&self.program, architecture)
            .map_err(|fault| wrong(format!("there is no agent for {fault}"), muster_provider::PROGRAM_HINT))?;
        Ok(shown)
    }

    async fn diagnose_key(&self, name: &str) -> Result<String> {
        if self.catalog.items(Query::new("DescribeKeyPairs").with("KeyName.1", name), "keySet").await?.is_empty() {
            return Err(wrong(
                format!("there is no key pair `{name}`"),
                "import it, or remove `key_name`: Muster needs none",
            ));
        }
        Ok(name.to_owned())
    }

    async fn first_offered<'a>(
        &self,
        types: &'a [InstanceType],
        subnets: &'a [Xml],
    ) -> Result<(&'a InstanceType, &'a Xml)> {
        let names: Vec<&str> = types.iter().map(|kind| kind.name.as_str()).collect();
        let query = Query::new("DescribeInstanceTypeOfferings")
            .with("LocationType", "availability-zone")
            .filter("instance-type", &names);
        let offers = self.catalog.items(query, "instanceTypeOfferingSet").await?;
        let mut pairs = types.iter().flat_map(|kind| subnets.iter().map(move |subnet| (kind, subnet)));
        let offered = pairs.find(|(kind, subnet)| {
            offers.iter().any(|offer| {
                offer.text("instanceType") == kind.name && offer.text("location") == subnet.text("availabilityZone")
            })
        });
        offered.ok_or_else(|| {
            let zones: Vec<&str> = subnets.iter().map(|subnet| subnet.text("availabilityZone")).collect();
            let other = offers.first().map(|offer| format!(", such as {}", offer.text("location"))).unwrap_or_default();
            wrong(
                format!("{} is not offered in {}", names.join(" or "), zones.join(", ")),
                format!("choose another type or zone{other}"),
            )
        })
    }

    async fn dry_run(&self, orders: [Query; 2]) -> Result<String> {
        for order in orders {
            match self.region.api.call(&order.with("DryRun", true)).await {
                Err(error) if error.code != "DryRunOperation" && !error.lacks_capacity() => return Err(error.into()),
                _ => {}
            }
        }
        Ok("may create machines and security groups".to_owned())
    }
}

fn firewall(settings: &Settings, groups: &[Xml]) -> Finding {
    const TOPIC: &str = "firewall";
    if settings.security_groups.is_empty() || settings.allow_from.is_some() {
        let networks = settings.allow_from.as_ref().map_or_else(|| ANYWHERE.to_owned(), |networks| networks.join(", "));
        return Finding::good(TOPIC, format!("ssh and the agent are open to [{networks}] (`allow_from`)"));
    }
    let has_ssh = groups.iter().flat_map(|group| group.items("ipPermissions")).any(|rule| {
        let port = |name| rule.text(name).parse::<i32>().unwrap_or(0);
        rule.text("ipProtocol") == "-1"
            || (rule.text("ipProtocol") == "tcp" && (port("fromPort")..=port("toPort")).contains(&22))
    });
    let names = settings.security_groups.join(", ");
    if has_ssh || (settings.public_ip == Some(false) && settings.jump.is_none()) {
        return Finding::good(TOPIC, format!("access as {names} allow"));
    }
    Finding::gap(TOPIC, format!("no rule of {names} allows port 22"), "machines cannot get their agent")
        .remedy("add one, or set `allow_from`")
}
