//! Removes firewall rules after the services have moved into a VPN or out of it, which happens after the engine's run.

use muster_types::ClusterName;

use crate::planning::orders::Closings;
use crate::resources::cloud::calls::within;
use crate::{Engine, EngineError};

impl Closings {
    pub fn is_empty(&self) -> bool {
        self.of_hosts.is_empty() && self.of_clouds.is_empty()
    }

    pub async fn apply(self, engine: &Engine, cluster: &ClusterName) -> Result<(), EngineError> {
        let (config, hold) = (&engine.config, engine.hold(cluster).await?);
        let limit = config.limits.provider_call;
        for (provider, group, rule) in &self.of_clouds {
            let selected = config.providers.named(provider)?;
            if let Some(cloud) = selected.capabilities().cloud_resources {
                hold.check()?;
                within(limit, cloud.remove_rule(group, rule))
                    .await
                    .map_err(EngineError::provider(provider, "remove a firewall rule"))?;
            }
        }

        let Some(hosts) = config.providers.existing_hosts() else { return Ok(()) };
        hold.check()?;
        let removals =
            self.of_hosts.iter().map(|(host, rules)| within(limit, hosts.remove_firewall_rules(host, rules)));
        let removed: Result<(), _> = futures_util::future::join_all(removals).await.into_iter().collect();
        removed.map_err(EngineError::provider("ssh", "remove a firewall rule"))
    }
}
