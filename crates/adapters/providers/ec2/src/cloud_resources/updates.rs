//! Changes the tags, the CPU credits and the open ports of existing instances.

use std::collections::BTreeSet;

use muster_aws::Xml;
use muster_cloud::{OPEN_TAG, OpenPorts, SCOPE_TAG};
use muster_provider::{Machine, MachineDifference, Tags};
use muster_types::MachineId;

use crate::Result;
use crate::catalog::is_burstable;
use crate::firewall::is_new_group;
use crate::instances::{CREDITS_TAG, ENCRYPTED_TAG};
use crate::provider::Ec2Provider;
use crate::query::{Query, one_tag, tags_of};
use crate::settings::Settings;

/// A document with all keys that `tags` has ever had. Tags with other keys are not Muster's.
const TAG_KEYS: &str = "tag-keys.json";
const INTERFACES: &str = "networkInterfaceSet";
const INTERFACE_ID: &str = "networkInterfaceId";

impl Ec2Provider {
    /// Must be called before a resource gets these tags.
    pub(crate) fn remember_tag_keys(&self, tags: &Tags) -> Result<()> {
        let add = |keys: &mut BTreeSet<String>| keys.extend(tags.keys().cloned());
        Ok(self.region.scope.documents().update_json(TAG_KEYS, add)?)
    }

    /// The tags that an instance lacks, and the keys of those that it is not to have any more.
    fn tag_changes(&self, present: &Tags, settings: &Settings) -> Result<(Tags, Vec<String>)> {
        let mut added = settings.tags.clone();
        added.retain(|key, value| present.get(key) != Some(&*value));
        let own: BTreeSet<String> = self.region.scope.documents().json(TAG_KEYS)?.unwrap_or_default();
        // Without this setting, Muster names the instance itself.
        let is_dropped = |key: &String| key != "Name" && present.contains_key(key) && !settings.tags.contains_key(key);
        Ok((added, own.into_iter().filter(is_dropped).collect()))
    }

    pub(crate) fn compare(&self, machine: &Machine, settings: &Settings) -> Result<MachineDifference> {
        let (added, removed) = self.tag_changes(&machine.tags, settings)?;
        let mut changes: Vec<String> = added.iter().map(|(key, value)| format!("set the tag {key}={value}")).collect();
        changes.extend(removed.iter().map(|key| format!("remove the tag {key}")));
        changes.extend(new_credits(&machine.tags, settings).map(|credits| format!("set its CPU credits to {credits}")));
        let ports = settings.open.change_for(machine);
        let opens_access = ports.is_some() && !settings.open.0.is_empty();
        changes.extend(ports);
        let is_plain = settings.encrypted == Some(true) && !machine.tags.contains_key(ENCRYPTED_TAG);
        let warning =
            is_plain.then(|| "`encrypted` applies only to new machines; `muster node replace` creates one".to_owned());
        Ok(MachineDifference { changes, opens_access, warning })
    }

    /// Each step ends with a tag of the instance, so the next plan has those that an interrupted run has not finished.
    pub(crate) async fn update_instance(&self, id: &MachineId, settings: &Settings) -> Result<()> {
        let instance = self.region.instance(id).await?;
        let present = tags_of(&instance);
        if present.get(OPEN_TAG) != settings.open.name().as_ref() {
            self.set_open_ports(id, &instance, &settings.open).await?;
        }
        if let Some(credits) = new_credits(&present, settings) {
            if is_burstable(instance.text("instanceType")) {
                self.set_credits(id, credits).await?;
            }
            self.change_tags(id.as_str(), &one_tag(CREDITS_TAG, credits), &[]).await?;
        }
        let (added, removed) = self.tag_changes(&present, settings)?;
        self.remember_tag_keys(&settings.tags)?;
        if added.is_empty() && removed.is_empty() {
            return Ok(());
        }
        for resource in self.own_parts(&instance).await? {
            self.change_tags(&resource, &added, &removed).await?;
        }
        self.change_tags(id.as_str(), &added, &removed).await
    }

    /// The ids of an instance's volumes and interfaces, without those that somebody else has attached.
    async fn own_parts(&self, instance: &Xml) -> Result<Vec<String>> {
        let mut parts = Vec::new();
        for [attached, attached_id, action, set, id] in [
            ["blockDeviceMapping", "ebs/volumeId", "DescribeVolumes", "volumeSet", "volumeId"],
            [INTERFACES, INTERFACE_ID, "DescribeNetworkInterfaces", INTERFACES, INTERFACE_ID],
        ] {
            let ids: Vec<&str> = instance.items(attached).iter().map(|part| part.text(attached_id)).collect();
            if ids.is_empty() {
                continue;
            }
            let mut listed = self.region.api.items(&self.region.own(action), set).await?;
            // Some clouds ignore filters.
            listed.retain(|part| tags_of(part).get(SCOPE_TAG).is_some_and(|scope| scope == self.region.scope.id()));
            parts.extend(listed.iter().map(|part| part.text(id)).filter(|id| ids.contains(id)).map(str::to_owned));
        }
        Ok(parts)
    }

    async fn change_tags(&self, resource: &str, added: &Tags, removed: &[String]) -> Result<()> {
        let about = |action| Query::new(action).with("ResourceId.1", resource);
        for key in removed {
            self.region.api.call(&about("DeleteTags").with("Tag.1.Key", key)).await?;
        }
        if !added.is_empty() {
            self.region.api.call(&about("CreateTags").tags("Tag", added)).await?;
        }
        Ok(())
    }

    async fn set_credits(&self, id: &MachineId, credits: &str) -> Result<()> {
        const ACTION: &str = "ModifyInstanceCreditSpecification";
        let query = Query::new(ACTION)
            .with("InstanceCreditSpecification.1.InstanceId", id)
            .with("InstanceCreditSpecification.1.CpuCredits", credits);
        let answer = self.region.api.call(&query).await?;
        match answer.items("unsuccessfulInstanceCreditSpecificationSet").first() {
            Some(refused) => {
                Err(muster_provider::ProviderError::permanent(ACTION, refused.text("error/message")).machine(id))
            }
            None => Ok(()),
        }
    }

    pub(super) async fn set_open_ports(&self, id: &MachineId, instance: &Xml, open: &OpenPorts) -> Result<()> {
        let kept = instance.items("groupSet").iter().filter(|group| !self.firewall.is_for_open_ports(group));
        let mut groups: Vec<String> = kept.map(|group| group.text("groupId").to_owned()).collect();
        groups.extend(self.firewall.group_for(open, instance.text("vpcId")).await?);
        // Until the call is known to have succeeded, the instance matches no settings.
        self.change_tags(id.as_str(), &one_tag(OPEN_TAG, "changing"), &[]).await?;
        let query = Query::new("ModifyInstanceAttribute").with("InstanceId", id).list("GroupId", &groups);
        self.region.api.call_while(&query, is_new_group).await?;
        match open.name() {
            Some(name) => self.change_tags(id.as_str(), &one_tag(OPEN_TAG, &name), &[]).await,
            None => self.change_tags(id.as_str(), &Tags::new(), &[OPEN_TAG.to_owned()]).await,
        }
    }
}

/// Without the setting, an instance keeps what it has.
fn new_credits(tags: &Tags, settings: &Settings) -> Option<&'static str> {
    settings.cpu_credits.filter(|wanted| tags.get(CREDITS_TAG).map(String::as_str) != Some(*wanted))
}
