//! Gives nodes the certificates of named CAs that their groups declare, renews them, and keeps their revocation lists current.
//!
//! None of this needs the lease. A node is observed before the store is read, and refuses an order if it has changed since: so
//! an older revocation list never replaces a newer one.

mod learning;
mod need;

use muster_api::certificates::{
    CERTIFICATE_REQUEST, CERTIFICATES, CertificateDefinition, CertificateOrder, CertificateUse, INSTALL_CERTIFICATES,
    InstallCertificates, InstalledCertificates, SignedCertificate,
};
use muster_pki::named::{CaError, Holder, NamedCa, PublicKey, Record, Request};
use muster_types::{ClientToken, NodeName, SignedDuration, Timestamp};

pub use crate::records::certificates::{Declared, NodeCertificates, SANDBOX_COPY};
pub use need::Need;

use crate::{AgentLink, LinkError};

/// Each conflict means that another command has succeeded.
const ATTEMPTS_MAX: u32 = 5;
const RENEWED_BY_CONTROLLER: SignedDuration = SignedDuration::from_hours(90 * 24);
const RENEWED_BY_COMMANDS: SignedDuration = SignedDuration::from_hours(365 * 24);

#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    #[error(transparent)]
    Ca(#[from] CaError),
    #[error(transparent)]
    Link(#[from] LinkError),
}

/// One certificate of a node, as it was observed.
#[derive(Debug, Clone)]
pub struct Observed {
    pub definition: CertificateDefinition,
    pub record: Option<Record>,
    pub need: Option<Need>,
}

/// Who updates certificates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Occasion {
    /// Before the first configuration of a machine.
    NewMachine,
    Command,
    Controller,
    /// Only keys and revocations of CAs: nodes must trust a new key before any of them uses it.
    TrustOnly,
}

impl NodeCertificates {
    /// Compares a node with these definitions. Changes nothing.
    pub async fn observe(
        &self,
        link: &(dyn AgentLink + 'static),
        wanted: &[CertificateDefinition],
    ) -> Result<Vec<Observed>, CertificateError> {
        Ok(self.compare(wanted, &link.ask(&CERTIFICATES, &()).await?)?)
    }

    /// Brings a node in line with what is declared for it. Returns the state after that.
    pub async fn update(
        &self,
        link: &(dyn AgentLink + 'static),
        node: &NodeName,
        occasion: Occasion,
    ) -> Result<Vec<Observed>, CertificateError> {
        let mut attempts = 1;
        loop {
            match self.update_once(link, node, occasion).await {
                Err(CertificateError::Link(error)) if error.is_refused("conflict") && attempts < ATTEMPTS_MAX => {
                    attempts += 1;
                }
                result => return result,
            }
        }
    }

    async fn update_once(
        &self,
        link: &(dyn AgentLink + 'static),
        node: &NodeName,
        occasion: Occasion,
    ) -> Result<Vec<Observed>, CertificateError> {
        let installed: InstalledCertificates = link.ask(&CERTIFICATES, &()).await?;
        self.learn_from(link, &installed).await?;
        let Some(Declared { machine, definitions, removed }) = self.of(node)? else { return Ok(Vec::new()) };
        let observed = self.compare(&definitions, &installed)?;
        let mut orders = Vec::new();
        for Observed { definition, need, .. } in &observed {
            let Some(need) = need else { continue };
            if occasion == Occasion::TrustOnly && !matches!(need, Need::Trust | Need::Renewal(_)) {
                continue;
            }
            let mut ca = self.ca(&definition.ca)?;
            ca.require_newest()?;
            let mut signed = None;
            if need.needs_certificate() && definition.usage != CertificateUse::Trust && occasion != Occasion::TrustOnly
            {
                let request = link.ask(&CERTIFICATE_REQUEST, definition).await?;
                signed = Some(self.sign(&mut ca, definition, (node, &machine, request), occasion)?);
            }
            orders.push(CertificateOrder {
                definition: definition.clone(),
                signed,
                trust: need::trust(&ca, definition)?,
            });
        }
        if orders.is_empty() && removed.is_empty() {
            return Ok(observed);
        }
        let is_new_machine = occasion == Occasion::NewMachine;
        let order = InstallCertificates { version: installed.version, orders, remove: removed, is_new_machine };
        let installed = link.ask(&INSTALL_CERTIFICATES, &order).await?;
        if !order.remove.is_empty() {
            self.confirm_removal(node, &order.remove)?;
        }
        Ok(self.compare(&definitions, &installed)?)
    }

    fn compare(
        &self,
        wanted: &[CertificateDefinition],
        installed: &InstalledCertificates,
    ) -> Result<Vec<Observed>, CaError> {
        let now = Timestamp::now();
        let observe = |definition: &CertificateDefinition| {
            let ca = self.ca(&definition.ca)?;
            let found = installed.certificates.iter().find(|found| found.definition.name == definition.name);
            let record =
                found.and_then(|found| found.serial.as_deref()).map(|serial| ca.record(serial)).transpose()?.flatten();
            let need = Need::of(definition, found, (&ca, record.as_ref()), now)?;
            Ok(Observed { definition: definition.clone(), record, need })
        };
        wanted.iter().map(observe).collect()
    }

    fn sign(
        &self,
        ca: &mut NamedCa,
        definition: &CertificateDefinition,
        (node, machine, request): (&NodeName, &ClientToken, String),
        occasion: Occasion,
    ) -> Result<SignedCertificate, CaError> {
        let usual = if occasion == Occasion::Controller { RENEWED_BY_CONTROLLER } else { RENEWED_BY_COMMANDS };
        let lifetime = definition.lifetime_s.map_or(usual, |seconds| SignedDuration::from_secs(seconds.cast_signed()));
        let mut wanted = Request::host(&definition.names, lifetime)?;
        let (cluster, entry) = (self.cluster.clone(), definition.name.clone());
        wanted.holder = Some(Holder { cluster, node: node.clone(), machine: machine.clone(), entry });
        let (key, _) = PublicKey::read(request.as_bytes())?;
        if key.is_ssh() != (definition.usage == CertificateUse::Ssh) {
            return Err(CaError::Invalid {
                message: "the node has sent another type of key".to_owned(),
                hint: String::new(),
            });
        }
        let issued = ca.issue(&wanted, &key, Timestamp::now())?;
        Ok(SignedCertificate { request, serial: issued.record.serial, text: issued.text })
    }
}
