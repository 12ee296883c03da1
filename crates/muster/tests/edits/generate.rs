//! Makes sequences: random ones from a seed, and systematic ones that set, change and remove every setting.

use muster_cloud_sim::dice::Dice;

use crate::model::{self, FEATURES, Feature, Settings};
use crate::sequence::{Action, Edit, Fault, Machines, Mistake, Sequence, Step};

const STEPS_MIN: usize = 6;
/// A sequence has few features, so that its edits affect each other.
const FEATURES_MAX: usize = 3;

pub(crate) fn random(seed: u64) -> Sequence {
    let dice = Dice::new(seed);
    let machines = match dice.roll(10) {
        0..5 => Machines::Sandbox,
        5..9 => Machines::Hosts,
        _ => Machines::Systemd,
    };
    random_on(machines, dice)
}

/// What real software adds shows in reverts and removals.
pub(crate) fn random_on_used_hosts(seed: u64) -> Sequence {
    random_on(Machines::Used, Dice::new(seed))
}

fn random_on(machines: Machines, dice: Dice) -> Sequence {
    let supported = FEATURES.values().filter(|feature| feature.machines.contains(&machines));
    let weighted: Vec<&Feature> = supported.flat_map(|feature| std::iter::repeat_n(feature, feature.weight)).collect();
    let features: Vec<&Feature> = (0..FEATURES_MAX).map(|_| dice.pick(&weighted)).collect();
    let controller = dice.once_in(3) || features.iter().any(|feature| feature.controller);

    let mut generator = Generator {
        dice,
        parts: features.iter().flat_map(|feature| feature.parts.keys()).map(String::as_str).collect(),
        settings: Settings::default(),
        former: Settings::default(),
        steps: Vec::new(),
    };
    generator.add_first_step();
    while generator.steps.len() < STEPS_MIN {
        generator.add_steps();
    }
    if generator.dice.once_in(6) {
        generator.add(Action::Expire.into());
    }
    Sequence { machines, controller, steps: generator.steps }
}

/// Gives all settings of a feature each of their values in turn, then removes the options, and then the parts.
pub(crate) fn systematic(feature: &Feature, machines: Machines) -> Sequence {
    let (fixed, parts): (Vec<String>, _) = feature.parts.keys().cloned().partition(|part| feature.parts[part].fixed);
    let options: Vec<String> = parts.iter().flat_map(|part| model::options_of(part)).collect();
    let all = [parts.as_slice(), &options].concat();
    let set = |settings: &[String], value: usize| {
        let possible = settings.iter().filter(|setting| value <= model::values_of(setting).len());
        Step::up(possible.map(|setting| Edit { setting: setting.clone(), value }).collect())
    };

    let most = all.iter().map(|setting| model::values_of(setting).len()).max().unwrap();
    let mut steps = vec![set(&fixed, 1)];
    steps.extend((1..=most).map(|value| set(&all, value)));
    if !options.is_empty() {
        steps.push(set(&options, 0));
    }
    steps.push(set(&parts, 0));
    Sequence { machines, controller: feature.controller, steps }
}

struct Generator {
    dice: Dice,
    parts: Vec<&'static str>,
    /// The file after the steps so far.
    settings: Settings,
    /// The file before the last edit.
    former: Settings,
    steps: Vec<Step>,
}

impl Generator {
    /// The first file has many settings, so that there is much to take away.
    fn add_first_step(&mut self) {
        let mut settings = Vec::new();
        for part in self.parts.iter().filter(|_| !self.dice.once_in(3)) {
            settings.push((*part).to_owned());
            settings.extend(model::options_of(part).into_iter().filter(|_| self.dice.once_in(3)));
        }
        settings.sort();
        settings.dedup();
        let edits = settings.into_iter().map(|setting| self.other_value(setting)).collect();
        self.add(Step::up(edits));
    }

    fn add_steps(&mut self) {
        let mut mistakes = vec![Mistake::Command, Mistake::Command, Mistake::Boot, Mistake::Check];
        mistakes.extend(Mistake::of_parts(self.parts.iter().copied()).flat_map(|mistake| [mistake; 3]));
        let mistake = self.dice.pick(&mistakes);
        match self.dice.roll(20) {
            0..4 => self.add_edit(None),
            4..7 => {
                self.add_edit(None);
                self.add(self.way_back().into());
            }
            7..11 => self.add_fault(Fault::Mistake(mistake)),
            11..13 => self.add_fault(Fault::Kill(1 + self.dice.roll(8))),
            13..15 => self.add_fault(Fault::Off),
            15..18 => self.add_change_by_hand(),
            18 => self.add(Action::Reboot.into()),
            _ => {
                if self.dice.once_in(2) {
                    self.add(Action::Backup.into());
                    self.add_edit(None);
                }
                self.add(Action::Restore.into());
                self.add(Step::up(Vec::new()));
            }
        }
    }

    /// Adds an edit with a fault, and its repair by the former or the new file.
    fn add_fault(&mut self, fault: Fault) {
        self.add_edit(Some(fault));
        let repair = if self.dice.once_in(2) { self.way_back() } else { Action::Up(None) };
        self.add(repair.into());
    }

    fn way_back(&self) -> Action {
        if self.settings.0.len().is_multiple_of(2) { Action::Rollback } else { Action::Back }
    }

    /// The change stays during the following steps.
    fn add_change_by_hand(&mut self) {
        let mut scripts = Vec::new();
        for part in self.settings.part_names() {
            scripts.extend(model::part_of(part).by_hand.keys().map(|name| format!("{part}.{name}")));
        }
        if !scripts.is_empty() {
            let script = scripts.swap_remove(self.dice.roll(scripts.len()));
            self.add(Action::Hand(script).into());
            if self.dice.once_in(3) {
                self.add(Action::Reboot.into());
            }
        }
    }

    fn add_edit(&mut self, fault: Option<Fault>) {
        let edits = (0..=self.dice.roll(4)).map(|_| self.other_value(self.pick_setting())).collect();
        self.add(Step { action: Action::Up(fault), edits });
    }

    /// Prefers the settings that the file has.
    fn pick_setting(&self) -> String {
        let part = self.dice.pick(&self.parts);
        let mut candidates = match self.dice.roll(3) {
            0 => self.settings.0.keys().cloned().collect(),
            1 => model::options_of(part),
            _ => Vec::new(),
        };
        candidates.push(part.to_owned());
        candidates.swap_remove(self.dice.roll(candidates.len()))
    }

    fn other_value(&self, setting: String) -> Edit {
        let count = model::values_of(&setting).len();
        let value = (self.settings.value(&setting) + 1 + self.dice.roll(count)) % (count + 1);
        Edit { setting, value }
    }

    fn add(&mut self, step: Step) {
        if matches!(step.action, Action::Back | Action::Rollback) {
            std::mem::swap(&mut self.settings, &mut self.former);
        } else if matches!(step.action, Action::Up(_)) {
            self.former = self.settings.clone();
            self.settings = self.settings.edited(&step.edits);
        }
        self.steps.push(step);
    }
}
