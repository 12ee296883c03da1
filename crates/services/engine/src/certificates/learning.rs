//! Reads the keys and revocations that a node has, before they are replaced: the state may be older than the node.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_util::TryStreamExt as _;
use muster_api::LogStream;
use muster_api::certificates::{
    CERTIFICATES, CertificateDefinition, CertificateUse, INSTALLED_TRUST, InstalledCertificates, Trust,
};
use muster_pki::named::{CaError, trust_digest};
use muster_types::Timestamp;
use muster_types::shell::quote;

use super::{CertificateError, NodeCertificates, need};
use crate::{AgentLink, LinkError, RunEvent};

/// More than agents accept in an order.
const FILE_BYTES_MAX: usize = 32 << 20;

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
            let trust = match link.ask(&INSTALLED_TRUST, &()).await {
                Err(error) if error.is_refused("not_found") => Some(from_files(link, definition).await?),
                all => all?.remove(&definition.name),
            };
            trust.iter().try_for_each(|trust| ca.learn(trust, Timestamp::now()))?;
        }
        Ok(unknown)
    }
}

/// For agents before version 0.4. A missing file counts as empty, since it has to be repaired.
async fn from_files(link: &dyn AgentLink, definition: &CertificateDefinition) -> Result<Trust, LinkError> {
    let read = async |name: &str| {
        let mut events = link.run(&format!("base64 <{}/{name}", quote(&definition.path))).await?;
        let mut encoded = String::new();
        while let Some(event) = events.try_next().await? {
            if let RunEvent::Output { stream: LogStream::Stdout, text } = event
                && encoded.len() < FILE_BYTES_MAX
            {
                encoded.push_str(&text);
            }
        }
        Ok::<_, LinkError>(encoded)
    };
    let text = |encoded: String| String::from_utf8_lossy(&STANDARD.decode(encoded).unwrap_or_default()).into_owned();
    Ok(if definition.usage == CertificateUse::Ssh {
        Trust { authorities: text(read("user_ca.pub").await?), revocations: read("revoked_keys").await? }
    } else {
        Trust { authorities: text(read("ca.pem").await?), revocations: text(read("crl.pem").await?) }
    })
}
