//! Installs the certificates of a node before it is configured, since its services need them to start.

use muster_stdx::chain;
use muster_types::Phase;

use crate::certificates::{CertificateError, Occasion};
use crate::compile::NodeValues;
use crate::node::context::NodeRun;
use crate::run::fault::{Fault, Stop};

/// Removes nothing, since the old configuration may still use it. An owner or a reload that only the configuration creates is
/// no problem yet: the end of the run looks again.
#[expect(clippy::disallowed_methods, reason = "a step of an approved run")]
pub(crate) async fn provide(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    let Some(certificates) = node.run.config.links.certificates() else { return Ok(()) };
    let other = NodeValues::of(node.record.values.clone()).addresses;
    let mut wanted =
        node.run.desired_state.certificates(node.name(), &node.record.addresses, other).map_err(|found| {
            let messages: Vec<&str> = found.iter().map(|found| found.message.as_str()).collect();
            Fault::new(format!("its certificates cannot be rendered: {}", messages.join("; ")), "correct the file")
        })?;
    if wanted.is_empty() {
        return Ok(());
    }
    node.enter(Phase::Configuring, "its certificates").await;
    // Certificates of a machine that the store does not know would be revoked.
    node.save().await?;
    let (link, name, machine) = (node.link()?, node.name(), &node.record.token);
    let occasion = if node.record.document_hash.is_none() { Occasion::NewMachine } else { Occasion::Command };
    let update = async {
        let old = certificates.of(name)?.filter(|old| old.machine == *machine).map(|old| old.definitions);
        let mut old = old.unwrap_or_default();
        old.retain(|old| !wanted.iter().any(|new| new.name == old.name || new.path == old.path));
        wanted.append(&mut old);
        certificates.declare(name, machine, &wanted)?;
        certificates.update(&*link, name, occasion).await
    };
    update.await.map(drop).map_err(|error| {
        let hint = match &error {
            CertificateError::Ca(error) => error.hint(),
            CertificateError::Link(_) => "run `muster up` again".to_owned(),
        };
        Fault::new(format!("its certificates were not installed: {}", chain(&error)), hint).into()
    })
}
