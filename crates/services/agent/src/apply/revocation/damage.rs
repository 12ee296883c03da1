//! Decides what damaged records mean for the access to the node, and reports them.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use muster_api::ApplyRequest;
use muster_api::machine::MachineFault;
use muster_cloudinit::Grant;

use crate::apply::removal::List;
use crate::apply::steps::undo::ledger::{HOME, Ledger};
use crate::apply::steps::{StoredDocument, given_by};
use crate::apply::{Applier, ConfigPhase, Shared, journal};
use crate::node::records::{DamagedRecords, Loss};

const NAMES_MAX: usize = 8;

impl Applier {
    /// The damaged records of all parts of the agent.
    pub(crate) fn damaged_records(&self) -> io::Result<Option<MachineFault>> {
        let shared = &self.shared;
        shared.notice_damage();
        let all = [
            DamagedRecords::of(&shared.folder),
            DamagedRecords::of(&shared.state_dir),
            DamagedRecords::of(&crate::services::folder(&shared.state_dir)),
            DamagedRecords::of(&shared.machine.inside(HOME)),
            Ledger::on(&shared.machine).damaged_records(),
        ];

        let mut names = Vec::new();
        let mut folders = Vec::new();
        let mut may_hide_access = false;
        for damaged in all {
            let records = damaged.list()?;
            folders.extend((!records.is_empty()).then(|| damaged.folder().display().to_string()));
            may_hide_access |= records.iter().any(|(_, loss)| *loss == Loss::Access);
            names.extend(records.into_iter().map(|(name, _)| name));
        }
        names.truncate(NAMES_MAX);
        Ok((!names.is_empty()).then_some(MachineFault::DamagedRecords { names, folders, may_hide_access }))
    }
}

impl Shared {
    /// Reads the records of access, which rebuilds them or sets them aside. Only the document that they belong to can do
    /// that, so this comes before a new one.
    pub(in crate::apply) fn check_records(&self) -> io::Result<()> {
        self.grants().read().map_err(io::Error::other)?;
        List::read(&self.folder)?;
        self.clear_doubt_about_removals()
    }

    /// The owner's last document takes the place of a lost journal without ending any access.
    pub(in crate::apply) fn clear_doubt_about_journal(&self, request: &ApplyRequest) -> io::Result<()> {
        let is_last = request.origins.recorded.as_ref().is_none_or(|recorded| *recorded == request.hash);
        if is_last && self.facts(|facts| facts.hash.is_empty()) {
            DamagedRecords::of(&self.folder).mark_harmless(Path::new(journal::FILE))?;
        }
        Ok(())
    }

    /// Fails, with a remedy, while access may remain that only a damaged record has listed.
    pub(in crate::apply) fn require_known_access(&self) -> Result<(), String> {
        let damaged = DamagedRecords::of(&self.folder);
        let records = self.clear_doubt_about_removals().and_then(|()| damaged.list());
        let records = records.map_err(|error| error.to_string())?;
        let Some((name, _)) = records.iter().find(|(_, loss)| *loss == Loss::Access) else { return Ok(()) };
        Err(format!(
            "access that should have ended may remain, because the record {} was damaged (hint: check the node's users, \
             groups, keys and sudo rules, then delete {} on the node, and run `muster up` again)",
            self.folder.join(name).display(),
            damaged.folder().display()
        ))
    }

    /// A step by which drift and plans name a journal that was damaged while the agent ran. A repair writes it anew.
    pub(in crate::apply) fn drifted_journal(&self, hash: &str) -> Option<String> {
        let is_damaged = self.journal(|journal| journal.facts().hash == hash && !journal.has_its_length());
        is_damaged.then(|| journal::FILE.to_owned())
    }

    /// After a document has succeeded, no removal is due.
    fn clear_doubt_about_removals(&self) -> io::Result<()> {
        let list = List::path(&self.folder);
        if self.has_succeeded() { DamagedRecords::of(&self.folder).mark_harmless(&list) } else { Ok(()) }
    }

    /// Reads the small records of access, for the status.
    fn notice_damage(&self) {
        let read_grants = || self.grants().read().map(drop).map_err(io::Error::other);
        let results = [
            if self.grants.exists() { read_grants() } else { Ok(()) },
            self.withheld().map(drop),
            self.clear_doubt_about_removals(),
        ];
        for error in results.into_iter().filter_map(Result::err) {
            tracing::debug!(%error, "cannot check the records of access");
        }
    }
}

impl StoredDocument for Shared {
    fn given_access(&self) -> BTreeSet<Grant> {
        let run = self.lock().run.clone();
        run.map(|run| given_by(&self.machine, run.steps())).unwrap_or_default()
    }

    fn has_succeeded(&self) -> bool {
        let state = self.lock();
        state.run.is_some() && matches!(state.journal.facts().finished, Some((ConfigPhase::Done, _)))
    }
}
