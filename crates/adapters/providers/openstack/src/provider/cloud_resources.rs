//! Reports the project, the flavors, the security group and abandoned resources for plans, and changes what a plan lists.

use async_trait::async_trait;
use muster_provider::{
    Abandoned, AbandonedPurpose, CloudLocation, CloudResources, FirewallRule, MachineBatch, MachineChoice,
    SecurityGroup, Tags,
};
use muster_types::MachineId;
use serde_json::json;

use super::{OpenStack, Result};
use crate::api::{Location, Service};
use crate::resources::{Item, Kind};
use crate::{cleanup, security_group};

#[async_trait]
impl CloudResources for OpenStack {
    async fn location(&self) -> Result<CloudLocation> {
        let Location { project_name, project_id, region, .. } = self.project.api.session().await?.location.clone();
        Ok(CloudLocation { account: Some(format!("{project_name} ({project_id})")), region })
    }

    async fn choice_for(&self, batch: &MachineBatch) -> Result<MachineChoice> {
        let template = self.template(batch.settings.as_ref(), batch.image.as_ref(), &batch.size).await;
        let template = template.map_err(|mut problems| problems.remove(0))?;
        let networks: Vec<&str> = template.networks.iter().map(|network| network.named.name.as_str()).collect();
        let open =
            if template.networks[0].has_port_security() { "" } else { " (no port security: all ports are open)" };
        Ok(MachineChoice {
            machine_type: template.flavor.named.name.clone(),
            network: networks.join(", ") + open,
            has_public_address: template.pool.is_some() || template.networks[0].is_external,
            security_groups: template.settings.security_groups.clone(),
        })
    }

    async fn security_groups(&self, all: &[MachineBatch], new: &[MachineBatch]) -> Result<Vec<SecurityGroup>> {
        let groups = all.iter().map(|batch| batch.settings.as_ref()).chain(all.is_empty().then_some(None));
        let allow_from: Vec<String> = groups.flat_map(|group| self.allow_from(&self.server_settings(group))).collect();
        let wanted = security_group::rules(&allow_from, *self.hub_port.lock());
        if self.is_used()? {
            let existing = security_group::observe(&self.project.api, self.scope.id(), &wanted).await?;
            *self.planned_group.lock().await = existing.as_ref().and_then(|group| group.id.clone());
            if let Some(group) = existing {
                return Ok(vec![group]);
            }
            if self.settings.allow_from.is_some() && new.is_empty() && !all.is_empty() {
                let cause = "the cluster has no security group, as on a network without port security";
                self.project.warn(format!("`allow_from` has no effect: {cause}"));
            }
        }
        for batch in new {
            match self.template(batch.settings.as_ref(), batch.image.as_ref(), &batch.size).await {
                Ok(template) if !template.networks[0].has_port_security() => {}
                _ => return Ok(vec![security_group::missing(wanted)]),
            }
        }
        Ok(Vec::new())
    }

    fn set_hub_port(&self, port: Option<u16>) {
        *self.hub_port.lock() = port;
    }

    async fn tag(&self, machine: &MachineId, tags: &Tags) -> Result<()> {
        let call = self.project.api.call(Service::Nova, "tag the server", &["servers", machine.as_str(), "metadata"]);
        call.post(json!({ "metadata": tags })).send().await?;
        Ok(())
    }

    async fn add_rule(&self, group: &str, rule: &FirewallRule) -> Result<()> {
        Ok(security_group::add_rule(&self.project.api, group, rule).await?)
    }

    async fn remove_rule(&self, _group: &str, rule: &FirewallRule) -> Result<()> {
        Ok(security_group::remove_rule(&self.project.api, self.scope.id(), rule).await?)
    }

    async fn abandoned(&self) -> Result<Vec<Abandoned>> {
        let items = if self.is_used()? { self.project.abandoned(self.scope.id()).await? } else { Vec::new() };
        let describe = |item: Item| {
            let purpose = match item.kind {
                Kind::Volume if item.added_to().is_some() => AbandonedPurpose::DataDisk,
                Kind::Volume => AbandonedPurpose::BootDisk,
                _ => AbandonedPurpose::Address,
            };
            Some(Abandoned { resource: cleanup::resource(item)?, purpose })
        };
        Ok(items.into_iter().filter_map(describe).collect())
    }

    async fn remove_abandoned(&self, resources: &[Abandoned]) -> Result<()> {
        let ids: Vec<&str> = resources.iter().map(|abandoned| abandoned.resource.id.as_str()).collect();
        self.project.remove_abandoned(self.scope.id(), &ids).await
    }
}
