//! Opens a cluster: its provider, keys and secrets.

pub mod away;
mod checkout;
pub mod cluster_file;
mod for_providers;
pub mod invited;
pub mod lost_keys;
mod no_agents;
pub(crate) mod numbering;
mod opened;
pub mod orphans;
pub(crate) mod providers;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use muster_app::code::ErrorCode;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_engine::Redactor;
use muster_engine::compile::Compiled;
use muster_pki::named::Authorities;
use muster_pki::{Authority, Secrets};
use muster_provider::Tags;
use muster_store::Store;
use muster_types::{ClusterName, Redacted};

use crate::context::{Context, LocalCommands};
use crate::file::{sandbox_copy, saved_files, secrets};
use crate::open::numbering::{keep_returning_hosts, number_as_recorded, number_booted, renumber};
use crate::open::providers::{providers_in, recorded, wanted};
use crate::state::unrecovered::Unrecovered;
use crate::state::{backlog, home, removed};
pub use cluster_file::ClusterFile;
pub use opened::{EngineOptions, Opened, Ready};

impl Context {
    /// Opens a recorded cluster.
    pub async fn open(&self, named: Option<&str>) -> Result<Opened, Failure> {
        let store = self.store()?;
        let name = self.choose(store.as_ref(), named).await?;
        let Some(record) = store.cluster(&name).await? else {
            return Err(self.unknown_cluster(store.as_ref(), &name).await?);
        };
        let providers = self.providers_of(&record).await?;
        let pki = self.pki(&name);
        let authority = Authority::open(&pki, &name)?.map(Arc::new);
        let redactor = Redactor::new(Secrets::read(&pki)?.values().cloned().collect());
        let generation = store.generation(&name).await?;
        if record.term.is_some()
            && let Err(error) = crate::store::reaper::ensure(&self.paths)
        {
            tracing::warn!(%error, "cannot start the process that removes expired clusters");
        }
        let mut opened = Opened {
            certificates: self.certificates(&name),
            pki: self.pki(&name),
            folder: self.paths.cluster(&name),
            name,
            store,
            providers,
            authority,
            generation,
            redactor,
            away: BTreeSet::new(),
            reporter: Arc::clone(&self.reporter),
        };
        Box::pin(away::load(&mut opened, None)).await?;
        Ok(opened)
    }

    /// Like `open`, but providers get the current values of their credentials, where those can be read.
    pub async fn open_with_current_credentials(&self, name: &ClusterName) -> Result<Opened, Failure> {
        let mut opened = self.open(Some(name.as_str())).await?;
        let Some(record) = opened.store.cluster(name).await? else { return Ok(opened) };
        let current = saved_files::current_credentials(&record, self)?;
        if !current.is_empty() {
            let mut known = Secrets::read(&self.pki(name))?;
            known.extend(current);
            opened.redactor.add(known.values().cloned().collect());
            let providers = self.providers(name, recorded(&record), &known).await?;
            // The stored ones may be the newer ones.
            if providers.list(&Tags::new()).await.is_ok() {
                opened.providers = providers;
            }
        }
        Ok(opened)
    }

    /// Opens the cluster that a file describes, whether or not it exists. Creates nothing: templates see existing secrets only.
    pub async fn look_at(&self, compiled: &mut Compiled) -> Result<Opened, Failure> {
        let name = compiled.spec.name.value.clone();
        let store = self.store()?;
        crate::context::conversion::require_converted(&name, self)?;
        let record = store.cluster(&name).await?;
        compiled.keep_recorded(&record.as_ref().map(|record| record.reading.clone()).unwrap_or_default());
        let pki = self.pki(&name);
        let authority = Authority::open(&pki, &name)?.map(Arc::new);
        sandbox_copy::require_same_kind(compiled, record.is_some() || authority.is_some(), self)?;
        let mut known = Secrets::read(&pki)?;
        known.extend(secrets::look(compiled, self));
        let providers = self.providers(&name, wanted(compiled, record.as_ref()), &known).await?;
        let mut recorded = record.as_ref().map(|record| record.reading.hosts.clone()).unwrap_or_default();
        if recorded.is_empty() {
            number_as_recorded(compiled, &providers)?;
        } else {
            keep_returning_hosts(compiled, &mut recorded, &providers)?;
        }
        number_booted(compiled, recorded, &providers)?;
        let redactor = Redactor::new(known.values().cloned().collect());
        compiled.hide_derived_secrets(redactor.clone());
        compiled.give_secrets(known);
        self.set_commands(compiled, None)?;
        if backlog::exists(&pki)? {
            let entries = backlog::read(&pki, &store.nodes(&name).await?)?;
            compiled.left_earlier = entries.into_iter().map(|(node, missed)| (node, missed.left_earlier)).collect();
        }
        let generation = store.generation(&name).await?;
        let mut opened = Opened {
            certificates: self.certificates(&name),
            pki: self.pki(&name),
            folder: self.paths.cluster(&name),
            name,
            store,
            providers,
            authority,
            generation,
            redactor,
            away: BTreeSet::new(),
            reporter: Arc::clone(&self.reporter),
        };
        Box::pin(away::load(&mut opened, None)).await?;
        Box::pin(away::notice_returns(&opened)).await?;
        Box::pin(renumber(compiled, &opened, &[])).await?;
        if let Some(conflict) = compiled.name_conflict() {
            return Err(Failure::new(conflict.message, conflict.hint, ExitStatus::BAD_FILE));
        }
        Box::pin(away::load(&mut opened, Some(compiled))).await?;
        Ok(opened)
    }

    /// Like `look_at`, but for commands that create machines: also creates the cluster's CA and secrets if missing.
    pub async fn create(&self, compiled: &mut Compiled) -> Result<Opened, Failure> {
        for name in providers_in(compiled) {
            self.factory(&name)?.permitted().map_err(|error| {
                let hint = error.hint.clone();
                Failure::of(error, hint, ExitStatus::NO_PERMISSION).because(ErrorCode::NoPermission)
            })?;
        }
        let mut opened = self.look_at(compiled).await?;
        // Secrets are read first, so that a cluster with a missing secret leaves no keys behind.
        let mut known = Secrets::read(&self.pki(&opened.name))?;
        let brought = secrets::bring(compiled, &known, self)?;
        // Those from commands are only known now, and providers may need them.
        if !brought.is_empty() {
            known.extend(brought.clone());
            let record = opened.store.cluster(&opened.name).await?;
            opened.providers = self.providers(&opened.name, wanted(compiled, record.as_ref()), &known).await?;
            Box::pin(away::load(&mut opened, None)).await?;
            Box::pin(renumber(compiled, &opened, &[])).await?;
            Box::pin(away::load(&mut opened, Some(compiled))).await?;
        }
        if opened.authority.is_none() && compiled.is_sandbox_copy() {
            lost_keys::refuse(&opened).await?;
            sandbox_copy::mark(&opened.name, self)?;
        } else if opened.authority.is_none() {
            // Before keys are made for a cluster that the plan would refuse.
            compiled.named_cas().iter().try_for_each(|name| Authorities::new(&self.documents).open(name).map(drop))?;
            lost_keys::refuse(&opened).await?;
        }
        self.with_keys(compiled, opened, brought)
    }

    /// Like `create`, for clusters that exist. Fails if the cluster has just been removed, instead of creating new keys for it.
    pub async fn reopen(&self, compiled: &mut Compiled) -> Result<Opened, Failure> {
        let opened = self.look_at(compiled).await?;
        opened.authority()?;
        let brought = secrets::bring(compiled, &Secrets::read(&self.pki(&opened.name))?, self)?;
        self.with_keys(compiled, opened, brought)
    }

    fn with_keys(
        &self,
        compiled: &mut Compiled,
        mut opened: Opened,
        brought: BTreeMap<String, Redacted<String>>,
    ) -> Result<Opened, Failure> {
        let pki = self.pki(&opened.name);
        Unrecovered::of_file(&pki, compiled)?.check(compiled)?;
        let stored = Secrets::read(&pki)?;
        // A stored value is replaced only when a plan is approved.
        let (known, brought): (BTreeMap<_, _>, _) =
            brought.into_iter().partition(|(name, _)| stored.get(name).is_some());
        let hosts = compiled.hosts().into_iter().map(|host| host.place).collect();
        home::claim(&opened.name, &home::Uses { providers: providers_in(compiled), hosts }, self)?;
        if opened.providers.existing_hosts().is_none() {
            let providers = opened.providers.each().map(|provider| provider.name().to_owned()).collect();
            home::release_if_unneeded(&opened.name, &home::Uses { providers, hosts: Vec::new() }, self)?;
        }
        muster_stdx::create_private_dir(&opened.folder)?;
        if opened.authority.is_none() {
            opened.authority = Some(Arc::new(Authority::open_or_create(&pki, &opened.name)?));
        }
        let mut secrets = Secrets::open_or_create(&pki, compiled.wanted_secrets(), brought)?;
        secrets.extend(known);
        opened.redactor.add(secrets.values().cloned().collect());
        compiled.give_secrets(secrets);
        self.set_commands(compiled, Some(self.local_commands))?;
        Ok(opened)
    }

    /// Gives templates the output of commands. `None`: commands that have not run yet are not run.
    pub fn set_commands(&self, compiled: &mut Compiled, running: Option<LocalCommands>) -> Result<(), Failure> {
        self.registry.formats.iter().try_for_each(|format| format.set_commands(compiled, running, self))
    }

    pub async fn unknown_cluster(&self, store: &dyn Store, name: &ClusterName) -> Result<Failure, Failure> {
        let names: Vec<String> = store.clusters().await?.iter().map(|cluster| cluster.name.to_string()).collect();
        let hint = if orphans::has_machines(self, name).await? {
            format!("its machines exist but its state was lost: recover it with `muster state adopt {name}`")
        } else if names.is_empty() {
            "no clusters exist yet: create one with `muster up FILE`".to_owned()
        } else if let Some(cluster) = with_node(store, name.as_str()).await? {
            format!("`{name}` is a node of cluster {cluster}: `muster explain {name} -c {cluster}` shows its state")
        } else {
            format!("existing clusters: {}", names.join(", "))
        };
        let gone = removed::describe(store, name).await?.map(|words| format!(": {words}")).unwrap_or_default();
        Ok(Failure::new(format!("there is no cluster `{name}`{gone}"), hint, ExitStatus::FAILED)
            .because(ErrorCode::NoCluster))
    }
}

/// Finds a cluster that has a node of this name.
async fn with_node(store: &dyn Store, node: &str) -> Result<Option<ClusterName>, Failure> {
    for cluster in store.clusters().await? {
        if store.nodes(&cluster.name).await?.iter().any(|record| record.name.as_str() == node) {
            return Ok(Some(cluster.name));
        }
    }
    Ok(None)
}
