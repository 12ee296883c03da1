//! Gives an existing host without a configuration something to return to: a blank document, and what no removal brings back.

use std::collections::BTreeSet;
use std::path::Path;

use muster_api::{ApplyRequest, Origins, OwnerLogin, TrialTerms};
use muster_cloudinit::{Purpose, Step, document_hash};

use super::blank::{BLANK, is_blank};
use super::iptables::Iptables;
use super::stored::{Configuration, Trial};
use super::tables::Tables;
use crate::apply::Shared;
use crate::apply::steps::kinds::users::edit_keys;
use crate::apply::steps::undo::Ledger;
use crate::apply::steps::{StepError, files};

impl Shared {
    /// Whether somebody may rely on the failed or unfinished document of this host, which a blank one would take away.
    /// That is not so for a first document that has failed before its units and commands.
    pub(super) fn may_be_in_use(&self) -> bool {
        let run = self.lock().run.clone();
        let steps = run.as_ref().map(|run| run.steps()).unwrap_or_default();
        let mut starting = steps.iter().filter(|step| matches!(step.purpose(), Purpose::Service | Purpose::Command));
        self.facts(|facts| {
            // A damaged journal may have lost a complete document.
            let had_other = facts.has_lost_records || facts.done.values().any(|done| done.carried);
            let has_started = facts.has_succeeded || starting.any(|step| facts.done.contains_key(step.id.as_str()));
            !is_blank(&facts.hash) && (had_other || has_started)
        })
    }

    pub(super) fn blank_configuration(&self, terms: &TrialTerms) -> Configuration {
        let request = ApplyRequest {
            generation: self.facts(|facts| facts.generation),
            hash: document_hash(BLANK),
            document: BLANK.to_owned(),
            step_timeout_ms: None,
            reload: false,
            origins: Origins { login_account: login_account(terms).map(str::to_owned), ..Origins::default() },
            is_on_trial: false,
            withholds_access: true,
            offered_sources: Vec::new(),
            lineage: None,
        };
        // A kernel without nftables has no rules that a document could change.
        let warn =
            |error: &StepError| tracing::warn!(error = error.one_line(), "cannot save the rules of the firewall");
        let tables = Tables::read(&self.machine).inspect_err(warn).ok();
        let iptables = Some(Iptables::read(&self.machine, warn));
        Configuration { request, done: Vec::new(), lacks_origins: false, tables, iptables }
    }

    /// Runs before the blank document, while the node still knows the `tried` steps. Blocks.
    pub(super) fn reopen_host(&self, trial: &Trial, tried: &[Step]) -> Result<(), StepError> {
        let keys = self.return_owners_key(&trial.terms, tried);
        let Configuration { tables, iptables, .. } = &trial.former;
        let tables = tables.as_ref().map_or(Ok(()), |saved| saved.restore_named(&self.machine, &self.scratch, tried));
        let filter =
            iptables.as_ref().map_or(Ok(()), |saved| saved.restore_filter(&self.machine, &self.scratch, tried));
        keys.and(tables).and(filter)
    }

    /// Runs after the blank document, since a unit that stops may delete the host's own rules. Blocks.
    pub(super) fn complete_firewall(&self, former: &Configuration) -> Result<(), StepError> {
        let Configuration { tables, iptables, .. } = former;
        let tables = tables.as_ref().map_or(Ok(()), |saved| saved.restore_missing(&self.machine, &self.scratch));
        iptables.as_ref().map_or(Ok(()), |saved| saved.restore_missing(&self.machine, &self.scratch)).and(tables)
    }

    /// A file of keys that a document has replaced is never undone, since that would give back ended access. Only the owner's key
    /// returns, or all keys of the owner's account if that key is unknown.
    fn return_owners_key(&self, terms: &TrialTerms, tried: &[Step]) -> Result<(), StepError> {
        let machine = &self.machine;
        let name = login_account(terms).unwrap_or("root");
        let key = match &terms.login {
            OwnerLogin::Account { key, .. } => key.as_deref().and_then(|line| line.split_whitespace().nth(1)),
            OwnerLogin::None | OwnerLogin::Unknown => None,
        };

        for path in tried.iter().filter_map(Step::file).filter(|path| path.contains("authorized_keys")) {
            let Some(account) = machine.directory().user(name)? else { break };
            if !Path::new(path).starts_with(&account.home) && !Path::new(path).iter().any(|part| part == name) {
                continue;
            }
            let path = files::resolve(machine, path)?;
            let Some(original) = Ledger::on(machine).original_content(&path)? else { continue };
            let original = String::from_utf8_lossy(&original);
            let needed = original.lines().filter(|line| key.is_none_or(|key| line.contains(key)));
            edit_keys(machine, name, &path, |text| with_lines(text, needed))?;
        }
        Ok(())
    }
}

fn login_account(terms: &TrialTerms) -> Option<&str> {
    match &terms.login {
        OwnerLogin::Account { name, .. } => Some(name),
        OwnerLogin::None | OwnerLogin::Unknown => terms.sudo_account.as_deref(),
    }
}

/// `None` if the text has all of them. They come first, since sshd uses the options of the first line with a key.
fn with_lines<'a>(text: &[u8], lines: impl Iterator<Item = &'a str>) -> Option<Vec<u8>> {
    let present: BTreeSet<&[u8]> = text.split(|byte| *byte == b'\n').collect();
    let missing: Vec<&str> = lines.filter(|line| !present.contains(line.as_bytes())).collect();
    (!missing.is_empty()).then(|| [missing.join("\n").as_bytes(), b"\n", text].concat())
}
