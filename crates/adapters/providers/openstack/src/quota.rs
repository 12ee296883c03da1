//! Compares what new servers need with the project's quotas and with the free addresses of its networks.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_cloud::SCOPE_TAG;
use muster_provider::{Finding, MachineState};
use serde_json::Value;

use crate::api::{Api, ApiError, Service};
use crate::resources::{self, Item, Kind, Label};
use crate::servers::{self, Server};
use crate::template::Template;

/// Servers that are about to be created or started.
pub(crate) struct Batch {
    pub(crate) count: u64,
    pub(crate) template: Arc<Template>,
}

/// What the project needs in addition to what it has.
struct Demand {
    servers: u64,
    cores: u64,
    memory_mib: u64,
    ports: u64,
    floating_ips: u64,
    security_groups: u64,
    volumes: u64,
    volume_gib: u64,
}

struct Quota<'a> {
    unit: &'a str,
    needed: u64,
    used: &'a Value,
    /// Negative if there is no limit.
    limit: &'a Value,
}

const FLOATING_IPS: &str = "floating IPs";

pub(crate) async fn check(api: &Api, scope: &str, batches: &[Batch]) -> Result<Vec<Finding>, ApiError> {
    let has_volumes = batches.iter().any(|batch| batch.template.volume_gib.is_some());
    let kinds = [Kind::of_server(has_volumes), &[Kind::SecurityGroup]].concat();
    let project = api.project().await?;
    let limits = |service| api.call(service, "read the quota", &["limits"]).read::<Value>("limits");
    let (servers, items, nova, neutron, cinder) = tokio::join!(
        servers::with_metadata(api, SCOPE_TAG, scope),
        resources::list(api, &kinds, None),
        limits(Service::Nova),
        api.call(Service::Neutron, "read the quota", &["quotas", &project, "details.json"]).read::<Value>("quota"),
        async { if has_volumes { limits(Service::Cinder).await } else { Ok(Value::Null) } },
    );
    let demand = Demand::new(scope, batches, &servers?, &items?);
    let mut findings = Vec::new();
    let [nova, neutron, cinder] = [nova, neutron, cinder].map(|result| {
        result.unwrap_or_else(|error| {
            findings.push(Finding::gap("quota", error.message, "the quota cannot be checked in advance"));
            Value::Null
        })
    });
    let (nova, cinder) = (&nova["absolute"], &cinder["absolute"]);
    let quota = |unit, needed, used, limit| Quota { unit, needed, used, limit };
    let network = |unit, needed, key: &str| quota(unit, needed, &neutron[key]["used"], &neutron[key]["limit"]);
    let quotas = [
        quota("servers", demand.servers, &nova["totalInstancesUsed"], &nova["maxTotalInstances"]),
        quota("cores", demand.cores, &nova["totalCoresUsed"], &nova["maxTotalCores"]),
        quota("MiB of memory", demand.memory_mib, &nova["totalRAMUsed"], &nova["maxTotalRAMSize"]),
        network("ports", demand.ports, "port"),
        network(FLOATING_IPS, demand.floating_ips, "floatingip"),
        network("security groups", demand.security_groups, "security_group"),
        quota("volumes", demand.volumes, &cinder["totalVolumesUsed"], &cinder["maxTotalVolumes"]),
        quota("GiB of volumes", demand.volume_gib, &cinder["totalGigabytesUsed"], &cinder["maxTotalVolumeGigabytes"]),
    ];
    findings.extend(quotas.iter().filter_map(Quota::finding));
    findings.extend(addresses(api, batches, demand.ports).await);
    Ok(findings)
}

impl Demand {
    fn new(scope: &str, batches: &[Batch], servers: &[Server], items: &[Item]) -> Self {
        // Servers that will be started count as used already, and so do remains that will be removed first.
        let (running, stopped): (Vec<&Server>, Vec<&Server>) =
            servers.iter().partition(|server| matches!(server.state(), MachineState::Running | MachineState::Creating));
        let taken: Vec<Label> = running.into_iter().filter_map(Label::of_server).collect();
        let is_available =
            |item: &Item| item.label().is_some_and(|label| label.scope == scope && !taken.contains(&label));
        let available = |kind| items.iter().filter(move |item| item.kind == kind && is_available(item));
        let addresses = items.iter().filter(|item| item.kind == Kind::FloatingIp).filter(|address| {
            is_available(address)
                || available(Kind::Port).any(|port| address.port_id.as_ref() == Some(&port.id))
                || batches.iter().filter_map(|batch| batch.template.pool.as_ref()).any(|pool| pool.offers(address))
        });
        let count = |kind| available(kind).count() as u64;
        let need = |each: fn(&Template) -> u64, existing: u64| {
            batches.iter().map(|batch| batch.count * each(&batch.template)).sum::<u64>().saturating_sub(existing)
        };
        let has_group = batches.iter().any(|batch| batch.template.networks[0].has_port_security());
        Self {
            servers: need(|_| 1, stopped.len() as u64),
            cores: need(|each| each.flavor.vcpus.into(), stopped.iter().map(|server| server.flavor.vcpus).sum()),
            memory_mib: need(|each| each.flavor.ram, stopped.iter().map(|server| server.flavor.ram).sum()),
            ports: need(|each| each.networks.len() as u64, count(Kind::Port)),
            floating_ips: need(|each| each.pool.is_some().into(), addresses.count() as u64),
            security_groups: u64::from(has_group).saturating_sub(count(Kind::SecurityGroup)),
            volumes: need(|each| each.volume_gib.is_some().into(), count(Kind::Volume)),
            volume_gib: need(|each| each.volume_gib.unwrap_or(0), available(Kind::Volume).map(|one| one.size).sum()),
        }
    }
}

impl Quota<'_> {
    fn finding(&self) -> Option<Finding> {
        let Self { unit, needed, .. } = *self;
        let limit = self.limit.as_u64().filter(|_| needed > 0)?;
        let used = self.used.as_u64()?;
        let found = format!("{unit}: {needed} needed, {} of {limit} free", limit.saturating_sub(used));
        let total = used + needed;
        Some(if total > limit {
            let alternative = match unit {
                FLOATING_IPS => "set `floating_ip: false` for all groups but one",
                _ => "make the cluster smaller",
            };
            Finding::bad("quota", found, "the cluster would be incomplete")
                .remedy(format!("ask the cloud's administrators for a quota of {total} {unit}, or {alternative}"))
        } else if total == limit && unit == "servers" {
            Finding::gap("quota", found, "the project cannot get another server after these")
                .remedy("ask the cloud's administrators for a higher quota before the cluster grows")
        } else {
            Finding::good("quota", found)
        })
    }
}

/// Most clouds show free addresses only to administrators; then there is no finding.
async fn addresses(api: &Api, batches: &[Batch], new_ports: u64) -> Vec<Finding> {
    let mut needed = BTreeMap::<_, u64>::new();
    for batch in batches {
        for network in &batch.template.networks {
            *needed.entry((&network.named.id, &network.named.name)).or_default() += batch.count;
        }
    }
    let mut findings = Vec::new();
    for ((id, name), needed) in needed {
        let call = api.call(Service::Neutron, "count free addresses", &["network-ip-availabilities", id]);
        let usage: Value = call.read("network_ip_availability").await.unwrap_or_default();
        let Some((total, used)) = usage["total_ips"].as_u64().zip(usage["used_ips"].as_u64()) else { continue };
        let (needed, free) = (needed.min(new_ports), total.saturating_sub(used));
        if needed > free {
            let found = format!("addresses of `{name}`: {needed} needed, {free} free");
            findings.push(Finding::bad("network", found, "the cluster would be incomplete").remedy("add a subnet"));
        }
    }
    findings
}
