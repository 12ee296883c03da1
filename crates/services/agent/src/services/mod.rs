//! The part of the agent that runs highly available services. Until an operator sends a catalog with a service, it has no port,
//! no thread and no traffic.

mod address;
mod check;
mod clock;
mod commands;
mod data;
mod discovery;
mod driver;
mod instance;
mod marks;
mod peers;
mod process;
mod shutdown;
mod store;
mod supervise;
mod unit;
mod watchdog;
mod withdrawal;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use muster_failover::{
    CATALOG_PATH, Catalog, Event, LOG_PATH, NodeStatus, PROTOCOL, Publication, Query, STATUS_PATH, check_name,
};
use muster_pki::{SignedCommandError, open_catalog};
use muster_stdx::chain;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use clock::now;
use driver::Input;
use store::Store;
pub use watchdog::run_watchdog;

use crate::apply::Applier;
use crate::node::Node;
use crate::parts::{Parts, When};
use crate::routes::reply::{Payload, Refusal};

/// The limit for a signed catalog, and for any message between nodes.
const MESSAGE_BYTES_MAX: usize = 8 << 20;

#[derive(Debug, thiserror::Error)]
enum ServicesError {
    #[error("the catalog of services is refused")]
    Signature(#[from] SignedCommandError),
    #[error("the catalog of services was made by another version of muster")]
    Format(#[from] serde_json::Error),
    #[error("cannot use the node's files for services")]
    Files(#[from] io::Error),
}

struct Services {
    node: Arc<Node>,
    applier: Applier,
    store: Store,
    /// The secrets with which each running service or copy was started.
    secrets_in_use: Mutex<BTreeMap<String, BTreeMap<String, String>>>,
    /// When the agent started, if it had a catalog then.
    restarted_at: Option<u64>,
    /// Allows one change of the catalog at a time, including the write.
    changing: Mutex<()>,
    current: Mutex<Current>,
    problems: Mutex<BTreeMap<Problem, String>>,
    balancer_problems: Mutex<BTreeMap<String, String>>,
    /// The revoked certificates that were shown to this node; each is logged once.
    refused: Mutex<BTreeSet<String>>,
}

/// What can keep a node from taking part.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Problem {
    Port,
    Votes,
    Catalog,
}

#[derive(Default, Clone)]
struct Current {
    /// With its signed form.
    catalog: Option<(Arc<Catalog>, Arc<str>)>,
    driver: Option<mpsc::Sender<Input>>,
}

/// Has the records of services.
pub(crate) fn folder(state_dir: &Path) -> PathBuf {
    state_dir.join("services")
}

pub(crate) fn add(parts: &mut Parts, applier: &Applier) {
    let store = Store::new(&parts.node.state_dir);
    let stored = store.catalog();
    let services = Arc::new(Services {
        node: Arc::clone(&parts.node),
        applier: applier.clone(),
        store,
        secrets_in_use: Mutex::default(),
        restarted_at: stored.as_ref().map(|_| now()),
        changing: Mutex::default(),
        current: Mutex::default(),
        problems: Mutex::default(),
        balancer_problems: Mutex::default(),
        refused: Mutex::default(),
    });
    if let Some(catalog) = stored {
        let services = Arc::clone(&services);
        parts.start(async move {
            if let Err(error) = services.accept(Publication { catalog, secrets: None }).await {
                tracing::error!(error = chain(&error), "cannot resume the services");
            }
            services.release_units_of_orphans();
        });
    }
    parts.stop(shutdown::stop_services(Arc::clone(&services)));
    parts.routes(When::Enrolled, services).post(CATALOG_PATH, publish).post(STATUS_PATH, status).post(LOG_PATH, log);
}

async fn blocking<T: Send + 'static, E: From<io::Error> + Send + 'static>(
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, E> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}

async fn publish(
    State(services): State<Arc<Services>>,
    Payload(publication): Payload<Publication, MESSAGE_BYTES_MAX>,
) -> Result<Json<NodeStatus>, Refusal> {
    services.accept(publication).await?;
    Ok(Json(services.status(Query::default()).await?))
}

async fn status(
    State(services): State<Arc<Services>>,
    Payload(query): Payload<Query, 1024>,
) -> Result<Json<NodeStatus>, Refusal> {
    Ok(Json(services.status(query).await?))
}

async fn log(
    State(services): State<Arc<Services>>,
    Payload(name): Payload<String, 256>,
) -> Result<Json<String>, Refusal> {
    check_name(&name).map_err(|message| Refusal::new(StatusCode::BAD_REQUEST, "bad_request", message))?;
    Ok(Json(blocking(move || Ok::<_, ServicesError>(services.store.log_end(&name)?)).await?))
}

impl From<ServicesError> for Refusal {
    fn from(error: ServicesError) -> Self {
        let is_ours = matches!(error, ServicesError::Files(_));
        let status = if is_ours { StatusCode::INTERNAL_SERVER_ERROR } else { StatusCode::BAD_REQUEST };
        Self::new(status, "services", chain(&error))
    }
}

impl Services {
    /// Stores a catalog from an operator or another node and acts on it, unless the node has a newer one.
    async fn accept(self: &Arc<Self>, publication: Publication) -> Result<(), ServicesError> {
        let services = Arc::clone(self);
        blocking(move || services.accept_blocking(&publication)).await
    }

    fn accept_blocking(self: &Arc<Self>, publication: &Publication) -> Result<(), ServicesError> {
        let signed = &publication.catalog;
        let catalog: Arc<Catalog> =
            serde_json::from_slice(&open_catalog(signed, &self.node.identity.trusted(), &self.node.cluster)?)?;
        let _changing = self.changing.lock();
        let Current { catalog: known, driver } = self.current.lock().clone();
        let serial = known.as_ref().map(|(known, _)| known.serial);
        if let Some(secrets) = publication.secrets.as_ref().filter(|_| Some(catalog.serial) >= serial) {
            self.store.keep_secrets(secrets)?;
        }
        if Some(catalog.serial) <= serial {
            return Ok(());
        }
        // A node with a full disk must still obey a drain. Only a change of voters must not be forgotten in a restart.
        let has_same_voters = known.is_some_and(|(known, _)| known.voters == catalog.voters);
        self.keep_catalog(signed)
            .or_else(|error| if has_same_voters && driver.is_some() { Ok(()) } else { Err(error) })?;
        let driver = match driver {
            Some(driver) => {
                let sent = driver.blocking_send(Input::Event(Event::Catalog(Arc::clone(&catalog))));
                sent.map_err(|_| io::Error::other("the agent is stopping"))?;
                Some(driver)
            }
            None if catalog.services.is_empty() => None,
            None => Some(driver::start(self, Arc::clone(&catalog))?),
        };
        *self.current.lock() = Current { catalog: Some((Arc::clone(&catalog), signed.as_str().into())), driver };
        unit::release_others(&self.node.root, &catalog, self.node.name.as_str());
        if let Err(error) = shutdown::extend_agent_unit(&self.node.root, &catalog, self.node.name.as_str()) {
            tracing::warn!(%error, "cannot make systemd wait for services at a shutdown");
        }
        Ok(())
    }

    fn catalog(&self) -> Option<Arc<Catalog>> {
        self.current.lock().catalog.as_ref().map(|(catalog, _)| Arc::clone(catalog))
    }

    /// Removes the drop-ins that a watchdog has written after the removal of its service.
    fn release_units(&self) {
        let (root, node) = (&self.node.root, self.node.name.as_str());
        // Checked first, so that a move does not wait until a catalog has been applied.
        if self.catalog().is_none_or(|catalog| unit::outdated_drop_ins(root, &catalog, node).is_empty()) {
            return;
        }
        let _changing = self.changing.lock();
        if let Some(catalog) = self.catalog() {
            unit::release_others(root, &catalog, node);
        }
    }

    /// A watchdog of a removed service can outlast the agent that started it. Removes its drop-ins when it has ended.
    fn release_units_of_orphans(self: &Arc<Self>) {
        let Some(catalog) = self.catalog() else { return };
        for service in marks::watched_services() {
            let mut entries = catalog.entries_of(&service);
            if !entries.any(|entry| catalog.services[entry].allowed.contains(self.node.name.as_str())) {
                let (services, service) = (Arc::clone(self), service.clone());
                std::thread::spawn(move || {
                    marks::wait_for_watchdog(&service);
                    services.release_units();
                });
            }
        }
    }

    fn keep_catalog(&self, signed: &str) -> io::Result<()> {
        let result = self.store.keep_catalog(signed);
        self.report(Problem::Catalog, result.as_ref().err().map(|error| format!("cannot store the catalog: {error}")));
        result
    }

    fn store_again(&self) -> io::Result<()> {
        let _changing = self.changing.lock();
        let catalog = self.current.lock().catalog.clone();
        catalog.map_or(Ok(()), |(_, signed)| self.keep_catalog(&signed))
    }

    async fn status(self: &Arc<Self>, query: Query) -> Result<NodeStatus, ServicesError> {
        // Read first: the driver gets each catalog before it appears here, so it has acted on this one when it answers.
        let Current { catalog, driver } = self.current.lock().clone();
        let (answer, answered) = oneshot::channel();
        if let Some(driver) = driver {
            driver.send(Input::Status { explain: query.explain, answer }).await.ok();
        } else {
            drop(answer);
        }
        let services = Arc::clone(self);
        let mut status = answered.await.unwrap_or_default();
        (status.disk, status.incidents) =
            blocking(move || services.store.disk().map(|disk| (disk, marks::incidents(services.store.folder()))))
                .await?;
        (status.protocol, status.problem) = (PROTOCOL, self.problems.lock().values().next().cloned());
        status.balancer_problems.clone_from(&self.balancer_problems.lock());
        let services = Arc::clone(self);
        status.outdated_secrets = blocking(move || io::Result::Ok(services.outdated_secrets())).await?;
        if let Some(address) = query.probe {
            // A node without ARP cannot announce the address either.
            status.address_owner = blocking(move || address::owner(address)).await.unwrap_or_default();
        }
        if let Some((catalog, signed)) = catalog {
            status.serial = catalog.serial;
            status.catalog = query.catalog_after.filter(|known| catalog.serial > *known).map(|_| signed.to_string());
        }
        Ok(status)
    }

    fn outdated_secrets(&self) -> BTreeMap<String, Vec<String>> {
        let current = self.store.secrets();
        let mut outdated: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (service, used) in self.secrets_in_use.lock().iter() {
            for (name, _) in used.iter().filter(|(name, value)| current.get(*name).is_some_and(|now| now != *value)) {
                outdated.entry(service.clone()).or_default().push(name.clone());
            }
        }
        outdated
    }

    /// Lets the driver end, unless a catalog after `serial` is on its way to it.
    fn retire_driver(&self, serial: u64) -> bool {
        let Some(_changing) = self.changing.try_lock() else { return false };
        let mut current = self.current.lock();
        let is_newest = current.catalog.as_ref().is_some_and(|(catalog, _)| catalog.serial == serial);
        current.driver.take_if(|_| is_newest).is_some()
    }

    /// Sets or clears what `muster service status` shows as the problem of this node.
    fn report(&self, kind: Problem, problem: Option<String>) {
        let mut known = self.problems.lock();
        let Some(problem) = problem else { return drop(known.remove(&kind)) };
        if known.insert(kind, problem.clone()).is_none() {
            tracing::error!(problem, "the node cannot take part in running services");
        }
    }
}
