//! Reports the account, the instance types and the security groups for plans, and makes the changes that a plan lists.

mod addresses;
mod updates;
mod warnings;

use async_trait::async_trait;
use muster_doc::Tree;
use muster_provider::{
    Abandoned, CloudLocation, CloudResources, EditedSettings, FirewallRule, Machine, MachineBatch, MachineChoice,
    MachineDifference, SecurityGroup, Tags,
};
use muster_types::MachineId;

use crate::Result;
use crate::provider::Ec2Provider;
use crate::query::Query;

#[async_trait]
impl CloudResources for Ec2Provider {
    async fn location(&self) -> Result<CloudLocation> {
        let account = self.region.account().await.map(str::to_owned);
        Ok(CloudLocation { account, region: Some(self.region.api.region.clone()) })
    }

    async fn choice_for(&self, batch: &MachineBatch) -> Result<MachineChoice> {
        let settings = self.settings_of(batch.settings.as_ref())?;
        let types: Vec<String> =
            self.catalog.types(&settings, &batch.size).await?.into_iter().map(|found| found.name).collect();
        let subnets = self.catalog.subnets(&settings).await?;
        Ok(MachineChoice {
            machine_type: types.join(" or ") + if settings.spot { " (spot)" } else { "" },
            network: subnets[0].text("vpcId").to_owned(),
            has_public_address: settings.public_ip.unwrap_or(subnets[0].text("mapPublicIpOnLaunch") != "false"),
            security_groups: settings.security_groups,
        })
    }

    async fn security_groups(&self, all: &[MachineBatch], new: &[MachineBatch]) -> Result<Vec<SecurityGroup>> {
        let mut placed = Vec::new();
        for batch in new {
            let settings = self.settings_of(batch.settings.as_ref())?;
            match self.catalog.subnets(&settings).await {
                // The preflight check refuses these machines.
                Err(error) if !error.is_temporary() => {}
                subnets => placed.push((subnets?[0].text("vpcId").to_owned(), settings)),
            }
        }
        let all = all.iter().map(|batch| self.settings_of(batch.settings.as_ref())).collect::<Result<Vec<_>>>()?;
        self.firewall.observe(&all, &placed).await
    }

    fn image_in(&self, settings: Option<&Tree>) -> Option<String> {
        self.settings_of(settings).ok()?.image
    }

    fn has_jump_host(&self) -> bool {
        self.region.settings.jump.is_some()
    }

    async fn warnings(&self, all: &[MachineBatch], new: &[MachineBatch], expires: bool) -> Vec<String> {
        let mut found = Vec::new();
        for batch in all {
            if let (true, Ok(settings)) = (expires, self.settings_of(batch.settings.as_ref())) {
                found.extend(warnings::unusable_tag_keys(&settings));
            }
        }
        for batch in new {
            found.extend(Box::pin(self.warnings_for(batch)).await.unwrap_or_default());
        }
        found
    }

    fn difference(&self, machine: &Machine, settings: Option<&Tree>) -> Result<MachineDifference> {
        self.compare(machine, &self.settings_of(settings)?)
    }

    async fn update(&self, machine: &MachineId, settings: Option<&Tree>) -> Result<()> {
        let settings = self.settings_of(settings)?;
        Box::pin(self.update_instance(machine, &settings)).await
    }

    async fn open_ports_of(&self, machine: &MachineId, edit: EditedSettings<'_>) -> Result<()> {
        let former = crate::settings::merged(edit.former, None)?.open;
        let Some(open) = former.in_rollout(self.settings_of(edit.new)?.open, edit.is_reverted) else { return Ok(()) };
        let instance = self.region.instance(machine).await?;
        Box::pin(self.set_open_ports(machine, &instance, &open)).await
    }

    fn set_hub_port(&self, port: Option<u16>) {
        *self.firewall.hub_port.lock() = port;
    }

    async fn tag(&self, machine: &MachineId, tags: &Tags) -> Result<()> {
        self.region.api.call(&Query::new("CreateTags").with("ResourceId.1", machine).tags("Tag", tags)).await?;
        Ok(())
    }

    async fn abandoned(&self) -> Result<Vec<Abandoned>> {
        self.region.abandoned_disks().await
    }

    async fn add_rule(&self, group: &str, rule: &FirewallRule) -> Result<()> {
        self.firewall.add_rule(group, rule).await
    }

    async fn remove_rule(&self, group: &str, rule: &FirewallRule) -> Result<()> {
        self.firewall.remove_rule(group, rule).await
    }
}
