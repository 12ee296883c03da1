//! Predicts what would become of the items that have left the document.

use muster_api::{Kept, Removal};
use muster_cloudinit::Item;

use super::list::{Entry, List};
use super::{SHARED, removal};
use crate::apply::steps::kinds::copy;
use crate::apply::steps::kinds::paths::lines::LineFiles;
use crate::apply::steps::undo::{Assessment, Undoer};

impl List {
    /// What would be undone, and what would be kept. Changes nothing, but may block.
    pub(in crate::apply) fn predict(&self, undoer: &Undoer<'_>) -> (Vec<Removal>, Vec<Kept>) {
        let mut removals: Vec<Removal> = Vec::new();
        let mut kept = Vec::new();
        let mut files = LineFiles::default();
        for entry in self.left(undoer.wanted) {
            let may_close = matches!(entry.effect.item, Item::Port(_))
                && entry.reason.is_none()
                && removals.iter().any(|removal| removal.interrupts_work);
            let undoer = &entry.undoer(undoer);
            match (undoer.assess_with(&entry.effect, &mut files), &entry.reason) {
                (Ok(Assessment::Gone | Assessment::WithFolder), _) => {}
                _ if may_close => {}
                (Ok(Assessment::Undo(_)), None) if entry.effect.has_undo() => {
                    removals.push(removal(
                        &entry.effect.item,
                        &format!("the `undo` of the former {} runs", entry.effect.step),
                    ));
                }
                (Ok(Assessment::Undo(effect)), None) if let Some(outlook) = outlook(undoer, &entry) => {
                    removals.push(removal(&entry.effect.item, outlook.effect.as_deref().unwrap_or(effect)));
                    kept.extend(outlook.kept.map(|reason| entry.kept(&reason)));
                }
                (Ok(Assessment::TakeOut(effect)), None) => {
                    let outlook = outlook(undoer, &entry);
                    let effect = outlook.as_ref().and_then(|outlook| outlook.effect.as_deref()).unwrap_or(effect);
                    removals.push(Removal { interrupts_work: true, ..removal(&entry.effect.item, effect) });
                    kept.extend(outlook.and_then(|outlook| outlook.kept).map(|reason| entry.kept(&reason)));
                }
                (Ok(Assessment::OnRequest(reason)), _) if let Some(outlook) = outlook(undoer, &entry) => {
                    kept.push(entry.kept(outlook.kept.as_deref().unwrap_or(reason)));
                }
                (Ok(Assessment::Undo(effect)), None) => removals.push(removal(&entry.effect.item, effect)),
                (Ok(Assessment::Undo(_) | Assessment::TakeOut(_)), Some(reason)) => kept.push(entry.kept(reason)),
                (Ok(Assessment::OnRequest(reason) | Assessment::Stays(reason)), _) => kept.push(entry.kept(reason)),
                (Ok(Assessment::Shared), reason) => {
                    let path = entry.effect.item.path().filter(|_| reason.is_none() || entry.is_shared);
                    kept.push(Kept { shared_file: path.map(str::to_owned), ..entry.kept(SHARED) });
                }
                (Err(error), _) => kept.push(entry.kept(&muster_stdx::chain(&error))),
            }
        }
        let reloads = self.predict_reloads(undoer, &removals, &mut kept);
        removals.extend(reloads);
        kept.sort();
        kept.dedup_by(|one, other| one.item == other.item);
        (removals, kept)
    }
}

/// `None` unless the entry is a tree, or its leftovers.
fn outlook(undoer: &Undoer<'_>, entry: &Entry) -> Option<copy::removal::Outlook> {
    let item = &entry.effect.item;
    let is_tree = matches!(item, Item::Copy { is_tree: true, .. } | Item::Leftovers(_));
    is_tree.then(|| copy::removal::outlook(undoer, item).ok()).flatten()
}
