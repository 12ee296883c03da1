//! Ends access on a simulated node without applying a document, and keeps it out of the documents that return.

use muster_api::{ConfigPhase, OwnerLogin, RevokeRequest, Revoked};
use muster_cloudinit::{CloudConfig, GrantKind, Step, Withheld, parse_document};
use muster_engine::LinkError;
use tokio::time::Instant;

use super::applier::{Applier, busy};
use super::system::Cause;

impl Applier {
    /// As in the real agent, logins in files last until steps run.
    pub(super) fn revoke(&mut self, request: RevokeRequest) -> Result<Revoked, LinkError> {
        assert_eq!(request.login, OwnerLogin::None, "the fake provider needs no account");
        if self.reverting_to().is_some() {
            return Err(busy());
        }

        let new = parse_document(request.document.expose()).unwrap();
        let old = self.last.as_ref().map(|last| last.effective.steps.as_slice()).unwrap_or_default();
        self.withheld = self.withheld_after(old, &new, &request.login);
        self.system.restrict_to(&new.steps);
        self.revoked = Some(request.hash);
        self.record(Instant::now(), Cause::Revocation, Vec::new());
        Ok(Revoked::default())
    }

    /// The withheld access, together with what the `new` document ends.
    pub(super) fn withheld_after(&self, old: &[Step], new: &CloudConfig, login: &OwnerLogin) -> Withheld {
        let mut ended = Withheld::between(old, &new.steps, new.prunes);
        match login {
            OwnerLogin::None => {}
            OwnerLogin::Unknown => ended.spare(|user| self.may_use_sudo(user), ""),
            OwnerLogin::Account { .. } => panic!("the fake provider needs no account"),
        }
        ended.extend(self.withheld.clone(), &new.steps);
        ended
    }

    /// The ids of the steps that give less access than their document says. The status reports them as drifted.
    pub(super) fn missing_access(&self) -> Vec<String> {
        let complete = self.last.as_ref().filter(|last| last.phase == ConfigPhase::Done);
        let Some(last) = complete.filter(|_| self.reverting_to().is_none()) else { return Vec::new() };
        let revoked = last.effective.steps.iter().filter(|step| !self.system.has_rights_of(step));
        let ids = revoked.map(|step| step.id.to_string()).filter(|id| !last.restricted.contains(id));
        ids.chain(last.restricted.clone()).collect()
    }

    fn may_use_sudo(&self, user: &str) -> bool {
        self.system.rights.iter().any(|right| right.grant.user == user && right.grant.kind == GrantKind::Sudo)
    }
}
