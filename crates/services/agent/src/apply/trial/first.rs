//! Gives an existing host without a configuration something to return to: a blank document, and what no removal brings back.

use std::collections::BTreeSet;
use std::path::Path;

use muster_api::{ApplyRequest, Origins, OwnerLogin, TrialTerms};
use muster_cloudinit::{Step, document_hash};

use super::stored::{Configuration, Trial};
use super::tables::Tables;
use crate::apply::Shared;
use crate::apply::steps::kinds::users::edit_keys;
use crate::apply::steps::undo::Ledger;
use crate::apply::steps::{StepError, files};

/// It has no steps, so each item of the first document counts as removed. No owner sends this text.
const BLANK: &str = "# The first configuration of this host was reverted.\n";

pub(in crate::apply) fn is_blank(hash: &str) -> bool {
    hash == document_hash(BLANK)
}

impl Shared {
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
        let tables = Tables::read(&self.machine)
            .inspect_err(|error| tracing::warn!(error = error.one_line(), "cannot save the rules of the firewall"));
        Configuration { request, done: Vec::new(), lacks_origins: false, tables: tables.ok() }
    }

    /// Runs before the blank document, while the node still knows the `tried` steps. Blocks.
    pub(super) fn reopen_host(&self, trial: &Trial, tried: &[Step]) -> Result<(), StepError> {
        let keys = self.return_owners_key(&trial.terms, tried);
        let tables = trial.former.tables.as_ref();
        tables.map_or(Ok(()), |tables| tables.restore_named(&self.machine, &self.scratch, tried)).and(keys)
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
