//! Lists what a cloud releases after the last machine of a cluster.

use muster_plan::{ResourceChange, ResourceVerb, Risk};
use muster_provider::SecurityGroup;
use muster_types::ResourceKind;

use super::calls::{ABANDONED_TIMEOUT, within};
use super::observe::security_groups;
use super::plan::{of_abandoned, traffic};
use crate::providers::SelectedProvider;
use crate::resources::resource::RemovalInputs;

const ALL_GROUPS: &str = "the security groups of the cluster are deleted";

pub(super) async fn of_provider(inputs: RemovalInputs<'_>, selected: SelectedProvider) -> Vec<ResourceChange> {
    let Some(cloud) = selected.capabilities().cloud_resources else { return Vec::new() };
    let provider = selected.name();
    let for_all = |kind, reason: &str| ResourceChange::new(ResourceVerb::Remove, kind, format!("{provider}/*"), reason);
    if !inputs.is_preview {
        return vec![for_all(ResourceKind::Firewall, ALL_GROUPS)];
    }

    let mut changes = match security_groups(inputs.config, provider, cloud, inputs.desired).await {
        Ok(groups) => groups.iter().map(|group| of_group(provider, group)).collect(),
        Err(error) => {
            vec![for_all(ResourceKind::Firewall, &format!("{ALL_GROUPS}; they cannot be listed: {}", error.message))]
        }
    };
    match within(ABANDONED_TIMEOUT, cloud.abandoned()).await {
        Ok(found) => changes.extend(found.iter().map(of_abandoned)),
        Err(error) => {
            let reason = format!("the disks of lost machines are deleted; they cannot be listed: {}", error.message);
            changes.push(for_all(ResourceKind::Disk, &reason).with_risk(Risk::LOSES_DATA));
        }
    }
    changes
}

fn of_group(provider: &str, SecurityGroup { name, present, .. }: &SecurityGroup) -> ResourceChange {
    let rules = if present.is_empty() { String::new() } else { format!("; it allows {}", traffic(present)) };
    let reason = format!("the security group is deleted{rules}");
    ResourceChange::new(ResourceVerb::Remove, ResourceKind::Firewall, format!("{provider}/{name}"), reason)
}
