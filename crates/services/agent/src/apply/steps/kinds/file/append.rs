//! Appends content to a file exactly once: not again after a crash, and not again in a second run.

use std::io::{Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;

use muster_api::{DOCUMENT_BYTES_MAX, EarlierAddition};
use muster_cloudinit::{FileStep, RemovedLines, find_addition, place_addition};
use muster_types::Redacted;
use nix::fcntl::OFlag;

use crate::apply::journal::{Appended, StepDetails};
use crate::apply::steps::StepError;
use crate::apply::steps::context::{Applied, Context, Machine};
use crate::apply::steps::files::{self, Access, Ids, ids, resolve, write};
use crate::apply::steps::safe_path::{SafePath, set_owner_and_mode};
use crate::apply::steps::undo::takeover::SetAside;
use crate::apply::steps::undo::{Edit, Ledger, digest};

const MODE_DEFAULT: u32 = 0o644;
/// Maximum size of a file that is searched for content which has moved.
const SEARCH_BYTES_MAX: u64 = 256 << 20;

pub(in crate::apply) fn apply(file: &FileStep, context: &mut Context<'_>) -> Result<Applied, StepError> {
    let path = resolve(context.machine, &file.path)?;
    let machine = context.machine;
    let access = Access::of(machine, file)?;
    let ids = access.ids;
    files::prepare(machine, &path, Edit::Append(&file.content), access)?;
    let spot = SafePath::make(&path, ids.unwrap_or_else(Ids::own))?;
    let is_new = spot.found()?.is_none();
    let mut applied = Applied::default();
    let old = context.memo.appended.take();
    let (appended, changed) = match old {
        Some(old) if old.sha256 == digest(&file.content) && is_still_appended(&spot, &old, &file.content)? => {
            (old, context.interrupted)
        }
        Some(old) if context.interrupted => {
            remove_partial(&spot, &file.content, &old)?;
            (update(&spot, file, Some(&old), context)?.0, true)
        }
        old => update(&spot, file, old.as_ref(), context)?,
    };
    applied.changed = changed | set_attributes(&spot, file.mode, ids, is_new)?;
    applied.memo = StepDetails { appended: Some(appended), ..StepDetails::default() };
    Ok(applied)
}

pub(in crate::apply) fn holds(machine: &Machine, file: &FileStep, memo: &StepDetails) -> Result<bool, StepError> {
    let path = resolve(machine, &file.path)?;
    let Some(spot) = SafePath::find(&path)? else { return Ok(false) };
    let Some(found) = spot.found()? else { return Ok(false) };
    let mode = file.mode.is_none_or(|mode| found.permissions().mode() & 0o7777 == mode);
    let owned = match &file.owner {
        Some(owner) => ids(machine, owner)?.are(&found),
        None => true,
    };
    let there = match &memo.appended {
        Some(appended) if is_still_appended(&spot, appended, &file.content)? => true,
        _ => place_addition(&read(&path)?, &file.content, &file.content, None).len() == file.content.len(),
    };
    Ok(mode && owned && there)
}

fn set_attributes(spot: &SafePath, mode: Option<u32>, ids: Option<Ids>, is_new: bool) -> Result<bool, StepError> {
    let (mode, ids) = match (mode, ids) {
        (None, None) if !is_new => return Ok(false),
        (mode, ids) => (mode, ids),
    };
    let Some(file) = spot.change(OFlag::O_RDONLY)? else { return Err(gone(spot)) };
    let kept = file.metadata().map_err(StepError::read(spot.path()))?.permissions().mode() & 0o7777;
    let mode = mode.unwrap_or(if is_new { MODE_DEFAULT } else { kept });
    let ids = ids.unwrap_or(if is_new { Ids::own() } else { Ids::UNCHANGED });
    set_owner_and_mode(&file, spot.path(), mode, ids)
}

/// The error if the file was deleted a moment ago.
fn gone(spot: &SafePath) -> StepError {
    StepError::write(spot.path())(std::io::ErrorKind::NotFound.into())
}

fn length(spot: &SafePath) -> Result<u64, StepError> {
    Ok(spot.found()?.map_or(0, |found| found.len()))
}

/// Records where the content will be, then appends it.
fn add(spot: &SafePath, content: &[u8], context: &mut Context<'_>) -> Result<Appended, StepError> {
    let appended = Appended { offset: length(spot)?, length: content.len() as u64, sha256: digest(content) };
    let memo = StepDetails { appended: Some(appended.clone()), ..StepDetails::default() };
    (context.note)(memo).map_err(StepError::Journal)?;
    let file = match spot.change(OFlag::O_WRONLY | OFlag::O_APPEND)? {
        Some(file) => Ok(file),
        None => spot.folder.create(&spot.name),
    };
    file.and_then(|mut file| file.write_all(content)).map_err(StepError::write(spot.path()))?;
    Ok(appended)
}

/// What the step looks for in the file before it appends. `None` if it appends without looking.
pub(in crate::apply) fn earlier(
    machine: &Machine,
    file: &FileStep,
    old: Option<&Appended>,
) -> Result<Option<EarlierAddition>, StepError> {
    let path = resolve(machine, &file.path)?;
    let own_content = EarlierAddition { content: Redacted::new(file.content.clone()), offset: None };
    let ledger = Ledger::of(machine);
    let is_shared = ledger.as_ref().is_some_and(|ledger| ledger.is_shared(&path));
    let text = if old.is_some() || ledger.is_some() { read(&path)? } else { Vec::new() };
    let Some(old) = old else {
        // Another node may have appended it already.
        let is_there = is_shared || Ledger::on(machine).is_text_of_host(&path, &text, &file.content)?;
        return Ok(is_there.then_some(own_content));
    };
    let length = usize::try_from(old.length).unwrap_or(usize::MAX);
    let found = find_addition(&text, length, old.offset.try_into().ok(), |found| digest(found) == old.sha256);
    Ok(Some(found.map_or(own_content, |range| EarlierAddition {
        offset: Some(range.start),
        content: Redacted::new(text[range].to_vec()),
    })))
}

/// Puts the content in the place of the earlier one, or at the end. Also returns whether the file has changed.
fn update(
    spot: &SafePath,
    file: &FileStep,
    old: Option<&Appended>,
    context: &mut Context<'_>,
) -> Result<(Appended, bool), StepError> {
    let machine = context.machine;
    let content = &file.content[..];
    let Some(earlier) = earlier(machine, file, old)? else { return Ok((add(spot, content, context)?, true)) };
    let mut text = read(spot.path())?;
    let range = place_addition(&text, content, earlier.content.expose(), earlier.offset);
    let appended = Appended { offset: range.start as u64, length: content.len() as u64, sha256: digest(content) };

    if range.is_empty() {
        if old.is_some_and(|old| old.length > 0 && old.sha256 != appended.sha256) {
            machine.warn(format!("{}: the earlier addition was not found; the new one was added", file.path));
        }
        return Ok((add(spot, content, context)?, true));
    }
    if text[range.clone()] == *content {
        // A killed run may have replaced the text, but not its record.
        if let Some(old) = old.filter(|old| old.sha256 != appended.sha256) {
            Ledger::on(machine).replace_addition(spot.path(), &old.sha256)?;
        }
        return Ok((appended, false));
    }

    let ledger = Ledger::on(machine);
    let former = &text[range.clone()];
    if !ledger.is_shared(spot.path()) && ledger.is_text_of_host(spot.path(), &text, former)? {
        SetAside::add_texts(machine, spot.path(), vec![(digest(former), RemovedLines::in_text(&text, range.clone()))])?;
    }
    let replaced: Vec<u8> = text.splice(range, content.iter().copied()).collect();
    let found = spot.found()?.ok_or_else(|| gone(spot))?;
    let ids = Ids { user: Some(found.uid()), group: Some(found.gid()) };
    write(machine, spot.path(), &text, (found.mode() & 0o7777, ids))?;
    ledger.replace_addition(spot.path(), &digest(&replaced))?;
    Ok((appended, true))
}

/// After a crash, a recorded addition may have been written only in part.
fn remove_partial(spot: &SafePath, content: &[u8], noted: &Appended) -> Result<(), StepError> {
    let written = length(spot)?.saturating_sub(noted.offset);
    if written > 0 && content.starts_with(&read_range(spot, noted.offset, written)?) {
        let Some(file) = spot.change(OFlag::O_WRONLY)? else { return Err(gone(spot)) };
        file.set_len(noted.offset).map_err(StepError::write(spot.path()))?;
    }
    Ok(())
}

fn is_still_appended(spot: &SafePath, appended: &Appended, content: &[u8]) -> Result<bool, StepError> {
    let end = appended.offset.saturating_add(appended.length);
    if spot.found()?.is_none_or(|found| found.len() < end) {
        return Ok(false);
    }
    Ok(read_range(spot, appended.offset, appended.length)? == content)
}

fn read(path: &Path) -> Result<Vec<u8>, StepError> {
    Ok(files::read_at_most(path, SEARCH_BYTES_MAX)?.unwrap_or_default())
}

/// Reads a range, limited to the maximum size that one document can append.
fn read_range(spot: &SafePath, offset: u64, length: u64) -> Result<Vec<u8>, StepError> {
    let Some(mut file) = spot.read()? else { return Ok(Vec::new()) };
    file.seek(SeekFrom::Start(offset)).map_err(StepError::read(spot.path()))?;
    let mut bytes = Vec::new();
    file.take(length.min(DOCUMENT_BYTES_MAX as u64)).read_to_end(&mut bytes).map_err(StepError::read(spot.path()))?;
    Ok(bytes)
}
