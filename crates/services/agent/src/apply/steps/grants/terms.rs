//! Says which of the access that a host had before the cluster ends together with that of the document.

use muster_api::{Origins, OwnerLogin};
use muster_cloudinit::{Grant, Step, StepKind, Withheld, gives_access};

/// The circumstances of a run, of an early revocation, or of a preview.
#[derive(Debug)]
pub(crate) struct Terms {
    login: OwnerLogin,
    /// In a revert, the access that has ended. The host keeps all else that it had.
    reverted: Option<Withheld>,
    /// The paths of the files with keys that the document writes, each with what it writes there.
    declared: Vec<(String, String)>,
}

impl Default for Terms {
    fn default() -> Self {
        Self { login: OwnerLogin::Unknown, reverted: None, declared: Vec::new() }
    }
}

impl Terms {
    pub(crate) fn new(login: OwnerLogin, steps: &[Step]) -> Self {
        let texts = steps.iter().filter_map(|step| match &step.kind {
            StepKind::File(file) if gives_access(&file.path) => {
                Some((file.path.clone(), String::from_utf8_lossy(&file.content).into_owned()))
            }
            _ => None,
        });
        Self { login, reverted: None, declared: texts.collect() }
    }

    pub(crate) fn of_document(origins: &Origins, steps: &[Step], is_existing_host: bool) -> Self {
        let login = match origins.login_account.clone() {
            _ if !is_existing_host => OwnerLogin::None,
            Some(name) => OwnerLogin::Account { name, key: origins.login_keys.clone() },
            None => OwnerLogin::Unknown,
        };
        Self::new(login, steps)
    }

    pub(crate) fn for_revert(self, withheld: Withheld) -> Self {
        Self { reverted: Some(withheld), ..self }
    }

    pub(in crate::apply) fn is_revert(&self) -> bool {
        self.reverted.is_some()
    }

    /// Whether a revert leaves this to a host that had it.
    pub(super) fn restores(&self, grant: &Grant) -> bool {
        self.reverted.as_ref().is_some_and(|withheld| !withheld.has_grant(grant))
    }

    /// The same for a line of `authorized_keys`.
    pub(in crate::apply) fn restores_key(&self, user: &str, line: &str) -> bool {
        self.reverted.as_ref().is_some_and(|withheld| !withheld.has_key(user, line))
    }

    pub(in crate::apply) fn login(&self) -> &OwnerLogin {
        &self.login
    }

    pub(super) fn login_account(&self) -> Option<&String> {
        if let OwnerLogin::Account { name, .. } = &self.login { Some(name) } else { None }
    }

    pub(in crate::apply) fn may_be_key_of_owner(&self, key: &str) -> bool {
        match &self.login {
            OwnerLogin::None => false,
            OwnerLogin::Account { key: Some(lines), .. } => lines.contains(key),
            OwnerLogin::Account { key: None, .. } | OwnerLogin::Unknown => true,
        }
    }

    /// Whether the document has this text for the file at this path.
    pub(in crate::apply) fn declares(&self, path: &str, text: &str) -> bool {
        self.declared.iter().any(|(own, content)| own == path && content.contains(text))
    }
}
