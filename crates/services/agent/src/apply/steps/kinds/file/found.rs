//! Reads a file for `plan --diff`.

use std::io;
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use muster_api::FoundFile;
use muster_types::Redacted;

use crate::apply::steps::accounts::Accounts;
use crate::apply::steps::files::resolve;
use crate::apply::steps::safe_path::SafePath;
use crate::apply::steps::{Machine, StepError};
use crate::apply::subprocess;

/// `None` if there is no file that a step could write.
pub(in crate::apply) fn read(machine: &Machine, path: &str) -> Result<Option<FoundFile>, StepError> {
    let opened = resolve(machine, path).and_then(|path| SafePath::find(&path)?.map(|spot| spot.read()).transpose());
    let file = match opened {
        Err(StepError::Read { path, source }) if source.kind() != io::ErrorKind::NotADirectory => {
            return Err(StepError::Read { path, source });
        }
        Ok(Some(Some(file))) => file,
        // The preview names a folder or link that is in the way.
        Ok(_) | Err(_) => return Ok(None),
    };
    let found = file.metadata().map_err(StepError::read(Path::new(path)))?;
    let mut content = Vec::new();
    file.take(FoundFile::BYTES_MAX as u64 + 1).read_to_end(&mut content).map_err(StepError::read(Path::new(path)))?;

    let accounts = Accounts::load(machine)?;
    let owner = [("passwd", &accounts.passwd, found.uid()), ("group", &accounts.group, found.gid())];
    let owner = owner.map(|(database, table, id)| {
        let local = Some(table.name_of(id)).filter(|name| *name != id.to_string());
        (local.or_else(|| name_in_directory(machine, database, id)).unwrap_or_else(|| id.to_string()), id.to_string())
    });
    Ok(Some(FoundFile { mode: found.mode() & 0o7777, owner, content: Redacted::new(STANDARD.encode(content)) }))
}

fn name_in_directory(machine: &Machine, database: &str, id: u32) -> Option<String> {
    let entry =
        subprocess::output_of(subprocess::command(&machine.find("getent")?, &[database, &id.to_string()])).ok()?;
    Some(entry.split_once(':')?.0.to_owned())
}
