//! The part of the agent that holds certificates of named CAs: it creates their keys, writes their files, and runs their reloads.

mod files;
mod host_key;
mod host_trust;
mod sshd;
mod store;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use muster_api::certificates::{
    CERTIFICATE_REQUEST, CERTIFICATES, CertificateDefinition, INSTALL_CERTIFICATES, INSTALLED_TRUST,
    InstallCertificates, InstalledCertificates, Trust,
};
use muster_stdx::{OnError, Supervisor, chain};
use tokio::sync::oneshot;
use tokio::time::Instant;

pub(crate) use store::CertificateStore;
use store::StoreError;

use crate::apply::{Applier, run_briefly};
use crate::parts::{Parts, When};
use crate::routes::reply::{Payload, Refusal};
use crate::routes::request::generation;

const ORDER_BYTES_MAX: usize = 16 << 20;
/// For all reloads of one order; the owner waits 20 seconds for the answer.
const RELOAD_LIMIT: Duration = Duration::from_secs(15);

/// Others edit the host's own CAs and revoked keys, and tell nobody.
const HOST_TRUST_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Clone)]
struct Certificates {
    store: Arc<CertificateStore>,
    applier: Applier,
    supervisor: Supervisor,
    /// Held during an installation with its reloads.
    turn: Arc<tokio::sync::Mutex<()>>,
}

pub(crate) fn add(parts: &mut Parts, applier: &Applier) {
    let (store, supervisor) = (applier.certificates(), parts.node.supervisor.clone());
    let restoring = Arc::clone(&store);
    // After a crash, or a reboot that has emptied /run. Reloads that are due run with the next order.
    parts.start(async move { restoring.place_all() });
    supervisor.spawn("trust of the host", OnError::Log, follow_host(Arc::clone(&store)));
    parts
        .routes(When::Enrolled, Certificates { store, applier: applier.clone(), supervisor, turn: Arc::default() })
        .get(CERTIFICATES.path, list)
        .get(INSTALLED_TRUST.path, trust)
        .post(CERTIFICATE_REQUEST.path, request)
        .post(INSTALL_CERTIFICATES.path, install);
}

/// Removes keys and certificates from an existing host that leaves its cluster.
pub(crate) async fn remove_all(state_dir: &Path, root: &Path) -> Result<(), String> {
    for command in CertificateStore::new(state_dir, root).remove_all().map_err(|error| chain(&error))? {
        // The service may be gone already.
        run_briefly(&command, Instant::now() + RELOAD_LIMIT).await.ok();
    }
    Ok(())
}

async fn list(State(certificates): State<Certificates>) -> Result<Json<InstalledCertificates>, Refusal> {
    // Half of an installation would look like a problem.
    let _turn = certificates.turn.lock().await;
    certificates.blocking(CertificateStore::installed).await.map(Json)
}

async fn trust(State(certificates): State<Certificates>) -> Result<Json<BTreeMap<String, Trust>>, Refusal> {
    certificates.blocking(CertificateStore::trust).await.map(Json)
}

async fn follow_host(store: Arc<CertificateStore>) -> Result<(), tokio::task::JoinError> {
    let mut has_ssh = store.has_ssh.subscribe();
    while has_ssh.wait_for(|has_ssh| *has_ssh).await.is_ok() {
        tokio::time::sleep(HOST_TRUST_INTERVAL).await;
        let store = Arc::clone(&store);
        tokio::task::spawn_blocking(move || store.follow_host()).await?;
    }
    Ok(())
}

async fn request(
    State(certificates): State<Certificates>,
    headers: HeaderMap,
    Payload(definition): Payload<CertificateDefinition, ORDER_BYTES_MAX>,
) -> Result<Json<String>, Refusal> {
    certificates.check_owner(&headers)?;
    certificates.blocking(move |store| store.request(&definition)).await.map(Json)
}

/// Continues if the owner disconnects, so that no reload is cut off.
async fn install(
    State(certificates): State<Certificates>,
    headers: HeaderMap,
    Payload(order): Payload<InstallCertificates, ORDER_BYTES_MAX>,
) -> Result<Json<InstalledCertificates>, Refusal> {
    certificates.check_owner(&headers)?;
    let (answer, answered) = oneshot::channel();
    certificates.supervisor.clone().spawn("install certificates", OnError::Log, async move {
        answer.send(certificates.install(order).await).ok();
        Ok::<(), Infallible>(())
    });
    answered.await.map_err(|error| Refusal::from(StoreError::Io(io::Error::other(error))))?.map(Json)
}

impl Certificates {
    /// An earlier copy of the state would bring back its older revocation lists.
    fn check_owner(&self, headers: &HeaderMap) -> Result<(), Refusal> {
        generation(headers)?.map_or(Ok(()), |offered| self.applier.check(offered).map_err(|it| Refusal::from(&it)))
    }

    async fn install(&self, order: InstallCertificates) -> Result<InstalledCertificates, Refusal> {
        let _turn = self.turn.lock().await;
        let commands = self.blocking(move |store| store.install(order)).await?;
        let (deadline, mut results) = (Instant::now() + RELOAD_LIMIT, BTreeMap::new());
        for command in commands {
            let result = run_briefly(&command, deadline).await;
            results.insert(command, result);
        }
        self.blocking(move |store| store.record_reloads(&results).and_then(|()| store.installed())).await
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&CertificateStore) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, Refusal> {
        let store = Arc::clone(&self.store);
        let result = tokio::task::spawn_blocking(move || work(&store)).await;
        Ok(result.map_err(|error| StoreError::Io(io::Error::other(error)))??)
    }
}

impl From<StoreError> for Refusal {
    fn from(error: StoreError) -> Self {
        let (status, code) = match error {
            StoreError::Conflict => (StatusCode::CONFLICT, "conflict"),
            _ => (StatusCode::INTERNAL_SERVER_ERROR, "certificates"),
        };
        Self::new(status, code, chain(&error))
    }
}
