//! Compares the security groups of a cloud with the applied file.

use muster_api::{Condition, HealthState};
use muster_provider::SecurityGroup;
use muster_types::ResourceKind;

use super::observe::security_groups;
use super::plan::traffic;
use crate::providers::SelectedProvider;
use crate::resources::resource::HealthInputs;

/// `None` if the provider has no security groups of the cluster, or if firewalls are not read.
pub(super) async fn of_provider(inputs: HealthInputs<'_>, selected: SelectedProvider) -> Option<Condition> {
    let provider = selected.name();
    let is_used = inputs.firewalls_of.iter().any(|node| node.provider == provider);
    let cloud = selected.capabilities().cloud_resources.filter(|_| is_used)?;
    let new = |state, cause: &str| Condition::new(ResourceKind::Firewall, provider, state, cause);
    let unknown = |cause: &str| {
        new(HealthState::Unknown, &format!("its security groups cannot be read: {cause}"))
            .with_remedy("check the connection to the cloud, and the credentials")
    };

    if inputs.silent.contains(provider) {
        return Some(unknown("the cloud does not answer"));
    }
    let groups = match security_groups(inputs.config, provider, cloud, inputs.firewalls_of).await {
        Ok(groups) if groups.is_empty() => return None,
        Ok(groups) => groups,
        Err(error) => return Some(unknown(&error.message)),
    };

    let differences: Vec<String> = groups.iter().flat_map(differences).collect();
    Some(if differences.is_empty() {
        new(HealthState::Healthy, "its security groups have the rules of the file")
    } else {
        new(inputs.state_of_difference(), &differences.join("; ")).with_remedy("run `muster up`")
    })
}

fn differences(SecurityGroup { name, present, wanted, .. }: &SecurityGroup) -> Vec<String> {
    let found = [("has no rule for", wanted - present), ("still allows", present - wanted)];
    let found = found.into_iter().filter(|(_, rules)| !rules.is_empty());
    found.map(|(verb, rules)| format!("the group {name} {verb} {}", traffic(&rules))).collect()
}
