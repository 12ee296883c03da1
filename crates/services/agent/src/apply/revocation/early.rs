//! Ends the access that a document no longer gives, on a node that does not get that document yet.

use std::collections::BTreeSet;
use std::io;

use muster_api::{OwnerLogin, RevokeRequest, Revoked};
use muster_cloudinit::{
    AccountField, CloudConfig, GrantKind, Item, Step, StepKind, ended_passwords, losing_access, parse_document,
};
use serde::{Deserialize, Serialize};

use super::reserve;
use crate::apply::removal::List;
use crate::apply::steps::undo::Assessment;
use crate::apply::steps::{StepError, Terms, has_shared_keys};
use crate::apply::{Applier, ApplyRefusal, Shared, plan};
use crate::node::records::{self, DamagedRecords, Loss};

const FILE: &str = "revoked.json";

/// Exists while the node may have less access than its document gives.
#[derive(Default, Serialize, Deserialize)]
struct Mark {
    /// The hash of the document whose revocations are complete.
    hash: Option<String>,
    /// The users whose passwords the next document has to set again.
    passwords: BTreeSet<String>,
}

impl Applier {
    /// The part of the status; see `muster_api::REVOKED_PART`.
    pub(in crate::apply) fn revoked(&self) -> Option<serde_json::Value> {
        self.shared.mark().map(|mark| mark.hash.into())
    }

    /// Can be repeated. What fails for one user does not stop the rest.
    pub(in crate::apply) async fn revoke(&self, request: RevokeRequest) -> Result<Revoked, ApplyRefusal> {
        let shared = &self.shared;
        let _turn = shared.orders.lock().await;
        let _space = reserve::release(&shared.folder);
        match self.check_generation(request.generation) {
            Err(ApplyRefusal::Journal(error)) => tracing::warn!(%error, "cannot record the owner's generation"),
            result => result?,
        }
        if self.is_busy() {
            return Err(ApplyRefusal::Busy { step: "a step".to_owned() });
        }
        let text = request.document.expose();
        let new = parse_document(text)
            .map_err(|findings| ApplyRefusal::Invalid { findings: plan::messages(text, &findings) })?;
        let run = shared.lock().run.clone();
        let old = run.as_ref().map(|run| run.steps()).unwrap_or_default();

        let mut problems =
            shared.revoke_early(old, &new, &request.login).await.unwrap_or_else(|error| vec![error.one_line()]);
        problems.extend(shared.require_known_access().err());
        // They would be reported with the next step.
        shared.machine.take_warnings();
        if problems.is_empty() {
            let mark = Mark { hash: Some(request.hash), ..shared.mark().unwrap_or_default() };
            shared.write_mark(&mark).map_err(ApplyRefusal::Journal)?;
        }
        Ok(Revoked { problems })
    }
}

impl Shared {
    /// Lets a document decide about access again. Other steps notice what is missing, but passwords are set only once.
    pub(super) fn end_early_revocation(&self, steps: &[Step]) -> io::Result<()> {
        if self.mark().is_none() {
            return Ok(());
        }
        for id in self.ended_password_steps(steps) {
            self.journal(|journal| journal.due(id))?;
        }
        fs_err::remove_file(self.folder.join(FILE))
    }

    /// The ids of the steps whose passwords have ended since the last document.
    pub(in crate::apply) fn ended_password_steps<'a>(&self, steps: &'a [Step]) -> std::collections::BTreeSet<&'a str> {
        let users = self.mark().unwrap_or_default().passwords;
        let has_ended = |step: &&Step| matches!(&step.kind, StepKind::Password(it) if users.contains(&it.user));
        steps.iter().filter(has_ended).map(|step| step.id.as_str()).collect()
    }

    /// Returns why some access stays.
    async fn revoke_early(
        &self,
        old: &[Step],
        new: &CloudConfig,
        login: &OwnerLogin,
    ) -> Result<Vec<String>, StepError> {
        self.machine.set_terms(Terms::new(login.clone(), &new.steps));
        let grants = self.grants();
        let ending = grants.ending(&new.steps)?;
        let mut passwords = ended_passwords(old, &new.steps, new.prunes);
        passwords
            .extend(ending.iter().filter(|grant| grant.kind == GrantKind::Password).map(|grant| grant.user.clone()));
        let mut losing = &losing_access(old, &new.steps) | &passwords;
        losing.extend(ending.into_iter().map(|grant| grant.user));

        let earlier = self.mark().unwrap_or_default().passwords;
        // Access ends even if that cannot be recorded.
        let marked = self.write_mark(&Mark { hash: None, passwords: &earlier | &passwords });

        let withheld = self.withhold(old, &new.steps, new.prunes, login);

        let mut with_keys = grants.holders_of_keys()?;
        // A shared home may have keys that other groups give.
        with_keys.retain(|user| losing.contains(user) || !has_shared_keys(&self.machine, user));
        let mut spared = Vec::new();
        let mut problems = Vec::new();
        for user in &losing | &grants.holders()? {
            // Every line contains the empty key.
            let needed_key = match login {
                OwnerLogin::Account { name, key } if *name == user => {
                    Some(key.as_deref().and_then(|line| line.split_whitespace().nth(1)).unwrap_or_default())
                }
                OwnerLogin::Unknown if grants.may_administer(&user, old)? => Some(""),
                _ => None,
            };
            let mut results = Vec::new();
            if with_keys.contains(&user) {
                results.push(grants.restrict_keys(&user, &new.steps, needed_key).await);
            }
            if needed_key.is_none() {
                results.push(grants.restrict_sudo(&user, &new.steps));
                results.push(self.end_primary_group(&user, old, &new.steps).await);
                if passwords.contains(&user) {
                    results.push(grants.end_password(&user).await);
                }
            } else if losing.contains(&user) {
                problems.push(format!("{user} keeps what Muster may need to log in and to use sudo"));
            }

            if needed_key.is_some() || results.iter().any(Result::is_err) {
                spared.push(user.clone());
            }
            let errors = results.into_iter().filter_map(Result::err);
            problems.extend(errors.map(|error| format!("{user}: {}", error.one_line())));
        }
        grants.revoke_others(&new.steps, &spared).await?;
        marked.and(withheld).map_err(StepError::Journal)?;
        Ok(problems)
    }

    async fn end_primary_group(&self, name: &str, old: &[Step], new: &[Step]) -> Result<(), StepError> {
        let group_in = |steps: &[Step]| {
            let accounts = steps.iter().filter(|step| matches!(&step.kind, StepKind::User(user) if user.name == name));
            let mut effects = accounts.flat_map(Step::effects);
            effects.find(|effect| matches!(effect.item, Item::Setting { field: AccountField::PrimaryGroup, .. }))
        };
        let undoer = self.undoer(new);
        if let Some(effect) = group_in(old)
            && group_in(new).is_none_or(|wanted| wanted.value != effect.value)
            && matches!(undoer.assess(&effect)?, Assessment::Undo(_))
        {
            undoer.undo(&effect).await?;

            let listed = List::read(&self.folder).and_then(|mut list| {
                list.keep_own_group(&effect, None);
                // A first list would also record that the machine is not protected.
                if List::exists(&self.folder) { list.write(&self.folder) } else { Ok(()) }
            });
            if let Err(error) = listed {
                tracing::warn!(%error, "cannot list the new group of an account as kept");
            }
            self.refresh_kept();
        }
        Ok(())
    }

    /// A mark that cannot be read says that no revocation is complete.
    fn mark(&self) -> Option<Mark> {
        let path = self.folder.join(FILE);
        let replace = |damaged: &[u8]| {
            DamagedRecords::beside(&path).keep_copy(&path, damaged, Loss::Other)?;
            self.write_mark(&Mark::default()).map(|()| Some(Mark::default()))
        };
        records::read_or_repair(&path, records::parse_json, replace).unwrap_or_else(|_| Some(Mark::default()))
    }

    fn write_mark(&self, mark: &Mark) -> io::Result<()> {
        records::write(&self.folder.join(FILE), mark)
    }
}
