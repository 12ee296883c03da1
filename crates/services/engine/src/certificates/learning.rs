//! Reads the keys and revocations that a node has, before they are replaced: the state may be older than the node.

use muster_api::certificates::{CERTIFICATES, INSTALLED_TRUST, InstalledCertificates};
use muster_pki::named::{CaError, trust_digest};
use muster_types::Timestamp;

use super::{CertificateError, need};
use crate::AgentLink;
use crate::records::certificates::NodeCertificates;

impl NodeCertificates {
    /// Returns the names of the CAs that the node trusts, and that the state lacks. Changes nothing on the node.
    pub async fn learn(&self, link: &(dyn AgentLink + 'static)) -> Result<Vec<String>, CertificateError> {
        self.learn_from(link, &link.ask(&CERTIFICATES, &()).await?).await
    }

    pub(super) async fn learn_from(
        &self,
        link: &(dyn AgentLink + 'static),
        installed: &InstalledCertificates,
    ) -> Result<Vec<String>, CertificateError> {
        let mut unknown = Vec::new();
        for entry in &installed.certificates {
            let definition = &entry.definition;
            let mut ca = match self.ca(&definition.ca) {
                Err(CaError::Unknown { name, .. }) => {
                    unknown.push(name);
                    continue;
                }
                ca => ca?,
            };
            if entry.trust_sha256 == trust_digest(&need::trust(&ca, definition)?) {
                continue;
            }
            let trust = link.ask(&INSTALLED_TRUST, &()).await?.remove(&definition.name);
            trust.iter().try_for_each(|trust| ca.learn(trust, Timestamp::now()))?;
        }
        Ok(unknown)
    }
}
