//! Finds the account and the keys with which the owner logs in to an existing host, which no edit takes from the host.

use muster_api::Origins;
use muster_cloudinit::{Step, losing_access};

use super::foreign_data::host_of;
use crate::EngineConfig;
use crate::compile::DesiredNode;

#[derive(Default)]
pub(crate) struct WayIn {
    account: Option<String>,
    keys: Option<String>,
}

impl WayIn {
    /// That takes a log-in, so it is done only if somebody loses access. `former` is `None` if it cannot be read.
    pub(crate) async fn for_edit(
        config: &EngineConfig,
        node: &DesiredNode,
        former: Option<&[Step]>,
        next: &[Step],
    ) -> Self {
        let Some((hosts, host)) = config.providers.existing_hosts().zip(host_of(node)) else { return Self::default() };
        let losing = former.map(|former| losing_access(former, next));
        if losing.as_ref().is_some_and(std::collections::BTreeSet::is_empty) {
            return Self::default();
        }
        let Some(account) = hosts.login_account(host).await else { return Self::default() };

        let mut keys = hosts.offered_keys(host).await.filter(|keys| !keys.is_empty()).map(|keys| keys.join("\n"));
        if losing.is_none_or(|users| users.contains(&account.name)) {
            keys = hosts.accepted_key(host).await.or(keys);
        }
        Self { account: Some(account.name), keys }
    }

    pub(crate) fn add_to(&self, origins: &mut Origins) {
        origins.login_account.clone_from(&self.account);
        origins.login_keys.clone_from(&self.keys);
    }
}
