//! Reaches the hosts of a file without the keys of their cluster: existing ones by their log-in, physical ones by a network boot.

use async_trait::async_trait;
use muster_app::error::Failure;
use muster_engine::Providers;
use muster_engine::compile::Compiled;
use muster_provider::{ClaimedHosts, Handover, HostClaim, MACHINE_KEY, MachineBatch, ProviderError};

use crate::context::Context;

pub(super) struct AllHosts<'a> {
    existing: Option<&'a dyn ClaimedHosts>,
    booted: Option<Box<dyn ClaimedHosts + 'a>>,
}

pub(super) fn is_booted(host: &MachineBatch) -> bool {
    host.settings.as_ref().is_some_and(|settings| settings.get(MACHINE_KEY).is_some())
}

impl<'a> AllHosts<'a> {
    pub(super) fn existing(providers: &'a Providers) -> Self {
        Self { existing: providers.existing_hosts().map(|hosts| hosts as &dyn ClaimedHosts), booted: None }
    }

    /// Asks first, since physical machines must restart before they can be examined.
    pub(super) async fn with_booted(
        providers: &'a Providers,
        compiled: &Compiled,
        context: &Context,
    ) -> Result<Self, Failure> {
        let Some((_, boot)) = providers.network_boot() else { return Ok(Self::existing(providers)) };
        let question =
            "Shut down the file's machines with disks, boot them from the network, and give their agents new keys?";
        if !context.confirm(question)? {
            return Err(Failure::declined(
                "nothing was changed",
                "with a backup, `muster state restore` needs no restart",
            ));
        }
        context
            .reporter
            .notice("Waiting for the machines to boot from the network; restart those without a BMC by hand.");
        let hosts: Vec<_> = compiled.hosts().into_iter().map(|host| host.machine).filter(is_booted).collect();
        Ok(Self { booted: Some(boot.rescue(&hosts).await?), ..Self::existing(providers) })
    }

    pub(super) fn has_booted(&self) -> bool {
        self.booted.is_some()
    }

    fn of(&self, host: &MachineBatch) -> Result<&dyn ClaimedHosts, ProviderError> {
        let hosts = if is_booted(host) { self.booted.as_deref() } else { self.existing };
        hosts.ok_or_else(|| ProviderError::permanent("take over", "its provider cannot reach it"))
    }
}

#[async_trait]
#[expect(clippy::disallowed_methods, reason = "the caller has the permit")]
impl ClaimedHosts for AllHosts<'_> {
    async fn inspect(&self, host: &MachineBatch, files: &[&str]) -> Result<Option<HostClaim>, ProviderError> {
        let Ok(hosts) = self.of(host) else { return Ok(None) };
        hosts.inspect(host, files).await
    }

    async fn reconnect(&self, host: &MachineBatch) -> Result<(), ProviderError> {
        self.of(host)?.reconnect(host).await
    }

    async fn take_over(&self, host: &MachineBatch, handover: &Handover) -> Result<(), ProviderError> {
        self.of(host)?.take_over(host, handover).await
    }
}
