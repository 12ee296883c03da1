//! Reports the project, the flavors, the security group and abandoned resources for plans, and changes what a plan lists.

use async_trait::async_trait;
use muster_cloud::{OPEN_TAG, OpenPorts};
use muster_doc::Tree;
use muster_provider::{
    Abandoned, AbandonedPurpose, CloudLocation, CloudResources, EditedSettings, FirewallRule, Machine, MachineBatch,
    MachineChoice, MachineDifference, ProviderError, SecurityGroup, Tags,
};
use muster_types::MachineId;
use serde_json::{Value, json};

use super::{OpenStack, Result};
use crate::api::{Location, Service};
use crate::resources::{Item, Kind};
use crate::servers::{self, PORT_KEY};
use crate::{cleanup, security_group};

impl OpenStack {
    /// The group of all servers, unless the cluster has none and needs none.
    async fn shared_group(&self, all: &[MachineBatch], new: &[MachineBatch]) -> Result<Option<SecurityGroup>> {
        let groups = all.iter().map(|batch| batch.settings.as_ref()).chain(all.is_empty().then_some(None));
        let allow_from: Vec<String> = groups.flat_map(|group| self.allow_from(&self.server_settings(group))).collect();
        let wanted = security_group::rules(&allow_from, *self.hub_port.lock());
        if self.is_used()? {
            let existing = security_group::observe(&self.project.api, self.scope.id(), &wanted).await?;
            *self.planned_group.lock().await = existing.as_ref().and_then(|group| group.id.clone());
            if let Some(group) = existing {
                return Ok(Some(group));
            }
            if self.settings.allow_from.is_some() && new.is_empty() && !all.is_empty() {
                let cause = "the cluster has no security group, as on a network without port security";
                self.project.warn(format!("`allow_from` has no effect: {cause}"));
            }
        }
        for batch in new {
            match self.template(batch.settings.as_ref(), batch.image.as_ref(), &batch.size).await {
                Ok(template) if !template.networks[0].has_port_security() => {}
                _ => return Ok(Some(security_group::missing(wanted))),
            }
        }
        Ok(None)
    }

    async fn open_only(&self, machine: &MachineId, open: &OpenPorts) -> Result<()> {
        let server = servers::get(&self.project.api, machine.as_str()).await?;
        let port = server.as_ref().and_then(|server| server.get(PORT_KEY));
        let port = port.ok_or_else(|| ProviderError::permanent("update", "it has no port").machine(machine))?;
        let tag = |value: String| Tags::from([(OPEN_TAG.to_owned(), value)]);
        // Until the change is known to have succeeded, the server matches no settings.
        self.tag(machine, &tag("changing".to_owned())).await?;
        Box::pin(self.set_open_ports(port, open)).await?;
        self.tag(machine, &tag(open.name().unwrap_or_default())).await
    }

    /// Gives a port the group for these rules instead of any other such group.
    async fn set_open_ports(&self, port: &str, open: &OpenPorts) -> Result<()> {
        let api = &self.project.api;
        let call = api.call(Service::Neutron, "change the security groups of the port", &["ports", port]);
        let found: Value = call.clone().read("port").await?;
        if found["port_security_enabled"] == false {
            return Ok(());
        }
        let earlier = security_group::observe_open(api, self.scope.id(), &[]).await?;
        let mut groups = found["security_groups"].as_array().cloned().unwrap_or_default();
        groups.retain(|id| earlier.iter().all(|group| group.id.as_deref() != id.as_str()));
        let _creating = self.planned_group.lock().await;
        groups.extend(self.group_for(open).await?.map(Value::from));
        call.put(json!({ "port": { "security_groups": groups } })).send().await?;
        Ok(())
    }
}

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
        let Some(shared) = Box::pin(self.shared_group(all, new)).await? else { return Ok(Vec::new()) };
        let open = |batch: &MachineBatch| self.server_settings(batch.settings.as_ref()).open;
        let wanted: Vec<OpenPorts> = all.iter().map(open).collect();
        let mut groups = vec![shared];
        if self.is_used()? {
            groups.extend(security_group::observe_open(&self.project.api, self.scope.id(), &wanted).await?);
        }
        for open in new.iter().map(open) {
            if let Some(name) = open.name().filter(|name| groups.iter().all(|group| group.name != *name)) {
                groups.push(SecurityGroup { name, ..security_group::missing(open.0) });
            }
        }
        Ok(groups)
    }

    fn image_in(&self, settings: Option<&Tree>) -> Option<String> {
        crate::settings::read(settings).0.server.image
    }

    fn has_jump_host(&self) -> bool {
        self.settings.jump.is_some()
    }

    fn difference(&self, machine: &Machine, settings: Option<&Tree>) -> Result<MachineDifference> {
        let open = self.server_settings(settings).open;
        let changes: Vec<String> = open.change_for(machine).into_iter().collect();
        Ok(MachineDifference { opens_access: !changes.is_empty() && !open.0.is_empty(), changes, warning: None })
    }

    async fn update(&self, machine: &MachineId, settings: Option<&Tree>) -> Result<()> {
        let open = self.server_settings(settings).open;
        self.open_only(machine, &open).await
    }

    async fn open_ports_of(&self, machine: &MachineId, edit: EditedSettings<'_>) -> Result<()> {
        let former = crate::settings::read(edit.former).0.server.open;
        let Some(open) = former.in_rollout(self.server_settings(edit.new).open, edit.is_reverted) else {
            return Ok(());
        };
        self.open_only(machine, &open).await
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

    async fn remove_rule(&self, group: &str, rule: &FirewallRule) -> Result<()> {
        Ok(security_group::remove_rule(&self.project.api, self.scope.id(), group, rule).await?)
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
