//! Finds the files of rights that lose lines from one document to another. Pure.

use std::collections::{BTreeMap, BTreeSet};

use muster_cloudinit::{Item, Step, StepKind};

/// Parts of the names of files with the logins of applications.
const LOGIN_FILES: [&str; 3] = ["htpasswd", "logins", "pg_hba"];

/// The files of keys, sudo rules, exports or logins with lines that the later steps lack.
pub(crate) fn files_with_removed_rights(earlier: &[Step], later: &[Step]) -> Vec<String> {
    let later = lines(later);
    let mut files = lines(earlier);
    files.retain(|&path, old| {
        let has_rights =
            Item::File(path.clone()).is_list_of_rights() || LOGIN_FILES.iter().any(|name| path.contains(name));
        has_rights && old.iter().any(|line| later.get(path).is_none_or(|new| !new.contains(line)))
    });
    files.into_keys().cloned().collect()
}

/// The lines of each file, without comments.
pub(crate) fn lines(steps: &[Step]) -> BTreeMap<&String, BTreeSet<&[u8]>> {
    let mut files: BTreeMap<&String, BTreeSet<&[u8]>> = BTreeMap::new();
    for step in steps {
        if let StepKind::File(file) = &step.kind {
            let lines = file.content.split(|byte| *byte == b'\n');
            files
                .entry(&file.path)
                .or_default()
                .extend(lines.filter(|line| !matches!(line.first(), None | Some(b'#'))));
        }
    }
    files
}
