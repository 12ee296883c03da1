//! Records the texts that templates insert, from the moment at which a rendering has used a confidential value.

use std::cell::RefCell;
use std::collections::BTreeSet;

use minijinja::value::{Value, ValueKind};

/// Deepest nesting of lists and mappings whose texts are recorded.
const DEPTH_MAX: usize = 16;

#[derive(Default)]
struct Recording {
    has_started: bool,
    texts: BTreeSet<String>,
}

thread_local! {
    /// That of the rendering which runs on this thread.
    static RECORDING: RefCell<Option<Recording>> = const { RefCell::new(None) };
}

/// Runs a rendering. Returns its result, and the texts that it has inserted after a call of `start`. These are not part
/// of an enclosing recording.
pub fn record<T>(rendering: impl FnOnce() -> T) -> (T, BTreeSet<String>) {
    let outer = RECORDING.replace(Some(Recording::default()));
    let result = rendering();
    (result, RECORDING.replace(outer).unwrap_or_default().texts)
}

/// Has no effect outside of `record`.
pub fn start() {
    RECORDING.with_borrow_mut(|recording| {
        if let Some(recording) = recording {
            recording.has_started = true;
        }
    });
}

/// Called for each value that a template inserts.
pub(super) fn note(value: &Value) {
    if !RECORDING.with_borrow(|recording| recording.as_ref().is_some_and(|recording| recording.has_started)) {
        return;
    }
    // Reading a mapping may render further templates, so the recording is not borrowed meanwhile.
    let mut texts = Vec::new();
    add_texts(&mut texts, value, 0);
    RECORDING.with_borrow_mut(|recording| {
        if let Some(recording) = recording {
            recording.texts.extend(texts);
        }
    });
}

fn add_texts(texts: &mut Vec<String>, value: &Value, depth: usize) {
    if !matches!(value.kind(), ValueKind::Seq | ValueKind::Iterable | ValueKind::Map) {
        texts.push(value.to_string());
    } else if depth < DEPTH_MAX {
        for item in value.try_iter().into_iter().flatten() {
            if value.kind() == ValueKind::Map {
                add_texts(texts, &value.get_item(&item).unwrap_or_default(), depth + 1);
            }
            add_texts(texts, &item, depth + 1);
        }
    }
}
