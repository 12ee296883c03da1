//! Reads each table of machines once for all groups, so that the rows that none of them takes can be reported.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::path::{Path, PathBuf};

use muster_doc::read::Findings;
use muster_inventory::Table;

use super::inventory::{ALL, Reference, Settings};
use crate::files::Files;

/// The tables of a cluster file, keyed by path.
#[derive(Default)]
pub(super) struct Tables(BTreeMap<PathBuf, UsedTable>);

struct UsedTable {
    table: Table,
    /// The first reference to the table, with what all references ignore.
    reference: Reference,
    /// Whether a selection has failed. It is then unknown which rows it would have taken.
    has_failed: bool,
}

impl Tables {
    pub(super) fn select(
        &mut self,
        reference: &Reference,
        disk: &dyn Files,
        folder: &Path,
    ) -> Result<Vec<Settings>, String> {
        let Reference { file, pattern, ignore, .. } = reference;
        let path = folder.join(file);
        // Each spelling of the path is read, since copies of the cluster file consist of the paths that were read.
        let bytes = disk.read(&path).map_err(|reason| format!("{file} cannot be read: {reason}"))?;

        let used = match self.0.entry(disk.real_path(&path).unwrap_or(path)) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let table = Table::read(file, &bytes).map_err(|error| error.to_string())?;
                new.insert(UsedTable { table, reference: reference.clone(), has_failed: false })
            }
        };
        used.reference.ignore.extend_from_slice(ignore);

        let named = reference.names.iter().try_for_each(|title| used.table.use_names(title));
        let machines = named.and_then(|()| used.table.select(Some(pattern.as_str()).filter(|group| *group != ALL)));
        used.has_failed |= machines.is_err();
        let mut machines = machines.map_err(|error| error.to_string())?;
        // Another group may have asked for the names.
        for machine in machines.iter_mut().filter(|_| reference.names.is_none()) {
            machine.remove("node");
        }
        Ok(machines)
    }

    pub(super) fn report(&self, out: &mut Findings) {
        for UsedTable { table, reference, has_failed } in self.0.values() {
            let mut skipped = table.skipped();
            skipped.retain(|entry| entry.is_error || !has_failed);
            reference.report_skipped(&skipped, out);
        }
    }
}
