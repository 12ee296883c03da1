//! Errors of named CAs.

use muster_store::StoreError;

use crate::PkiError;

#[derive(Debug, thiserror::Error)]
pub enum CaError {
    #[error("cannot read or store the CA")]
    Store(#[from] StoreError),
    #[error(transparent)]
    Pki(#[from] PkiError),
    #[error("there is no CA `{name}`")]
    Unknown { name: String, known: Vec<String> },
    #[error("the CA `{name}` exists already")]
    Exists { name: String },
    #[error("the stored CA cannot be used: {detail}")]
    Damaged { detail: &'static str },
    #[error("the CA `{name}` has expired")]
    Expired { name: String },
    #[error("the CA `{name}` has got a key after its backup, so the restored keys may have been retired")]
    Superseded { name: String },
    /// A name, a file or another input of the user.
    #[error("{message}")]
    Invalid { message: String, hint: String },
    #[error("the key is encrypted")]
    PasswordNeeded,
    #[error("cannot write PKCS#12")]
    Pkcs12(#[from] p12_keystore::error::Error),
}

impl CaError {
    pub(super) fn invalid(message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self::Invalid { message: message.into(), hint: hint.into() }
    }

    /// What the user can do; may be empty.
    pub fn hint(&self) -> String {
        match self {
            Self::Store(_) => "check that the state folder belongs to you and that its disk is not full".to_owned(),
            Self::Unknown { name, known } => {
                let known = if known.is_empty() { String::new() } else { format!("CAs: {}; ", known.join(", ")) };
                format!(
                    "{known}create it with `muster ca create {name}`, or restore it: `muster state restore BACKUP --ca {name}`"
                )
            }
            Self::Exists { name } => format!("choose another name; `muster ca rotate {name}` gives a CA a new key"),
            Self::Damaged { .. } => "use the version of muster that wrote it, or restore a backup".to_owned(),
            Self::Expired { name } => {
                format!("check the clock of this machine; if it is right, run `muster ca rotate {name}`")
            }
            Self::Superseded { name } => format!(
                "restore a later backup with `--ca {name}`, or replace all its keys: `muster ca rotate {name} --replace`"
            ),
            Self::Invalid { hint, .. } => hint.clone(),
            Self::PasswordNeeded => "give its password with `--password-file FILE`".to_owned(),
            Self::Pki(_) | Self::Pkcs12(_) => String::new(),
        }
    }
}
