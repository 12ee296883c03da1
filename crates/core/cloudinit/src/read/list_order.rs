//! Puts the steps of the list into their order. A step keeps its place, unless an earlier one needs it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::path::Path;

use crate::draft::Draft;
use crate::kinds::{Position, StepKind};
use crate::{Attributes, Ensure, FileStep, Lines, Reload, Unit, UnitState};

/// All numbers are positions in the list as it is written.
struct Order<'a> {
    list: &'a [Draft],
    units: BTreeMap<&'a str, usize>,
    /// For each unit, the entries of `ensure` and the reloads that run before it.
    preceding: BTreeMap<usize, Vec<usize>>,
    /// The steps that run directly after the step with each id.
    following: BTreeMap<String, Vec<usize>>,
    /// The last step that fills something at or below each path.
    last_fillers: BTreeMap<&'a Path, usize>,
    /// The steps that write files or install software, and have no place yet.
    fillers: BTreeSet<usize>,
    /// The steps that wait until what they need has its place.
    open: BTreeSet<usize>,
    is_placed: Vec<bool>,
    placed: Vec<usize>,
}

pub(super) fn arrange(list: Vec<Draft>) -> Vec<Draft> {
    let mut list = with_creations(list);
    note_following_units(&mut list);
    let mut order = Order::new(&list);
    for (at, draft) in list.iter().enumerate() {
        if !matches!(draft.kind.position(), Position::After(_)) {
            order.place(at);
        }
    }

    let positions = order.placed;
    let mut drafts: Vec<Option<Draft>> = list.into_iter().map(Some).collect();
    positions.into_iter().filter_map(|at| drafts[at].take()).collect()
}

/// Adds the step that creates a file for `lines`, before those for its lines and attributes.
fn with_creations(drafts: Vec<Draft>) -> Vec<Draft> {
    let lines = drafts.iter().filter_map(|it| if let StepKind::Lines(lines) = &it.kind { Some(lines) } else { None });
    let mut paths: BTreeSet<String> = lines.filter(|lines| lines.is_created).map(|lines| lines.path.clone()).collect();
    let mut all = Vec::new();
    for draft in drafts {
        if let StepKind::Lines(Lines { path, .. }) | StepKind::Attributes(Attributes { path, .. }) = &draft.kind
            && paths.remove(path)
        {
            let file = FileStep { is_once: true, ..FileStep::plain(path.clone(), "") };
            all.push(Draft::converge(format!("write_files[{path}]"), StepKind::File(file)));
        }
        all.push(draft);
    }
    all
}

/// Tells each reload which units share files with it, and so restart after it.
fn note_following_units(list: &mut [Draft]) {
    let mut reloads: BTreeMap<&Path, Vec<(usize, &Reload)>> = BTreeMap::new();
    for (at, draft) in list.iter().enumerate() {
        if let StepKind::Reload(reload) = &draft.kind {
            reload.files.iter().for_each(|path| reloads.entry(Path::new(path)).or_default().push((at, reload)));
        }
    }
    let software: BTreeMap<&String, &String> =
        list.iter().filter_map(|draft| Some((&draft.name, draft.kind.filled_path()?))).collect();

    let mut pairs = BTreeSet::new();
    for unit in list.iter().filter_map(unit_of).filter(|unit| unit.state == UnitState::Running) {
        let installed = unit.software.iter().filter_map(|id| software.get(id).copied());
        for path in unit.files.iter().chain(installed).map(Path::new) {
            let later = reloads.range::<Path, _>((Bound::Excluded(path), Bound::Unbounded));
            let below = later.take_while(|(other, _)| other.starts_with(path)).map(|(_, found)| found);
            let sharing = path.ancestors().filter_map(|above| reloads.get(above)).chain(below).flatten();
            pairs.extend(
                sharing.filter(|(_, reload)| !reload.needs(&unit.name)).map(|(at, _)| (*at, unit.name.clone())),
            );
        }
    }
    for (at, unit) in pairs {
        if let StepKind::Reload(reload) = &mut list[at].kind {
            reload.precedes.push(unit);
        }
    }
}

fn unit_of(draft: &Draft) -> Option<&Unit> {
    if let StepKind::Unit(unit) = &draft.kind { Some(unit) } else { None }
}

impl<'a> Order<'a> {
    fn new(list: &'a [Draft]) -> Self {
        let units = list.iter().enumerate().filter_map(|(at, draft)| Some((unit_of(draft)?.name.as_str(), at)));
        let mut order = Self {
            list,
            units: units.collect(),
            preceding: BTreeMap::new(),
            following: BTreeMap::new(),
            last_fillers: BTreeMap::new(),
            fillers: BTreeSet::new(),
            open: BTreeSet::new(),
            is_placed: vec![false; list.len()],
            placed: Vec::new(),
        };
        for (at, draft) in list.iter().enumerate() {
            match (draft.kind.position(), draft.kind.filled_path()) {
                (Position::WithFiles, _) => order.append(at),
                (Position::After(id), _) => order.following.entry(id).or_default().push(at),
                (_, Some(path)) => {
                    order.fillers.insert(at);
                    order.last_fillers.extend(Path::new(path).ancestors().map(|above| (above, at)));
                }
                (_, None) => {}
            }
            let later_units = match &draft.kind {
                StepKind::Ensure(ensure) => ensure.before.as_slice(),
                StepKind::Reload(reload) => reload.precedes.as_slice(),
                _ => &[],
            };
            for unit in later_units.iter().filter_map(|name| order.units.get(name.as_str())) {
                order.preceding.entry(*unit).or_default().push(at);
            }
        }
        order
    }

    /// Gives a step the next place, after all that it needs.
    fn place(&mut self, at: usize) {
        if self.is_placed[at] || !self.open.insert(at) {
            return;
        }
        if let Some(unit) = self.needed_unit(at) {
            self.place(unit);
        }
        let watched = self.list[at].kind.watcher().map(|watcher| watcher.files).unwrap_or_default();
        if let Some(last) = watched.iter().filter_map(|path| self.last_fillers.get(Path::new(path))).copied().max() {
            self.place_fillers(last);
        }
        for command in self.preceding.get(&at).cloned().unwrap_or_default() {
            self.place_early(command);
        }
        self.open.remove(&at);
        self.append(at);
    }

    /// Places a command before its turn, with the files and the entries of `ensure` that it may rely on.
    fn place_early(&mut self, at: usize) {
        if self.is_placed[at] || self.waits_for_open_unit(at, &mut BTreeSet::new()) {
            return;
        }
        self.place_fillers(at);
        let is_plain = |other: &usize| matches!(self.list[*other].kind, StepKind::Ensure(Ensure { after: None, .. }));
        let neighbours = (0..at).rev().take_while(|other| self.list[*other].kind.has_test());
        let mut earlier: Vec<usize> = neighbours.filter(is_plain).collect();
        while let Some(other) = earlier.pop() {
            self.append(other);
        }
        self.place(at);
    }

    /// A step may need those before it, as a virtual environment needs its checkout.
    fn place_fillers(&mut self, last: usize) {
        while let Some(at) = self.fillers.first().copied().filter(|at| *at <= last) {
            self.append(at);
        }
    }

    fn append(&mut self, at: usize) {
        self.fillers.remove(&at);
        if std::mem::replace(&mut self.is_placed[at], true) {
            return;
        }
        self.placed.push(at);
        for follower in self.following.remove(&self.list[at].name).unwrap_or_default() {
            // It has left its place behind the files, since a unit of a recipe waits for it.
            if matches!(self.list[follower].kind, StepKind::Ensure(Ensure { before: Some(_), .. })) {
                self.place_fillers(follower);
            }
            self.append(follower);
        }
    }

    /// The unit that the step names with `after`.
    fn needed_unit(&self, at: usize) -> Option<usize> {
        self.units.get(self.list[at].kind.needed_unit()?.as_str()).copied()
    }

    /// Whether a command needs a unit that in turn waits for it.
    fn waits_for_open_unit(&self, at: usize, seen: &mut BTreeSet<usize>) -> bool {
        let Some(unit) = self.needed_unit(at).filter(|unit| !self.is_placed[*unit] && seen.insert(*unit)) else {
            return false;
        };
        let mut required = self.preceding.get(&unit).into_iter().flatten().filter(|it| self.list[**it].kind.has_test());
        self.open.contains(&unit) || required.any(|ensure| self.waits_for_open_unit(*ensure, seen))
    }
}
