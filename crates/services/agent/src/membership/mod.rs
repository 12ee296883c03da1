//! Makes the node a member of the gossip, through which nodes know who is alive even if no controller is running.
//!
//! The owner sends the settings over mutual TLS. The node stores them together with the members it knows, so after a reboot
//! it joins again by itself.

mod answers;
mod events;
mod keyring;
mod member;
mod metrics;
mod monitor;
pub(crate) mod routes;
mod setup;
mod shutdown;
mod signed_commands;
mod view;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use muster_api::{HandlerReply, JoinRequest, MonitorEvent, TagsRequest, View};
use muster_gossip::snapshot::Snapshot;
use muster_gossip::wire::keyring::KeyError;
use muster_gossip::{Coalescing, Config, ConfigError, JoinOptions, SerfSettings, Status};
use muster_gossip_net::{BindError, Handle, Joined, SnapshotFile, Sockets};
use muster_stdx::{Backoff, OnError, chain};
use parking_lot::{Mutex, RwLock};
use tokio::net::TcpListener;
use tokio::sync::{Notify, mpsc};
use tokio_util::sync::CancellationToken;

use events::Watch;
use monitor::Monitor;
use setup::Setup;
use view::Folded;

use crate::apply::Applier;
use crate::node::Node;

/// How long a join request waits for the first contact before it returns.
const CONTACT: Duration = Duration::from_secs(1);
/// Pauses between attempts to find other members; they double each time.
const PAUSE_FIRST: Duration = Duration::from_millis(10);
const PAUSE_LONGEST: Duration = Duration::from_secs(30);
/// The largest size that fits into a packet, since commands include their signer's certificate.
const ORDER_BYTES_MAX: usize = 1340;
/// After this long without an answer, the next addresses are tried as well.
const NEXT_SEED_AFTER: Duration = Duration::from_millis(200);
/// Number of addresses that are tried at the same time.
const AT_ONCE: usize = 8;

#[derive(Debug, thiserror::Error)]
pub(crate) enum MembershipError {
    #[error("a key of the gossip is not in base64")]
    KeyText,
    #[error("cannot use a key of the gossip")]
    Key(#[source] KeyError),
    #[error("cannot listen for the gossip")]
    Bind(#[source] BindError),
    #[error("cannot serve metrics")]
    Metrics(#[source] io::Error),
    #[error("cannot start the gossip")]
    Config(#[source] ConfigError),
    #[error("cannot store the list of known members")]
    Snapshot(#[source] io::Error),
    #[error("{0}")]
    SignedCommand(String),
    #[error("the tag `{0}` is set in the cluster file")]
    FileTag(String),
    #[error("the node has not joined the gossip yet")]
    NotThere,
    #[error("its seed nodes do not answer")]
    SeedsSilent,
    #[error("the gossip has stopped")]
    Ended,
}

/// The node's gossip settings, and its running member, if any. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Membership(Arc<Inner>);

struct Inner {
    node: Arc<Node>,
    applier: Applier,
    monitor: Monitor,
    /// Allows only one change at a time.
    changing: tokio::sync::Mutex<()>,
    /// Allows only one write at a time.
    writing: tokio::sync::Mutex<()>,
    member: RwLock<Option<Member>>,
}

/// A running member. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Member {
    pub(crate) handle: Handle,
    setup: Arc<Setup>,
    /// Why the last contact could not be reached, while no other member is known.
    alone: Arc<Mutex<Option<String>>>,
    folded: Arc<Folded>,
    /// Notified when another member joins.
    company: Arc<Notify>,
    stop: CancellationToken,
    stopped: CancellationToken,
}

impl Membership {
    pub(crate) fn new(node: &Arc<Node>, applier: &Applier) -> Self {
        Self(Arc::new(Inner {
            node: Arc::clone(node),
            applier: applier.clone(),
            monitor: Monitor::default(),
            changing: tokio::sync::Mutex::default(),
            writing: tokio::sync::Mutex::default(),
            member: RwLock::default(),
        }))
    }

    /// Joins the gossip again with the stored settings, after the agent was restarted.
    pub(crate) async fn resume(&self) {
        let Some(setup) = Setup::read(&self.setup_path(), &self.0.node.cluster, &self.0.node.name) else { return };
        let _changing = self.0.changing.lock().await;
        match self.start(setup).await {
            Ok(member) => self.contact_known_members(&member),
            Err(error) => tracing::error!(error = chain(&error), "the node cannot rejoin the gossip"),
        }
    }

    /// Joins with the owner's settings. Returns when one of its seeds is known, or after a time limit.
    pub(crate) async fn join(&self, request: JoinRequest, address: IpAddr) -> Result<(), MembershipError> {
        let _changing = self.0.changing.lock().await;
        let mut setup = Setup::new(&self.0.node.cluster, &self.0.node.name, address, request);
        let contacts = setup.contacts.clone();
        let member = match self.member() {
            Some(member) if member.can_become(&setup).await => self.change(member, setup).await?,
            member => {
                if let Some(member) = member {
                    // Others accept a new address only with a higher incarnation, and that can be ahead of the clock.
                    setup.born = setup.born.max(member.incarnation().await.saturating_add(1));
                    member.end().await;
                }
                let member = self.start(setup).await?;
                self.remember();
                member
            }
        };
        if tokio::time::timeout(CONTACT, member.find(contacts.clone(), 1)).await.is_err() {
            member.alone.lock().get_or_insert_with(|| MembershipError::SeedsSilent.to_string());
            self.contact_known_members(&member);
        } else if !contacts.is_empty() && !member.knows_any(contacts.clone()).await {
            // It is not alone, but the seeds are in another gossip ring or have just joined this one. The owner repeats a
            // refused request.
            let joined = tokio::time::timeout(CONTACT, member.handle.join(contacts, JoinOptions::default())).await;
            if !matches!(joined, Ok(Ok(Joined { contacted: 1.., .. }))) {
                return Err(MembershipError::SeedsSilent);
            }
        }
        Ok(())
    }

    pub(crate) fn member(&self) -> Option<Member> {
        self.0.member.read().clone()
    }

    pub(crate) async fn view(&self) -> View {
        match self.member() {
            Some(member) => member.view().await.unwrap_or_default(),
            None => View::default(),
        }
    }

    /// All tags, as other members see them.
    pub(crate) fn tags(&self) -> BTreeMap<String, String> {
        self.member().map(|member| member.setup.tags()).unwrap_or_default()
    }

    /// The event handlers of this node.
    pub(crate) fn handlers(&self) -> Vec<HandlerReply> {
        let entries =
            self.0.applier.state().map(|config| events::entries(&config, &self.0.node.root)).unwrap_or_default();
        let shown = entries.into_iter().map(|entry| HandlerReply {
            on: entry.filter.to_string().trim_end_matches(':').to_owned(),
            run: entry.script,
        });
        shown.collect()
    }

    pub(crate) fn watch(&self) -> mpsc::Receiver<MonitorEvent> {
        self.0.monitor.watch()
    }

    /// Changes tags that are not set in the owner's file.
    pub(crate) async fn set_tags(&self, request: TagsRequest) -> Result<BTreeMap<String, String>, MembershipError> {
        let _changing = self.0.changing.lock().await;
        let member = self.member().ok_or(MembershipError::NotThere)?;
        let TagsRequest { set, delete } = request;
        if let Some(tag) = set.keys().chain(&delete).find(|tag| member.setup.place.tags.contains_key(*tag)) {
            return Err(MembershipError::FileTag(tag.clone()));
        }
        let mut setup = Setup::clone(&member.setup);
        setup.own_tags.retain(|tag, _| !delete.contains(tag));
        setup.own_tags.extend(set);
        let result = member.handle.set_tags(setup.tags()).await.map_err(|_| MembershipError::Ended)?;
        result.map_err(MembershipError::Config)?;
        let tags = setup.tags();
        self.set_member(&Member { setup: Arc::new(setup), ..member });
        self.remember();
        Ok(tags)
    }

    fn set_member(&self, member: &Member) {
        *self.0.member.write() = Some(member.clone());
    }

    fn setup_path(&self) -> PathBuf {
        self.0.node.state_dir.join("gossip.json")
    }

    fn snapshot_path(&self) -> PathBuf {
        self.0.node.state_dir.join("members")
    }

    async fn start(&self, setup: Setup) -> Result<Member, MembershipError> {
        let keyring = setup.keyring()?;
        let everywhere = match setup.address {
            IpAddr::V4(_) => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
            IpAddr::V6(_) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
        };
        let bind = SocketAddr::new(everywhere, setup.place.port);
        let sockets = Sockets::bind(bind).await.map_err(MembershipError::Bind)?;
        let snapshot = SnapshotFile::open(&self.snapshot_path(), true).map_err(MembershipError::Snapshot)?;
        let mut config = Config::new(self.0.node.name.as_str(), SocketAddr::new(setup.address, setup.place.port));
        config.tags = setup.tags();
        config.keyring = Some(keyring);
        config.coalesce = Some(Coalescing::default());
        // Certificates decide who may use a name, so a replacement machine can take over its name at once.
        config.born = Some(setup.born);
        // Nodes are close to each other and often small, so compression would cost more than it saves.
        config.compress = false;
        config.tuning.quiet_join = true;
        config.serf = SerfSettings {
            event_size_max: ORDER_BYTES_MAX,
            query_size_max: ORDER_BYTES_MAX,
            ..SerfSettings::default()
        };
        let built = muster_gossip_net::build(config, sockets, Some(snapshot));
        let (service, handle, notices) = built.map_err(MembershipError::Config)?;
        let (stop, stopped) = (CancellationToken::new(), CancellationToken::new());
        let setup = Arc::new(setup);
        let member = Member {
            handle,
            setup,
            alone: Arc::default(),
            folded: Arc::default(),
            company: Arc::default(),
            stop: stop.clone(),
            stopped: stopped.clone(),
        };
        if let Some(port) = member.setup.place.metrics_port {
            let listener =
                TcpListener::bind(SocketAddr::new(everywhere, port)).await.map_err(MembershipError::Metrics)?;
            let (serving, stop) = (metrics::serve(listener, member.clone()), member.stop.clone());
            self.0.node.supervisor.spawn("gossip metrics", OnError::Log, async move {
                stop.run_until_cancelled(serving).await.unwrap_or(Ok(()))
            });
        }
        let (membership, ended) = (self.clone(), stop.clone());
        self.0.node.supervisor.spawn("shutdown requests", OnError::Log, async move {
            ended.run_until_cancelled(membership.announce_shutdowns()).await;
            Ok::<_, Infallible>(())
        });
        self.0.node.supervisor.spawn("gossip", OnError::Log, async move {
            let _stopped = stopped.drop_guard();
            service.run(stop).await;
            Ok::<_, Infallible>(())
        });
        self.set_member(&member);
        self.0.node.supervisor.spawn("members", OnError::Log, Watch::new(self.clone(), member.clone()).run(notices));
        Ok(member)
    }

    /// Keeps the member but changes its tags and contacts. Its keys are only changed through the gossip.
    async fn change(&self, member: Member, setup: Setup) -> Result<Member, MembershipError> {
        if member.setup.place == setup.place && member.setup.contacts == setup.contacts {
            return Ok(member);
        }
        let setup = Setup { own_tags: member.setup.own_tags.clone(), born: member.setup.born, ..setup };
        if member.setup.tags() != setup.tags() {
            let set = member.handle.set_tags(setup.tags()).await.map_err(|_| MembershipError::Ended)?;
            set.map_err(MembershipError::Config)?;
        }
        let member = Member { setup: Arc::new(setup), ..member };
        self.set_member(&member);
        self.remember();
        Ok(member)
    }

    /// Stores the settings in the background. If a crash prevents this, the owner's next check corrects it.
    fn remember(&self) {
        let membership = self.clone();
        self.0.node.supervisor.spawn("gossip snapshot", OnError::Log, async move {
            let _writing = membership.0.writing.lock().await;
            let Some(member) = membership.member() else { return Ok(()) };
            let keyring = member.handle.with(|gossip, _| gossip.keyring().cloned()).await;
            let Ok(Some(keyring)) = keyring else { return Ok(()) };
            let (setup, path) = (member.setup.with_keys(&keyring), membership.setup_path());
            let written = tokio::task::spawn_blocking(move || setup.write(&path)).await.map_err(io::Error::other)?;
            if let Err(error) = &written {
                tracing::warn!(%error, "cannot store the gossip settings");
            }
            written
        });
    }

    /// Tries to reach previously known members until one responds.
    fn contact_known_members(&self, member: &Member) {
        let (member, path, node) = (member.clone(), self.snapshot_path(), self.0.node.name.clone());
        self.0.node.supervisor.spawn("find members", OnError::Log, async move {
            let known = fs_err::tokio::read(path).await.unwrap_or_default();
            let known = Snapshot::replay(&String::from_utf8_lossy(&known), true);
            let others = known.alive().iter().filter(|(name, _)| **name != node.as_str());
            let mut contacts: Vec<SocketAddr> = others.map(|(_, address)| *address).collect();
            contacts.extend(&member.setup.contacts);
            member.find(contacts, AT_ONCE).await;
            Ok::<_, Infallible>(())
        });
    }
}

impl Member {
    async fn view(&self) -> Option<View> {
        let (setup, metrics, folded) = (Arc::clone(&self.setup), self.handle.clone(), Arc::clone(&self.folded));
        let view = move |gossip: &mut _, now| view::view(gossip, now, &setup, metrics.metrics(), &folded);
        let view = self.handle.with(view).await;
        let alone = self.alone.lock().clone();
        Some(View { alone, ..view.ok()? })
    }

    /// Whether this member can switch to another setup without a restart. If it knows the owner's first key, the others are
    /// distributed by the gossip.
    async fn can_become(&self, setup: &Setup) -> bool {
        let keyring = self.handle.with(|gossip, _| gossip.keyring().cloned()).await;
        let Ok(Some(keyring)) = keyring else { return false };
        let (own, other) = (self.setup.with_keys(&keyring), setup);
        own.address == other.address
            && (own.place.port, own.place.metrics_port) == (other.place.port, other.place.metrics_port)
            && other.keys.first().is_some_and(|key| own.keys.contains(key))
    }

    async fn incarnation(&self) -> u32 {
        let own = self.handle.with(|gossip, _| gossip.peer(gossip.name()).map(|own| own.incarnation));
        own.await.ok().flatten().unwrap_or(self.setup.born)
    }

    async fn is_alone(&self) -> bool {
        let others = self.handle.with(|gossip, _| {
            gossip.members().filter(|member| member.status == Status::Alive && &*member.name != gossip.name()).count()
        });
        others.await.is_ok_and(|others| others == 0)
    }

    async fn knows_any(&self, addresses: Vec<SocketAddr>) -> bool {
        let knows = self.handle.with(move |gossip, _| {
            let alive = gossip.members().filter(|member| member.status == Status::Alive);
            alive.filter_map(|member| gossip.peer(&member.name)).any(|peer| addresses.contains(&peer.address))
        });
        knows.await.unwrap_or(false)
    }

    /// Tries the addresses repeatedly until one responds, or until another member has found this one.
    async fn find(&self, mut contacts: Vec<SocketAddr>, at_once: usize) {
        contacts.dedup();
        let mut backoff = Backoff::new(PAUSE_FIRST, PAUSE_LONGEST);
        while !contacts.is_empty() && self.is_alone().await {
            for some in contacts.chunks(at_once) {
                // A slow address does not delay the attempts for the next ones; its push/pull exchange continues.
                let joined = tokio::select! {
                    joined = self.handle.join(some.to_vec(), JoinOptions::default()) => joined,
                    () = self.company.notified() => Ok(Joined { contacted: 1, failures: Vec::new() }),
                    () = tokio::time::sleep(NEXT_SEED_AFTER) => continue,
                };
                let Ok(joined) = joined else { return };
                let reason = joined.failures.last().map(ToString::to_string).filter(|_| joined.contacted == 0);
                let found = reason.is_none();
                *self.alone.lock() = reason;
                if found {
                    return;
                }
            }
            backoff.wait().await;
        }
        *self.alone.lock() = None;
    }

    async fn end(&self) {
        self.stop.cancel();
        self.stopped.cancelled().await;
    }
}
