//! Manages the identity of this node: its key, its certificate, and the single use of its enrolment token.
//!
//! All three are in one file, which is always replaced as a whole, so there are only two possible states on disk:
//!
//! - **Not enrolled**: there is no file, and the key exists only in memory. After a crash there is a new key, which the
//!   owner can enrol with the same token, since it has not been used.
//! - **Enrolled**: the file contains key and certificate, and records for which certificate the token was used. It is on
//!   disk before the certificate is presented to any client. An owner who did not receive the response may repeat the same
//!   request and gets the same answer. Any other request with the token is a second use: it is rejected, logged and
//!   counted.

use std::io;
use std::path::{Path, PathBuf};

use muster_api::rotation::TrustOrder;
use muster_api::{Bootstrap, EnrolOffer, EnrolRequest, RenewOffer, RenewRequest};
use muster_pki::{NodeKey, Peer, PkiError, certificate_validity, is_trusted, peer_identity, proof, token_matches};
use muster_stdx::create_private_dir;
use muster_transport::{PeerTls, ServerCertificate, ServerTls, TlsError};
use muster_types::{ClusterName, NodeName, Redacted, Timestamp};
use parking_lot::{Mutex, MutexGuard, RwLock};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::AgentError;
use crate::node::records;

const RECORD_VERSION: u32 = 1;

/// Why an enrolment or a renewal failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum IdentityError {
    #[error("this is not the enrolment token of this node")]
    TokenWrong,
    #[error("the enrolment token of this node has already been used")]
    TokenUsed,
    #[error("this node is already enrolled")]
    Enrolled,
    #[error("there is no pending renewal for this certificate")]
    RenewalUnknown,
    #[error("the node or its caller has no certificate of these CAs")]
    Lockout,
    #[error("the certificate is not acceptable")]
    Certificate(#[source] PkiError),
    #[error("cannot use the certificate for TLS")]
    Tls(#[source] TlsError),
    #[error("cannot create a certificate request")]
    Request(#[source] PkiError),
    #[error("cannot store the certificate on the node")]
    Store(#[source] io::Error),
}

/// The public part of the identity, available without waiting for the disk.
#[derive(Debug, Clone, Default)]
pub(crate) struct Summary {
    pub(crate) enrolled: bool,
    pub(crate) not_after: Option<Timestamp>,
    pub(crate) token_reuses: u32,
}

/// Its methods write to disk: call them only where blocking is allowed.
#[derive(Debug)]
pub(crate) struct Identity {
    bootstrap: Bootstrap,
    path: PathBuf,
    tls: ServerTls,
    state: Mutex<State>,
    summary: RwLock<Summary>,
    trust: watch::Sender<TrustOrder>,
    /// Built at its first use after a change.
    peer_tls: Mutex<Option<PeerTls>>,
}

#[derive(Debug)]
enum State {
    Fresh(NodeKey),
    Enrolled { record: Record, pending: Option<NodeKey> },
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Record {
    version: u32,
    cluster: ClusterName,
    node: NodeName,
    token_sha256: String,
    key: Redacted<String>,
    certificate: String,
    /// The certificate for which the token was used; renewals do not change it.
    enrolled_with: String,
    token_reuses: u32,
    /// After a rotation, these CAs take the place of that in the bootstrap document, which most providers cannot change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    trusted: Option<String>,
}

impl Identity {
    pub(crate) fn open(state_dir: &Path, bootstrap: Bootstrap) -> Result<Self, AgentError> {
        create_private_dir(state_dir).map_err(|source| AgentError::StateDir { path: state_dir.to_owned(), source })?;
        let path = state_dir.join("identity.json");
        let record = read(&path)?.filter(|record| record.holds(&bootstrap));
        let authorities = record.as_ref().map_or(&bootstrap.ca, |record| record.trusted(&bootstrap)).clone();
        let (state, certificate, key) = if let Some(record) = record {
            let (certificate, key) = (record.certificate.clone(), record.key.clone());
            (State::Enrolled { record, pending: None }, certificate, key)
        } else {
            let key = NodeKey::generate().map_err(|source| AgentError::Key { source })?;
            let certificate = key.self_signed(&bootstrap.cluster, &bootstrap.node);
            let pem = key.pem();
            (State::Fresh(key), certificate.map_err(|source| AgentError::Key { source })?, pem)
        };
        let tls = ServerCertificate::new(&certificate, &key)
            .and_then(|certificate| ServerTls::new(&authorities, certificate))
            .map_err(|source| AgentError::Tls { source })?;
        let trust = watch::Sender::new(TrustOrder { authorities, closes_connections: false });
        let identity = Self {
            bootstrap,
            path,
            tls,
            trust,
            peer_tls: Mutex::default(),
            state: Mutex::new(state),
            summary: RwLock::default(),
        };
        identity.summarise(&identity.lock());
        Ok(identity)
    }

    pub(crate) fn tls(&self) -> &ServerTls {
        &self.tls
    }

    /// For connections between nodes, with the current certificate and CAs.
    pub(crate) fn peer_tls(&self) -> io::Result<PeerTls> {
        if let Some(tls) = self.peer_tls.lock().clone() {
            return Ok(tls);
        }
        let state = self.lock();
        let State::Enrolled { record, .. } = &*state else { return Err(io::Error::other("the node is not enrolled")) };
        let tls = PeerTls::new(&self.trusted(), &record.certificate, &record.key).map_err(io::Error::other)?;
        Ok(self.peer_tls.lock().insert(tls).clone())
    }

    /// The CAs of the cluster, PEM.
    pub(crate) fn trusted(&self) -> String {
        self.trust.borrow().authorities.clone()
    }

    /// To be called before a handshake, so that no change is missed.
    pub(crate) fn watch_trust(&self) -> TrustWatch {
        TrustWatch(self.trust.subscribe())
    }

    /// `caller`: the certificate of the operator.
    pub(crate) fn trust(&self, order: TrustOrder, caller: &[u8]) -> Result<(), IdentityError> {
        let mut state = self.lock();
        let State::Enrolled { record, .. } = &mut *state else { return Err(IdentityError::Lockout) };
        let authorities = &order.authorities;
        // The caller's connection may be older than the last change.
        if !is_trusted(caller, &self.trusted())
            || !is_trusted(caller, authorities)
            || !is_trusted(&self.tls.certificate_der(), authorities)
        {
            return Err(IdentityError::Lockout);
        }
        // The agent could not start with a text that it cannot use.
        PeerTls::new(authorities, &record.certificate, &record.key).map_err(IdentityError::Tls)?;

        let changed = Record { trusted: Some(authorities.clone()), ..record.clone() };
        self.store(&changed).map_err(IdentityError::Store)?;
        *record = changed;
        self.tls.trust(authorities).map_err(IdentityError::Tls)?;
        self.summarise(&state);
        self.trust.send_replace(order);
        Ok(())
    }

    pub(crate) fn summary(&self) -> Summary {
        self.summary.read().clone()
    }

    pub(crate) fn offer(&self) -> Result<EnrolOffer, IdentityError> {
        let state = self.lock();
        let State::Fresh(key) = &*state else { return Err(IdentityError::Enrolled) };
        let node = self.bootstrap.node.clone();
        let proof = proof(&self.bootstrap.token_sha256, &self.tls.certificate_der());
        let csr = key.csr(&node).map_err(IdentityError::Request)?;
        Ok(EnrolOffer { node, csr, proof: proof.map_err(IdentityError::Request)? })
    }

    pub(crate) fn enrol(&self, request: &EnrolRequest) -> Result<(), IdentityError> {
        let mut state = self.lock();
        if !token_matches(request.token.expose(), &self.bootstrap.token_sha256) {
            tracing::warn!("rejected an enrolment with a wrong token");
            return Err(IdentityError::TokenWrong);
        }
        let key = match &mut *state {
            State::Fresh(key) => key,
            State::Enrolled { record, .. } if record.enrolled_with == request.certificate => return Ok(()),
            State::Enrolled { record, .. } => {
                self.count_reuse(record);
                self.summarise(&state);
                return Err(IdentityError::TokenUsed);
            }
        };
        let certificate = self.checked(key, &request.certificate)?;
        let record = Record {
            version: RECORD_VERSION,
            cluster: self.bootstrap.cluster.clone(),
            node: self.bootstrap.node.clone(),
            token_sha256: self.bootstrap.token_sha256.clone(),
            key: key.pem(),
            certificate: request.certificate.clone(),
            enrolled_with: request.certificate.clone(),
            token_reuses: 0,
            trusted: None,
        };
        self.store(&record).map_err(IdentityError::Store)?;
        *state = State::Enrolled { record, pending: None };
        self.tls.show(certificate);
        self.summarise(&state);
        tracing::info!("enrolled");
        Ok(())
    }

    /// Returns the same certificate request until it is answered: two owners at once get certificates for the same key.
    pub(crate) fn renewal_offer(&self) -> Result<RenewOffer, IdentityError> {
        let mut state = self.lock();
        let State::Enrolled { pending, .. } = &mut *state else { return Err(IdentityError::RenewalUnknown) };
        let key = match pending {
            Some(key) => key,
            None => pending.insert(NodeKey::generate().map_err(IdentityError::Request)?),
        };
        Ok(RenewOffer { csr: key.csr(&self.bootstrap.node).map_err(IdentityError::Request)? })
    }

    pub(crate) fn renew(&self, request: &RenewRequest) -> Result<(), IdentityError> {
        let mut state = self.lock();
        let State::Enrolled { record, pending } = &mut *state else { return Err(IdentityError::RenewalUnknown) };
        if record.certificate == request.certificate {
            return Ok(());
        }
        let key = pending.as_ref().ok_or(IdentityError::RenewalUnknown)?;
        let certificate = self.checked(key, &request.certificate)?;
        let renewed = Record { key: key.pem(), certificate: request.certificate.clone(), ..record.clone() };
        self.store(&renewed).map_err(IdentityError::Store)?;
        *state = State::Enrolled { record: renewed, pending: None };
        self.tls.show(certificate);
        self.summarise(&state);
        tracing::info!("certificate renewed");
        Ok(())
    }

    /// Checks everything that can be wrong with a certificate before anything is written.
    fn checked(&self, key: &NodeKey, certificate: &str) -> Result<ServerCertificate, IdentityError> {
        let Bootstrap { cluster, node, .. } = &self.bootstrap;
        key.check_certificate(certificate, &self.trusted(), cluster, node).map_err(IdentityError::Certificate)?;
        ServerCertificate::new(certificate, &key.pem()).map_err(IdentityError::Tls)
    }

    fn count_reuse(&self, record: &mut Record) {
        record.token_reuses = record.token_reuses.saturating_add(1);
        tracing::warn!(uses = record.token_reuses, "the enrolment token was used again: someone else may know it");
        // Even if the disk is full, the request is rejected and the count in memory is correct.
        if let Err(error) = self.store(record) {
            tracing::warn!(%error, "cannot store the count of token uses");
        }
    }

    fn store(&self, record: &Record) -> io::Result<()> {
        records::write(&self.path, record)
    }

    /// The state is assigned last, so a panic while the lock was held cannot have left it half changed.
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn summarise(&self, state: &State) {
        let summary = match state {
            State::Fresh(_) => Summary::default(),
            State::Enrolled { record, .. } => Summary {
                enrolled: true,
                not_after: certificate_validity(&self.tls.certificate_der()).map(|(_, not_after)| not_after),
                token_reuses: record.token_reuses,
            },
        };
        *self.summary.write() = summary;
        *self.peer_tls.lock() = None;
    }
}

/// The changes of the trusted CAs since a connection was opened.
pub(crate) struct TrustWatch(watch::Receiver<TrustOrder>);

impl TrustWatch {
    /// Returns when the connection of the holder of this certificate has to be closed.
    pub(crate) async fn ended(mut self, certificate: Vec<u8>) {
        while self.0.changed().await.is_ok() {
            let order = self.0.borrow_and_update().clone();
            let is_node = matches!(peer_identity(&certificate), Some(Peer::Node { .. }));
            if (is_node || order.closes_connections) && !is_trusted(&certificate, &order.authorities) {
                return;
            }
        }
    }
}

impl Record {
    fn trusted<'a>(&'a self, bootstrap: &'a Bootstrap) -> &'a String {
        self.trusted.as_ref().unwrap_or(&bootstrap.ca)
    }

    /// Whether the record belongs to the node in the bootstrap document. The document takes precedence: the disk may have
    /// been copied from another node, or the owner may have restarted the node with another token or another CA.
    fn holds(&self, bootstrap: &Bootstrap) -> bool {
        let same = self.version == RECORD_VERSION
            && self.cluster == bootstrap.cluster
            && self.node == bootstrap.node
            && self.token_sha256 == bootstrap.token_sha256;
        let key = NodeKey::from_pem(&self.key);
        let checked = key.and_then(|key| {
            key.check_certificate(&self.certificate, self.trusted(bootstrap), &bootstrap.cluster, &bootstrap.node)
        });
        let holds = same && checked.is_ok();
        if !holds {
            tracing::warn!(
                "the stored identity does not match the bootstrap document: this node has to be enrolled again"
            );
        }
        holds
    }
}

fn read(path: &Path) -> Result<Option<Record>, AgentError> {
    records::read(path).map_err(|source| {
        let path = path.to_owned();
        if records::is_damage(&source) {
            AgentError::IdentityDamaged { path }
        } else {
            AgentError::IdentityRead { path, source }
        }
    })
}
