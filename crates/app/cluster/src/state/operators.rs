//! Gives new operators access to the controller.

use muster_api::Role;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_server::{OperatorError, OperatorTerms};
use muster_store::StoreError;
use muster_types::Redacted;

use crate::store::controller_dir::ControllerDir;

/// What an operator needs to connect.
pub struct Credentials {
    /// A token, or a certificate with its key. It is not stored.
    pub key: Redacted<String>,
    /// The fingerprint of the controller's CA.
    pub fingerprint: String,
}

pub fn invite(
    place: &ControllerDir,
    name: &str,
    role: Role,
    terms: OperatorTerms,
    certificate: bool,
) -> Result<Credentials, Failure> {
    let authority = place.authority()?;
    let shown = if certificate {
        let identity = authority.invite(name)?;
        let shown = muster_transport::fingerprint_of_pem(&identity.certificate_pem).map_err(anyhow::Error::from)?;
        place.operators().add_certified(name, role, terms, shown).map_err(failed)?;
        format!("{}{}", identity.certificate_pem, identity.key_pem.expose())
    } else {
        place.operators().add(name, role, terms).map_err(failed)?.expose().clone()
    };
    let fingerprint = muster_transport::fingerprint(authority.ca_der());
    Ok(Credentials { key: Redacted::new(shown), fingerprint })
}

pub fn failed(error: OperatorError) -> Failure {
    if let OperatorError::Store(error @ StoreError::InUse { .. }) = error {
        return error.into();
    }
    let hint = match &error {
        OperatorError::Known(name) => format!("remove the existing operator first: `muster operator rm {name}`"),
        OperatorError::Unknown(_) => "`muster operator ls` lists the operators".to_owned(),
        OperatorError::Damaged => "use the version that wrote it, or restore the state from a backup".to_owned(),
        OperatorError::Store(error) => error.hint().unwrap_or_default().to_owned(),
        _ => String::new(),
    };
    let status = match &error {
        OperatorError::Known(_) | OperatorError::Unknown(_) | OperatorError::Name(_) => ExitStatus::USAGE,
        _ => ExitStatus::FAILED,
    };
    Failure::of(error, hint, status)
}
