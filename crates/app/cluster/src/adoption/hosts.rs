//! Reaches the hosts of a file without the keys of their cluster: existing ones by their log-in, physical ones by a network boot.

use async_trait::async_trait;
use muster_app::error::Failure;
use muster_engine::Providers;
use muster_engine::compile::Compiled;
use muster_provider::{Capabilities, ClaimedHosts, Handover, HostClaim, MACHINE_KEY, MachineBatch, ProviderError};

use crate::context::Context;

pub(super) struct AllHosts<'a> {
    existing: Option<&'a dyn ClaimedHosts>,
    booted: Option<Box<dyn ClaimedHosts + 'a>>,
}

pub(super) fn is_booted(host: &MachineBatch) -> bool {
    host.settings.as_ref().is_some_and(|settings| settings.get(MACHINE_KEY).is_some())
}

pub(super) fn require_no_others(providers: &Providers) -> Result<(), Failure> {
    let needs_keys = |it: Capabilities<'_>| it.existing_hosts.is_none() && it.network_boot.is_none();
    if !providers.each().any(|it| it.name() != muster_engine::vpn::INVITED && needs_keys(it.capabilities())) {
        return Ok(());
    }
    Err(Failure::new(
        "no host was taken over: the cluster also has machines of another provider, which need the old keys",
        "use `muster state restore BACKUP` and `muster access rotate --stolen`, or remove those groups from the file",
        muster_app::exit::ExitStatus::FAILED,
    ))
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
        require_no_others(providers)?;
        for host in compiled.hosts() {
            let entry = host.machine.settings.as_ref().and_then(|settings| settings.get(MACHINE_KEY));
            let bmc = entry.map(|entry| entry.get("bmc").and_then(muster_doc::Tree::as_str).unwrap_or("hand"));
            let restart =
                bmc.map(|bmc| format!("; unless it is diskless, it is restarted by {bmc}")).unwrap_or_default();
            context.reporter.notice(&format!("take over {}{restart}", host.place));
        }
        context.reporter.notice("restart all services, and end all profiles and invitations of a VPN");
        let question = "Restart these machines and agents with new keys, and refuse the previous owner from now on?";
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
