//! Reads the features that tests edit, and renders any choice of their settings as a cluster file.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde::Deserialize;
use serde_json::{Value, json};

use crate::sequence::{Edit, Machines, Mistake};

/// The files in `features`, keyed by name.
pub(crate) static FEATURES: LazyLock<BTreeMap<String, Feature>> = LazyLock::new(|| {
    let files = fs_err::read_dir(crate::data_path("features")).unwrap().map(|entry| entry.unwrap().path());
    files.map(|path| (path.file_stem().unwrap().to_str().unwrap().to_owned(), crate::read_toml(&path))).collect()
});

/// Parts of a cluster file whose edits are likely to affect each other.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Feature {
    /// How often random sequences choose it, relative to the others.
    pub(crate) weight: usize,
    /// The kinds of machines that support it.
    pub(crate) machines: Vec<Machines>,
    /// Whether it has an effect only while a controller runs.
    #[serde(default)]
    pub(crate) controller: bool,
    /// Commands that show effects which a node's files and processes do not show.
    #[serde(default)]
    pub(crate) probes: Vec<Probe>,
    pub(crate) parts: BTreeMap<String, Part>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Probe {
    /// The arguments of `muster`.
    pub(crate) command: String,
    /// A regular expression for the pieces of its output that are compared.
    pub(crate) pattern: String,
}

/// Something that a file has or lacks as a whole, such as a user or a service.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Part {
    /// The keys that lead to it, separated by spaces. A final `[]` appends it to a list.
    at: String,
    /// Its alternative forms.
    pub(crate) values: Vec<Value>,
    /// A form that is valid for Muster, and that the software on the node fails with.
    pub(crate) broken: Option<Value>,
    /// What enters and leaves the file together with it, such as its reload. The keys are like `at`.
    with: BTreeMap<String, Value>,
    /// Keys that it may have in addition, each with its alternative values.
    pub(crate) options: BTreeMap<String, Vec<Value>>,
    /// Other parts without which the file would be invalid. They are added in their first form.
    needs: Vec<String>,
    /// Arguments that `plan` and `up` need for it.
    pub(crate) arguments: Vec<String>,
    /// Facts that the first node must have when it is ready.
    shows: Vec<String>,
    /// A further fact for each of its forms.
    value_shows: Vec<String>,
    /// A further fact for each value of an option.
    option_shows: BTreeMap<String, Vec<String>>,
    /// Scripts that change it by hand, keyed by name.
    pub(crate) by_hand: BTreeMap<String, String>,
    /// A script that gives a host its first form, as another tool would. It runs if a sequence begins with that form.
    pub(crate) host_has: Option<String>,
    /// Options whose edit `up` may refuse before its first change.
    pub(crate) may_refuse: Vec<String>,
    /// A folder that it declares as the only copy of data.
    pub(crate) data: Option<String>,
    /// Whether it only prepares the machines, so that systematic sequences have it from their start to their end.
    pub(crate) fixed: bool,
    /// Whether it ends the protection of data.
    pub(crate) lifts_protection: bool,
}

/// The chosen value of each `PART` and `PART.OPTION`, counted from 1. What is missing here is missing in the file.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Settings(pub(crate) BTreeMap<String, usize>);

/// The name of the part to which a setting belongs.
pub(crate) fn part_name(setting: &str) -> &str {
    setting.split_once('.').map_or(setting, |(part, _)| part)
}

pub(crate) fn feature_of(setting: &str) -> &'static Feature {
    let feature = FEATURES.values().find(|feature| feature.parts.contains_key(part_name(setting)));
    feature.unwrap_or_else(|| panic!("no feature has the part `{}`", part_name(setting)))
}

pub(crate) fn part_of(setting: &str) -> &'static Part {
    &feature_of(setting).parts[part_name(setting)]
}

pub(crate) fn values_of(setting: &str) -> &'static [Value] {
    let part = part_of(setting);
    match setting.split_once('.') {
        Some((_, option)) => part.options.get(option).unwrap_or_else(|| panic!("there is no option `{setting}`")),
        None => &part.values,
    }
}

/// The text of the script `PART.NAME`.
pub(crate) fn script_of(script: &str) -> &'static str {
    let text = script.split_once('.').and_then(|(part, name)| part_of(part).by_hand.get(name));
    text.unwrap_or_else(|| panic!("there is no script `{script}`"))
}

/// The settings for the options of a part.
pub(crate) fn options_of(part: &str) -> Vec<String> {
    part_of(part).options.keys().map(|option| format!("{part}.{option}")).collect()
}

impl Settings {
    /// An option brings its part with it, and a part takes its options away. A part stays while another one needs it.
    pub(crate) fn edited(&self, edits: &[Edit]) -> Self {
        let mut edited = self.clone();
        for Edit { setting, value } in edits {
            if *value == 0 {
                edited.0.retain(|name, _| name != setting && part_name(name) != setting);
            } else {
                edited.0.insert(setting.clone(), *value);
            }
        }

        let mut needed: Vec<String> = edited.0.keys().map(|setting| part_name(setting).to_owned()).collect();
        while let Some(name) = needed.pop() {
            needed.extend(part_of(&name).needs.iter().cloned());
            edited.0.entry(name).or_insert(1);
        }
        edited
    }

    pub(crate) fn value(&self, setting: &str) -> usize {
        self.0.get(setting).copied().unwrap_or(0)
    }

    /// Whether the first group undoes what leaves the file.
    pub(crate) fn prunes(&self) -> bool {
        match self.value("prune") {
            0 => true,
            chosen => values_of("prune")[chosen - 1] != false,
        }
    }

    /// Whether edits of the first group are rolled out.
    pub(crate) fn rolls_out(&self) -> bool {
        match self.value("rollout") {
            0 => true,
            chosen => values_of("rollout")[chosen - 1] != false,
        }
    }

    pub(crate) fn part_names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str).filter(|setting| !setting.contains('.'))
    }

    pub(crate) fn parts(&self) -> impl Iterator<Item = &'static Part> {
        self.part_names().map(part_of)
    }

    /// The facts that a ready cluster with these settings must have.
    pub(crate) fn shown_facts(&self) -> impl Iterator<Item = &'static String> {
        let of_values = self.0.iter().filter_map(|(setting, value)| {
            let part = part_of(setting);
            match setting.split_once('.') {
                Some((_, option)) => Some(&part.option_shows.get(option)?[value - 1]),
                None => part.value_shows.get(value - 1),
            }
        });
        self.parts().flat_map(|part| &part.shows).chain(of_values)
    }

    /// The cluster file. Parts are added in the order of their names, and a later one overrides an earlier one.
    pub(crate) fn render(&self, machines: Machines, mistake: Option<Mistake>) -> Value {
        let mut file = json!({ "cluster": "edit", "groups": { "a": {} } });
        let mut forms: BTreeMap<&str, Value> =
            self.part_names().map(|name| (name, values_of(name)[self.value(name) - 1].clone())).collect();
        if let Some(Mistake::Broken(name)) = mistake {
            forms.insert(name, part_of(name).broken.clone().unwrap());
        }
        for (name, mut value) in forms {
            let part = part_of(name);
            for (option, values) in &part.options {
                if let Some(chosen) = self.0.get(&format!("{name}.{option}")) {
                    merge(&mut value[option], values[chosen - 1].clone());
                }
            }
            insert(&mut file, &part.at, value);
            for (at, value) in &part.with {
                insert(&mut file, at, value.clone());
            }
        }

        match mistake {
            Some(Mistake::Command) => insert(&mut file, "groups a cloud_init runcmd []", json!("mistyped-command")),
            Some(Mistake::Boot) => insert(&mut file, "groups a cloud_init bootcmd []", json!("mistyped-command")),
            Some(Mistake::Check) => {
                insert(&mut file, "groups a health", json!({ "command": "false", "timeout": "2s" }));
            }
            Some(Mistake::Broken(_)) | None => {}
        }

        let mut complete = machine_keys(machines, file["groups"].get("b").is_some());
        merge(&mut complete, file);
        complete
    }
}

/// The keys that give two machines to the group `a`, and one to `b` if the file has that group.
fn machine_keys(machines: Machines, has_second_group: bool) -> Value {
    let mut keys = match machines {
        Machines::Sandbox => json!({ "groups": { "a": { "count": 2 } } }),
        Machines::Systemd => json!({ "groups": { "a": { "count": 2, "image": "debian-12" } } }),
        Machines::Hosts => {
            json!({ "ssh": { "config": "$PROJECT/ssh_config" }, "groups": { "a": { "hosts": ["a1", "a2"] } } })
        }
        Machines::Used => json!({
            "secrets": { "sudo": { "command": "echo open sesame" } },
            "ssh": { "config": "$PROJECT/ssh_config", "sudo_password": "sudo" },
            "groups": { "a": { "hosts": ["a1", "a2"] } },
        }),
    };
    if machines == Machines::Hosts && has_second_group {
        keys["groups"]["b"] = json!({ "hosts": ["a3"] });
    }
    keys
}

fn insert(file: &mut Value, at: &str, value: Value) {
    let keys = at.split_whitespace().filter(|key| *key != "[]");
    let place = keys.fold(file, |place, key| &mut place[key]);
    if !at.ends_with("[]") {
        merge(place, value);
    } else if let Some(list) = place.as_array_mut() {
        list.push(value);
    } else {
        *place = json!([value]);
    }
}

pub(crate) fn merge(place: &mut Value, value: Value) {
    match value {
        Value::Object(entries) if place.is_object() => {
            for (key, value) in entries {
                merge(&mut place[key], value);
            }
        }
        value => *place = value,
    }
}
