//! Implements the operations that only existing hosts have: passwords, spares, and restoring hosts later.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::join_all;
use muster_api::host_preview;
use muster_doc::Tree;
use muster_provider::{
    ExistingHosts, Handover, HostClaim, HostFirewall, HostLogin, HostRule, LoginAccount, MachineBatch, PasswordKind,
    ProviderError, Recognised, Remains, Tags,
};
use muster_ssh::{Problem, Target};
use muster_types::{ClientToken, Generation, MachineId, NodeName, Redacted, Timestamp};

use crate::provider::{SshProvider, on_disk};
use crate::record::{Record, Role};
use crate::settings::is_anchored;

impl SshProvider {
    fn targets(&self, hosts: &[MachineBatch]) -> BTreeSet<Target> {
        hosts.iter().filter_map(|host| self.target(host.settings.as_ref()).ok()).collect()
    }

    async fn renew_route(&self, record: Record) -> std::io::Result<()> {
        let Some(address) = record.address else { return Ok(()) };
        let session = self.logins.plain(&record.target).await.map_err(std::io::Error::other)?;
        self.dialer.forget(&record);
        let route = Box::pin(self.dialer.find_route(&session, &record.token, address)).await?;
        self.records.write(&Record { route, ..record })
    }

    /// Checks and claims the host, and copies the program to it.
    async fn prepare_spare(&self, host: &MachineBatch) -> Result<(), ProviderError> {
        let target = self.target(host.settings.as_ref())?;
        let ours = self.records.all().map_err(on_disk("prepare"))?;
        let known = ours.iter().find(|record| record.is_at(&target)).cloned();
        if known.as_ref().is_some_and(|record| record.role != Role::Spare) {
            // Its removal has failed, which is reported elsewhere.
            return Ok(());
        }
        self.check(&target, &host.packages).await.map_err(|refusal| refusal.for_provider("prepare", &target))?;
        let created_at = Timestamp::now();
        let mut record = known.unwrap_or_else(|| Record {
            token: ClientToken::new(format!("spare-{target}-{}", created_at.as_nanosecond())),
            target,
            name: NodeName::new("spare").expect("it is a valid name"),
            tags: Tags::new(),
            created_at,
            address: None,
            login_address: None,
            network: self.network(host.settings.as_ref()),
            listed_as: None,
            keep_files: false,
            role: Role::Spare,
            route: None,
            first_id: None,
        });
        self.acquire(&mut record, "").await?;
        let delivered = async { self.owner.programs.deliver(&self.logins.root(&record.target).await?).await };
        delivered.await.map(drop).map_err(|error| error.for_provider("prepare"))
    }
}

#[async_trait]
impl ExistingHosts for SshProvider {
    fn keep_files(&self) {
        self.keeps_files.store(true, Ordering::Relaxed);
    }

    fn check_logins(&self) {
        self.checks_logins.store(true, Ordering::Relaxed);
    }

    fn distrust_names(&self) {
        self.distrusts_names.store(true, Ordering::Relaxed);
    }

    fn expect_absence(&self, machine: &MachineId) {
        // Without its record, the host gets the usual time.
        if let Ok(Some(record)) = self.records.read(machine) {
            self.dialer.absences.expect(record);
        }
    }

    fn allow_equal_addresses(&self) {
        self.allows_equal_addresses.store(true, Ordering::Relaxed);
    }

    fn abandon_offline(&self) {
        self.abandons.store(true, Ordering::Relaxed);
    }

    fn restore_shared_files(&self) {
        self.restores_shared.store(true, Ordering::Relaxed);
    }

    async fn recognise(&self, hosts: &[MachineBatch], doubted: &[NodeName]) -> Result<Vec<Recognised>, ProviderError> {
        self.match_hosts(hosts, doubted).await
    }

    fn with_other_network(&self) -> Result<Vec<NodeName>, ProviderError> {
        let records = self.records.all().map_err(on_disk("list"))?.into_iter();
        Ok(records.filter(|record| self.wanted_network(record) != record.network).map(|record| record.name).collect())
    }

    async fn keys_to_install(&self, hosts: &[MachineBatch]) -> Vec<(String, String)> {
        let targets = self.targets(hosts).into_iter().filter(|_| self.logins.has_password(PasswordKind::Login));
        let keys = targets.map(async |target| {
            let session = self.logins.root(&target).await.ok().filter(muster_ssh::Session::is_by_password)?;
            Some((target.to_string(), session.public_key().await.ok()?.name))
        });
        join_all(keys).await.into_iter().flatten().collect()
    }

    fn update_logins(&self, hosts: &[MachineBatch]) -> Result<(), ProviderError> {
        let (mut targets, on_disk) = (self.targets(hosts), on_disk("store the log-ins"));
        self.records.store_relocated().map_err(&on_disk)?;
        // A key that was not found from this folder must not replace one that was.
        targets.retain(|target| target.key.as_deref().is_none_or(is_anchored));
        for record in
            self.records.all().map_err(&on_disk)?.into_iter().filter(|record| !targets.contains(&record.target))
        {
            let mut same = targets.iter().filter(|target| record.is_at(target));
            if let (Some(target), None) = (same.next(), same.next()) {
                let route = record.route.clone().filter(|_| target.jump == record.target.jump);
                let changed = Record { target: target.clone(), first_id: Some(record.id()), route, ..record };
                self.records.write(&changed).map_err(&on_disk)?;
            }
        }
        Ok(())
    }

    fn log_in_early(&self, hosts: &[MachineBatch]) {
        let Ok(ours) = self.records.all() else { return };
        let mut early = self.early_logins.lock();
        for target in self.targets(hosts).into_iter().filter(|target| !ours.iter().any(|record| record.is_at(target))) {
            let (logins, programs) = (Arc::clone(&self.logins), Arc::clone(&self.owner.programs));
            early.spawn(async move {
                // Both keep their results; errors are reported when the host is checked.
                drop(tokio::join!(logins.root(&target), programs.for_machine(std::env::consts::ARCH)));
            });
        }
    }

    async fn lacking_password(&self, kind: PasswordKind, hosts: &[MachineBatch], nodes: &[NodeName]) -> Option<String> {
        if self.logins.has_password(kind) {
            return None;
        }
        let mut targets = self.targets(hosts);
        let mut records = self.records.all().ok()?;
        records.retain(|record| !record.is_machine() || nodes.contains(&record.name));
        targets.extend(records.into_iter().map(|record| record.target));
        let logins = join_all(targets.iter().map(|target| self.logins.root(target))).await;
        let mut errors = logins.into_iter().filter_map(Result::err);
        let lacking = errors.find(|error| match kind {
            // The error may be that of a jump host.
            PasswordKind::Login => {
                error.password_method().is_some() && targets.iter().any(|target| target.to_string() == error.host)
            }
            PasswordKind::Sudo => error.problem == Problem::SudoPassword,
        });
        lacking.map(|error| error.host)
    }

    fn set_password(&self, kind: PasswordKind, password: Redacted<String>) {
        self.logins.set_password(kind, password);
    }

    async fn problems(&self, hosts: &[MachineBatch]) -> Vec<ProviderError> {
        let refused = self.refused(hosts).await.into_iter();
        refused.map(|host| host.refusal.for_provider("look at the hosts", &host.target)).collect()
    }

    async fn login_account(&self, host: &Tree) -> Option<LoginAccount> {
        let session = self.logins.plain(&self.target(Some(host)).ok()?).await.ok()?;
        let sudo_needs_password = Box::pin(session.as_root(None)).await.is_err();
        Some(LoginAccount { name: session.resolved().user.clone(), sudo_needs_password })
    }

    async fn accepted_key(&self, host: &Tree) -> Option<String> {
        let target = self.target(Some(host)).ok()?;
        self.dialer.absences.check(&self.logins.client, &target).await.ok()?;
        Some(Box::pin(self.logins.client.accepted_key(&target)).await?.line)
    }

    async fn login_key(&self, host: &Tree) -> Option<String> {
        let session = self.logins.plain(&self.target(Some(host)).ok()?).await.ok()?;
        if let Some(key) = self.personal_key(&session).await {
            return Some(key.line);
        }
        if let Some(key) = self.accepted_key(host).await {
            return Some(key);
        }
        Some(session.public_key().await.ok()?.line)
    }

    async fn offered_keys(&self, host: &Tree) -> Option<Vec<String>> {
        let session = self.logins.plain(&self.target(Some(host)).ok()?).await.ok()?;
        Some(session.usable_keys().await.into_iter().map(|key| key.line).collect())
    }

    async fn run(&self, host: &Tree, script: &str) -> Result<String, ProviderError> {
        let target = self.target(Some(host))?;
        let text = async { self.logins.root(&target).await?.run(script).await?.text() };
        text.await.map_err(|error| error.for_provider("run a command"))
    }

    async fn ask_program(&self, host: &Tree, request: Vec<u8>, limit: Duration) -> Result<Vec<u8>, ProviderError> {
        let target = self.target(Some(host))?;
        self.owner.programs.check()?;
        let output = async {
            let session = self.logins.root(&target).await?;
            Box::pin(self.owner.programs.run(&session, host_preview::COMMAND, &request, limit)).await
        };
        let output = output.await.map_err(|error| error.for_provider("preview the configuration"))?;
        // A greeting of the log-in shell may precede the reply.
        Ok(output.lines().next_back().unwrap_or_default().into())
    }

    fn opens_firewall(&self, host: &Tree) -> bool {
        crate::settings::read(Some(host)).0.open_firewall.or(self.owner.settings.open_firewall).unwrap_or(false)
    }

    async fn firewall(&self, host: &Tree) -> Result<HostFirewall, ProviderError> {
        self.read_firewall(host).await
    }

    async fn add_firewall_rules(&self, host: &Tree, rules: &BTreeSet<HostRule>) -> Result<(), ProviderError> {
        self.add_rules(host, rules).await
    }

    async fn remove_firewall_rules(&self, host: &Tree, rules: &BTreeSet<HostRule>) -> Result<(), ProviderError> {
        self.remove_rules(host, rules).await
    }

    async fn keep_spares(&self, spares: &[MachineBatch]) -> Vec<ProviderError> {
        let wanted = self.targets(spares);
        let is_surplus =
            |record: &Record| record.role == Role::Spare && !wanted.iter().any(|spare| record.is_at(spare));
        let mut errors = self.release_hosts(is_surplus).await;
        let prepared = join_all(spares.iter().map(|spare| self.prepare_spare(spare))).await;
        errors.extend(prepared.into_iter().filter_map(Result::err));
        errors
    }

    async fn is_spare(&self, host: &MachineBatch) -> bool {
        let (Ok(target), Ok(ours)) = (self.target(host.settings.as_ref()), self.records.all()) else { return false };
        ours.iter().any(|record| record.role == Role::Spare && record.is_at(&target))
            && self.refused(std::slice::from_ref(host)).await.is_empty()
    }

    async fn restore_abandoned(&self) -> Vec<ProviderError> {
        self.release_hosts(|record| record.role == Role::Abandoned).await
    }

    fn node_on(&self, host: &MachineBatch) -> Result<Option<NodeName>, ProviderError> {
        let Ok(target) = self.target(host.settings.as_ref()) else { return Ok(None) };
        let mut records = self.records.all().map_err(on_disk("list"))?.into_iter();
        Ok(records.find(|record| record.is_machine() && record.is_at(&target)).map(|record| record.name))
    }

    fn recorded(&self) -> Result<Vec<(String, Option<NodeName>)>, ProviderError> {
        let records = self.records.all().map_err(on_disk("list"))?.into_iter();
        Ok(records.map(|record| (record.target.host.clone(), record.is_machine().then_some(record.name))).collect())
    }

    fn recorded_logins(&self) -> Result<Vec<HostLogin>, ProviderError> {
        let config = &self.logins.client.settings().config;
        let records = self.records.all().map_err(on_disk("list"))?.into_iter();
        Ok(records.map(|record| record.target.into_login(config.clone())).collect())
    }

    async fn renew_routes(&self) -> Result<Vec<(NodeName, String)>, ProviderError> {
        let records = self.records.all().map_err(on_disk("list"))?;
        let nodes = records.into_iter().filter(Record::is_machine);
        let results = nodes.map(async |record| {
            let name = record.name.clone();
            self.renew_route(record).await.err().map(|error| (name, muster_stdx::chain(&error)))
        });
        Ok(join_all(results).await.into_iter().flatten().collect())
    }

    fn give_up(&self, host: &str) -> Result<(), ProviderError> {
        let mut records = self.records.all().map_err(on_disk("give up"))?;
        records.retain(|record| !record.is_machine() && record.target.host == host);
        records.iter().try_for_each(|record| self.records.remove(&record.id())).map_err(on_disk("give up"))
    }

    async fn generation(&self) -> Generation {
        // Without records, no host can be changed either.
        let records = self.records.all().unwrap_or_default();
        join_all(records.iter().map(|record| self.generation_of(record)))
            .await
            .into_iter()
            .flatten()
            .max()
            .unwrap_or_default()
    }

    fn take_remains(&self) -> Vec<Remains> {
        let (mut remains, restored) = (std::mem::take(&mut *self.remains.lock()), self.restored_shared.lock());
        let paths = self.remaining_paths.lock();
        for host in &mut remains {
            host.changes.retain(|text| paths.get(text).is_none_or(|path| !restored.contains(path)));
        }
        remains
    }
}

#[async_trait]
impl muster_provider::ClaimedHosts for SshProvider {
    async fn inspect(&self, host: &MachineBatch, files: &[&str]) -> Result<Option<HostClaim>, ProviderError> {
        let Some(host) = self.claimed(host).await? else { return Ok(None) };
        host.read(files).await.map(Some)
    }

    async fn reconnect(&self, host: &MachineBatch) -> Result<(), ProviderError> {
        self.still_claimed(host).await?.reconnect().await
    }

    async fn take_over(&self, host: &MachineBatch, handover: &Handover) -> Result<(), ProviderError> {
        self.still_claimed(host).await?.take_over(handover).await
    }
}
