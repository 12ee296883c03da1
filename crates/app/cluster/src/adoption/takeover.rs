//! Gives existing hosts a new owner: a new CA, certificates and gossip keys, and the catalog of services with a new signature.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use muster_api::Bootstrap;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_engine::compile::Compiled;
use muster_engine::vpn::INVITED;
use muster_engine::{CLUSTER_TAG, owner_tag};
use muster_failover::Catalog;
use muster_pki::{Authority, NodeKey, Secrets, new_token, open_catalog, pem_blocks, sign_catalog, token_hash};
use muster_provider::Handover;
use muster_store::ClusterRecord;
use muster_types::{MachineId, Redacted, fold_names};
use muster_wireguard::Config;
use serde_json::{Value, json};

use super::hosts::AllHosts;
use super::refused_keys;
use super::survey::{BOOTSTRAP, CATALOG, GOSSIP, Host, IDENTITY, SERVICE_SECRETS, Survey, TUNNEL};
use crate::context::Context;
use crate::file::secrets;
use crate::guards::DirectGoal;
use crate::open::{EngineOptions, Opened};
use crate::services::STORED;
use crate::state::lease;
use crate::state::unrecovered::{Unrecovered, generated};

pub(super) struct Takeover<'a> {
    pub(super) context: &'a Context,
    pub(super) opened: &'a Opened,
    pub(super) compiled: &'a Compiled,
    pub(super) survey: &'a Survey,
    /// The hosts that do not have the keys of this state, and the spares.
    pub(super) foreign: Vec<&'a Host>,
    /// The state is that of this cluster, but older than its keys. Its secrets stay.
    pub(super) replaces_keys: bool,
}

impl Takeover<'_> {
    /// Everything that cannot be read again afterwards is stored before the first host changes.
    pub(super) async fn run(&self, hosts: &AllHosts<'_>) -> Result<Authority, Failure> {
        let Self { context, opened, compiled, .. } = *self;
        self.check()?;
        let catalog = self.newest_catalog()?;
        let secrets = self.readable_secrets()?;
        self.ask(catalog.as_ref(), hosts.has_booted())?;
        let engine = opened.engine("adopt", EngineOptions::default())?.engine;
        lease::take(&engine, &opened.name, context).await?;
        let permit = DirectGoal::Adopt.permit(&engine, opened, context).await?;
        muster_stdx::create_private_dir(&opened.folder)?;
        let pki = context.pki(&opened.name);
        let mut unrecovered = Unrecovered { is_under_way: true, ..Unrecovered::read(&pki)? };
        // If other hosts were taken over before, the secrets here are theirs.
        if self.foreign.len() == self.survey.claimed.len() && !self.replaces_keys {
            unrecovered.secrets = generated(compiled).into_iter().filter(|name| !secrets.contains_key(name)).collect();
            Secrets::open_or_create(&pki, &BTreeMap::new(), secrets)?;
        }
        unrecovered.write(&pki)?;
        catalog.iter().try_for_each(|catalog| pki.put_json(STORED, catalog))?;
        if self.replaces_keys {
            refused_keys::replace(opened, context)?;
        }
        let authority = Authority::open_or_create(&pki, &opened.name)?;
        self.forget_old_owner(&authority).await?;
        let take = async |host: &&Host| -> Result<(), Failure> {
            let mut handover = handover(host, &authority, catalog.as_ref())?;
            // First, because the other files make the host count as taken over.
            handover.files.splice(..0, self.restricted_tunnel(host)?);
            Ok(permit.take_over(hosts, &host.listed.machine, &handover).await?)
        };
        let results = join_all(self.foreign.iter().map(take)).await;
        engine.release().await?;
        results.into_iter().collect::<Result<(), _>>().map(|()| authority)
    }

    /// The settings of a tunnel without the profiles, invitations and machines that the previous owner keeps.
    fn restricted_tunnel(&self, host: &Host) -> Result<Option<(&'static str, Redacted<String>)>, Failure> {
        let Some(mut config) = host.json::<Config>(TUNNEL)? else { return Ok(None) };
        let tunnels = self.survey.claimed.iter().filter_map(|host| host.json::<Config>(TUNNEL).ok()?);
        let addresses: BTreeSet<_> = tunnels.map(|tunnel| tunnel.interface.address).collect();
        config.peers.retain(|peer| addresses.contains(&peer.address));
        config.invitations.clear();
        Ok(Some((TUNNEL, Redacted::new(json!(config).to_string()))))
    }

    fn check(&self) -> Result<(), Failure> {
        let refuse = |why: &str, hint: &str| {
            Err(Failure::new(format!("no host was taken over: {why}"), hint, ExitStatus::FAILED))
        };
        super::hosts::require_no_others(&self.opened.providers)?;
        let owners: BTreeMap<_, _> =
            self.foreign.iter().filter_map(|host| Some((host.owner_tag()?, host.listed.place.as_str()))).collect();
        if owners.len() > 1 {
            let why = format!("{} belong to different clusters of this name", fold_names(owners.into_values()));
            return refuse(&why, "list only the hosts of one of them");
        }
        self.survey.require_distinct()
    }

    fn ask(&self, catalog: Option<&Catalog>, is_agreed: bool) -> Result<(), Failure> {
        let reporter = &self.context.reporter;
        if self.replaces_keys {
            reporter.notice("The hosts refuse the keys of this state, which is older than their last rotation.");
        }
        for Host { listed, claim } in &self.foreign {
            let node = claim.node.as_ref().map_or("a spare", |node| node.as_str());
            reporter.notice(&format!("take over {} as {node} from {}", listed.place, claim.owner));
        }
        for (name, _) in catalog.iter().flat_map(|catalog| &catalog.services).filter(|(_, service)| !service.stopped) {
            reporter.notice(&format!("restart service {name}, as after a failure of its node"));
        }
        if self.foreign.iter().any(|host| host.claim.files.contains_key(TUNNEL)) {
            reporter.notice("end all profiles and invitations of the VPN");
        }
        if self.opened.providers.each().any(|it| it.name() == INVITED) {
            reporter
                .notice("cut off the invited machines, which keep their data; after `muster up`, invite them again");
        }
        if is_agreed
            || self.context.confirm("Restart their agents with new keys, and refuse the previous owner from now on?")?
        {
            return Ok(());
        }
        Err(Failure::declined(
            "nothing was changed",
            "with a backup that has the current keys, `muster state restore` needs no restart",
        ))
    }

    /// Only the CA that the claims of all hosts name is trusted, so that one host cannot add services for the others.
    fn newest_catalog(&self) -> Result<Option<Catalog>, Failure> {
        let name = &self.opened.name;
        let mut trusted: BTreeSet<String> = self.opened.authority.iter().map(|own| own.ca_pem().to_owned()).collect();
        // Beside hosts with the keys of this state, a single other one proves nothing.
        let is_first = self.foreign.len() == self.survey.claimed.len();
        for host in self.foreign.iter().filter(|_| is_first) {
            let ca = host.json::<Bootstrap>(BOOTSTRAP)?.map(|bootstrap| bootstrap.ca);
            trusted.extend(ca.filter(|ca| host.owner_tag() == Some(&owner_tag(name, ca))));
        }
        // After a rotation, the tag is that of the first CA, and the current one is that which most hosts name.
        let named: Vec<String> = self.foreign.iter().filter(|_| is_first).filter_map(|host| trusted_by(host)).collect();
        let is_common = |ca: &&str| 2 * named.iter().filter(|other| other.contains(ca)).count() > named.len();
        trusted
            .extend(named.iter().flat_map(|all| pem_blocks(all, "CERTIFICATE")).filter(is_common).map(str::to_owned));
        let mut catalogs: Vec<Catalog> = self.context.pki(name).json(STORED)?.into_iter().collect();
        for host in &self.survey.claimed {
            let Some(signed) = host.claim.files.get(CATALOG) else { continue };
            let text = trusted.iter().find_map(|ca| open_catalog(signed.expose(), ca, name).ok());
            match text.and_then(|text| serde_json::from_slice(&text).ok()) {
                None if is_first => return Err(host.damaged(CATALOG)),
                catalog => catalogs.extend::<Option<Catalog>>(catalog),
            }
        }
        Ok(catalogs.into_iter().max_by_key(|catalog| catalog.serial))
    }

    /// The secrets that the file names, as far as this machine has them, and those that services use.
    fn readable_secrets(&self) -> Result<BTreeMap<String, Redacted<String>>, Failure> {
        let mut found = secrets::look(self.compiled, self.context);
        for host in &self.foreign {
            found.extend(host.json::<BTreeMap<_, _>>(SERVICE_SECRETS)?.unwrap_or_default());
        }
        Ok(found)
    }

    /// Removes the records of these nodes, which are then made from their hosts. The caller holds the lease.
    async fn forget_old_owner(&self, authority: &Authority) -> Result<(), Failure> {
        let Opened { store, name, .. } = self.opened;
        let Some(record) = store.cluster(name).await? else { return Ok(()) };
        let under = store.generation(name).await?;
        let intents = store.open_intents(name).await?;
        for node in self.foreign.iter().filter_map(|host| host.claim.node.as_ref()) {
            for intent in intents.iter().filter(|intent| intent.node == *node) {
                store.finish(name, &intent.id, None, under).await?;
            }
            store.remove_node(name, node, under).await?;
        }
        let record = ClusterRecord { owner_tag: owner_tag(name, authority.first_pem()), removing: false, ..record };
        Ok(store.put_cluster(&record, under).await.map(drop)?)
    }
}

pub(super) fn trusted_by(host: &Host) -> Option<String> {
    let rotated = host.json::<Value>(IDENTITY).ok().flatten().and_then(|it| Some(it["trusted"].as_str()?.to_owned()));
    rotated.or_else(|| Some(host.json::<Bootstrap>(BOOTSTRAP).ok()??.ca))
}

/// The files with which the agent starts as an enrolled node of the new owner.
fn handover(host: &Host, authority: &Authority, catalog: Option<&Catalog>) -> Result<Handover, Failure> {
    let Some(node) = &host.claim.node else { return Ok(Handover::default()) };
    let bootstrap = Bootstrap {
        version: muster_api::BOOTSTRAP_VERSION,
        cluster: authority.cluster().clone(),
        node: node.clone(),
        ca: authority.ca_pem().to_owned(),
        token_sha256: token_hash(new_token()?.expose()),
        port: muster_api::AGENT_PORT,
    };
    let key = NodeKey::generate()?;
    let certificate = authority.sign_node(&key.csr(node)?, node)?;
    let identity = json!({
        "version": 1, "cluster": bootstrap.cluster, "node": node, "token_sha256": bootstrap.token_sha256,
        "key": key.pem().expose(), "certificate": certificate, "enrolled_with": certificate, "token_reuses": 0,
    });
    let mut files = vec![(IDENTITY, identity.to_string())];
    // The agent ignores a damaged file, too, and `up` sends the settings again.
    if let Ok(Some(mut gossip @ Value::Object(_))) = host.json(GOSSIP) {
        gossip["keys"] = json!(authority.gossip_keys()?);
        files.push((GOSSIP, gossip.to_string()));
    }
    if let Some(catalog) = catalog {
        files.push((CATALOG, sign_catalog(json!(catalog).to_string().as_bytes(), &authority.operator()?)?));
    }
    // After the catalog, whose old signature cannot be checked without the old CA.
    files.push((BOOTSTRAP, json!(bootstrap).to_string()));
    let voter = catalog.and_then(|catalog| catalog.voters.members.iter().find(|voter| voter.name == node.as_str()));
    Ok(Handover {
        id: voter.filter(|voter| !voter.machine.contains('/')).map(|voter| MachineId::new(voter.machine.clone())),
        tags: [(CLUSTER_TAG.to_owned(), owner_tag(authority.cluster(), authority.first_pem()))].into(),
        files: files.into_iter().map(|(path, text)| (path, Redacted::new(text))).collect(),
    })
}
