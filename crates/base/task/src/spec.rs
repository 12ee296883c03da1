//! The specification of a task: what to run, where it may run, and when.

use std::collections::BTreeMap;
use std::fmt;
use std::num::NonZeroU32;
use std::str::FromStr;

use muster_types::{Redacted, Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::template::TemplateError;
use crate::{BundledFile, DataError, DataFile, RetryRule, TaskId, TaskIdError};

/// The placeholder for the item in a command: `["convert", "{{.}}"]`.
pub(crate) const ITEM_MARK: &str = "{{.}}";

const NAME_CHARS_MAX: usize = 128;
const ITEMS_MAX: u64 = 100_000_000;

/// A task as submitted. Only `command` is required (or a container, whose image may define a command).
#[derive(Debug, Clone, PartialEq, Eq, Default, JsonSchema, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct TaskSpec {
    /// Program and arguments; no shell. In an array or a batch, `{{.}}` stands for the item, `{{.name}}` for a field of it, and
    /// `{{"{{"}}` for two braces. In an array, the same holds for `env`, `directory`, `inputs` and `outputs`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub command: Vec<String>,
    /// A name for people. Not unique.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Runs in a container; otherwise as a process on the worker's machine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub container: Option<Container>,
    /// A loop inside one run: many short programs as one task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub batch: Option<Batch>,
    /// Added to the environment that the worker sets for its tasks.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(with = "BTreeMap<String, String>")]
    pub env: BTreeMap<String, Redacted<String>>,
    /// The program gets only the variables in `env`.
    #[serde(skip_serializing_if = "is_false")]
    pub env_only: bool,
    /// The working directory on the worker; the task cannot start if it does not exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub directory: Option<String>,
    /// The submitter's current directory. Used as working directory if `directory` is not set and the worker has that folder.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub submitted_from: Option<String>,
    /// Scripts and other small files that are sent with the task, and written to the folder of each run.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<BundledFile>,
    /// Fetched before each run. With files, inputs or outputs, a task without `directory` runs in a new, empty folder.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub inputs: Vec<DataFile>,
    /// Stored after a successful run. If that fails, the run ends with the exit code 74.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub outputs: Vec<DataFile>,
    /// How many bytes of stdout and of stderr are stored with the result; the default is 64 KiB each. The rest is written
    /// to a file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_bytes_max: Option<u32>,
    /// Time limit for each run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    #[serde(skip_serializing_if = "Resources::is_default")]
    pub needs: Resources,
    /// Only workers with all of these labels take the task.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,

    #[serde(skip_serializing_if = "QueueName::is_default")]
    pub queue: QueueName,
    /// Higher values run first. One point outweighs a minute of waiting, so that tasks with low priority run eventually.
    #[serde(skip_serializing_if = "is_zero")]
    pub priority: i32,
    /// An array: the task runs once for each item.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub items: Option<Items>,
    /// In a copy of chosen items: the positions that they had in the original, for `MUSTER_ITEM_INDEX`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub item_indexes: Vec<u64>,
    /// An array starts no further items when this many have failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_failures: Option<NonZeroU32>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub after: Vec<Dependency>,
    /// A name that other tasks can wait for (`after: ["group:NAME"]`).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// Does not start before this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_before: Option<Timestamp>,
    /// Expires if it has not started by this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deadline: Option<Timestamp>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub retry: Vec<RetryRule>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<Limit>,
    /// While a task with this key waits or runs, further ones are not accepted: their submitters get the number of the first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unique: Option<String>,
    /// How long the result is kept; the default is 7 days.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_ms: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, JsonSchema, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Container {
    pub image: String,
    /// The container's name. Containers with the same name cannot run on one machine at the same time, so it is better omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}

/// Runs the command for each number from `first` to `last` in one run, several at a time.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Batch {
    pub first: i64,
    /// Inclusive.
    pub last: i64,
    #[serde(default = "one")]
    pub step: u32,
    /// How many to run at a time; 0 means as many as the run has CPUs.
    #[serde(default)]
    pub parallel: u32,
}

/// The items of an array.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(untagged)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub enum Items {
    /// `{"first": 1, "last": 1000000, "step": 1}`; `last` is included.
    #[serde(rename_all = "snake_case")]
    #[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
    Range {
        first: i64,
        last: i64,
        #[serde(default = "one")]
        step: u32,
        /// Shorter numbers get leading zeros.
        #[serde(default, skip_serializing_if = "is_zero")]
        width: u8,
    },
    /// Lines of a file, or JSON values as text.
    Values(Vec<String>),
}

fn one() -> u32 {
    1
}

/// The resources that one run needs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, JsonSchema, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Resources {
    /// Thousandths of a CPU. The default is 1000.
    pub cpu_milli: u64,
    pub memory_bytes: u64,
    pub gpus: u32,
    /// Custom resources that workers are configured with: `{"license": 1}`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub custom: BTreeMap<String, u64>,
}

impl Default for Resources {
    fn default() -> Self {
        Self { cpu_milli: 1000, memory_bytes: 0, gpus: 0, custom: BTreeMap::new() }
    }
}

impl Resources {
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Whether not even the smallest task fits.
    pub fn is_nothing(&self) -> bool {
        let Self { cpu_milli, memory_bytes, gpus, custom } = self;
        *cpu_milli == 0 && *memory_bytes == 0 && *gpus == 0 && custom.values().all(|amount| *amount == 0)
    }

    /// The number of CPUs, for display.
    #[expect(clippy::cast_precision_loss, reason = "a number of CPUs")]
    pub fn cpus(&self) -> f64 {
        self.cpu_milli as f64 / 1000.0
    }

    /// Whether `into` has enough of each resource.
    pub fn fits(&self, into: &Resources) -> bool {
        self.cpu_milli <= into.cpu_milli
            && self.memory_bytes <= into.memory_bytes
            && self.gpus <= into.gpus
            && self.custom.iter().all(|(name, amount)| into.custom.get(name).unwrap_or(&0) >= amount)
    }

    pub fn add(&mut self, other: &Resources) {
        self.cpu_milli += other.cpu_milli;
        self.memory_bytes += other.memory_bytes;
        self.gpus += other.gpus;
        for (name, amount) in &other.custom {
            *self.custom.entry(name.clone()).or_default() += amount;
        }
    }

    /// Subtracts what was added before.
    pub fn subtract(&mut self, other: &Resources) {
        self.cpu_milli -= other.cpu_milli;
        self.memory_bytes -= other.memory_bytes;
        self.gpus -= other.gpus;
        for (name, amount) in &other.custom {
            *self.custom.get_mut(name).expect("it was added") -= amount;
        }
    }
}

/// A shared limit: tasks that use the same scarce resource name the same limit, and each sets the bounds that it needs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, JsonSchema, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Limit {
    pub name: String,
    /// Does not start while this many others run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub running_max: Option<u32>,
    /// The number of starts allowed within `per_ms`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub starts_max: Option<u32>,
    #[serde(default = "second")]
    pub per_ms: u64,
}

fn second() -> u64 {
    1000
}

/// What must end first. In JSON a string: `5`, `group:NAME`; with the suffix `:ended`, it need not succeed.
#[derive(Debug, Clone, PartialEq, Eq, Hash, JsonSchema)]
#[schemars(from = "String", into = "String")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Dependency {
    pub on: DependsOn,
    /// Run even after a failure. Otherwise the task is cancelled if its dependency fails.
    pub even_failed: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub enum DependsOn {
    Task(TaskId),
    /// All tasks of the group that were accepted before this one.
    Group(String),
}

impl FromStr for Dependency {
    type Err = TaskIdError;

    fn from_str(text: &str) -> Result<Self, TaskIdError> {
        let (name, even_failed) = match text.strip_suffix(":ended") {
            Some(name) => (name, true),
            None => (text, false),
        };
        let on = match name.strip_prefix("group:") {
            Some(group) => DependsOn::Group(group.to_owned()),
            None => DependsOn::Task(name.parse()?),
        };
        Ok(Self { on, even_failed })
    }
}

impl fmt::Display for DependsOn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Task(task) => write!(f, "{task}"),
            Self::Group(name) => write!(f, "group:{name}"),
        }
    }
}

impl fmt::Display for Dependency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.on, if self.even_failed { ":ended" } else { "" })
    }
}

impl Serialize for Dependency {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Dependency {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

/// The name of a queue: letters, digits, `-`, `_` and `.`. The default is `default`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, JsonSchema, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct QueueName(String);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{name}` is not a valid queue name; use up to 64 letters, digits, `-`, `_` and `.`")]
pub struct QueueNameError {
    name: String,
}

impl QueueName {
    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub fn is_default(&self) -> bool {
        self.0 == "default"
    }
}

impl Default for QueueName {
    fn default() -> Self {
        Self("default".to_owned())
    }
}

impl FromStr for QueueName {
    type Err = QueueNameError;

    fn from_str(name: &str) -> Result<Self, QueueNameError> {
        let fits = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        if name.is_empty() || name.len() > 64 || !name.chars().all(fits) {
            return Err(QueueNameError { name: name.to_owned() });
        }
        Ok(Self(name.to_owned()))
    }
}

impl TryFrom<String> for QueueName {
    type Error = QueueNameError;

    fn try_from(name: String) -> Result<Self, QueueNameError> {
        name.parse()
    }
}

impl From<QueueName> for String {
    fn from(name: QueueName) -> Self {
        name.0
    }
}

impl fmt::Display for QueueName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

/// Why a task is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub enum SpecError {
    #[error("`command` is empty; write the program and its arguments")]
    NoCommand,
    #[error("`items` is empty; a range goes from `first` up to `last` by a `step` above 0")]
    NoItems,
    #[error("`items` has {count} items; the limit is {ITEMS_MAX}")]
    ManyItems { count: u64 },
    #[error("`batch` needs `{ITEM_MARK}` in the command, as a placeholder for the number")]
    NoMark,
    #[error(transparent)]
    Template(#[from] TemplateError),
    #[error(transparent)]
    Data(#[from] DataError),
    #[error("`batch` and `items` cannot be combined: one loops within a run, the other creates a run for each item")]
    BatchOfItems,
    #[error("`{field}` is empty or longer than {NAME_CHARS_MAX} characters")]
    Name { field: &'static str },
    #[error("`limit` needs `running_max` or `starts_max` above 0")]
    Limit,
    #[error("item {number}: {reason}")]
    Item { number: i64, reason: Box<SpecError> },
    #[error(
        "the items {first} and {second} would store `{path}` at the same URL; remove one, or give each its own URL"
    )]
    SameTarget { first: i64, second: i64, path: String },
    #[error(
        "item {inner} would store an output within that of item {outer}; end the URL with a name, as in `{ITEM_MARK}/result`"
    )]
    NestedTarget { inner: i64, outer: i64 },
    #[error(
        "the items {first} and {second} would both write `{path}` in one folder; leave out `--cwd`, so that each run gets its own folder, or write `{ITEM_MARK}` in the path"
    )]
    SamePath { first: i64, second: i64, path: String },
    #[error("files that are sent with a task need a folder for each run; leave out `--cwd`")]
    FilesInSharedFolder,
}

impl TaskSpec {
    /// Whether its runs work in an existing folder of the worker, which others may use too.
    pub fn works_in_shared_folder(&self) -> bool {
        self.directory.is_some() && self.container.is_none()
    }

    /// The number of runs of the whole task.
    pub fn count(&self) -> u64 {
        self.items.as_ref().map_or(1, Items::count)
    }

    /// The value of `MUSTER_ITEM_INDEX` for the item at this position.
    pub fn original_index(&self, index: u64) -> u64 {
        usize::try_from(index).ok().and_then(|at| self.item_indexes.get(at)).copied().unwrap_or(index)
    }

    /// What it runs, for display: `sleep 5`, `python:3 main.py`.
    pub fn words(&self) -> String {
        let image = self.container.iter().map(|container| &container.image);
        image.chain(&self.command).map(String::as_str).collect::<Vec<_>>().join(" ")
    }

    /// Checks the fields. `check_items` checks the items of an array.
    pub fn check(&self) -> Result<(), SpecError> {
        if self.command.is_empty() && self.container.is_none() {
            return Err(SpecError::NoCommand);
        }
        match (self.count(), &self.batch) {
            (0, _) => return Err(SpecError::NoItems),
            (count, _) if count > ITEMS_MAX => return Err(SpecError::ManyItems { count }),
            (_, Some(_)) if self.items.is_some() => return Err(SpecError::BatchOfItems),
            (_, Some(batch)) if Items::range(batch.first, batch.last, batch.step).count() == 0 => {
                return Err(SpecError::NoItems);
            }
            (_, Some(_)) if !self.command.iter().any(|part| part.contains("{{")) => return Err(SpecError::NoMark),
            _ => {}
        }
        if self.items.is_some() || self.batch.is_some() {
            self.check_placeholders()?;
        }
        self.inputs.iter().chain(&self.outputs).try_for_each(DataFile::check)?;
        BundledFile::check_all(&self.files, &self.inputs)?;
        if !self.files.is_empty() && self.works_in_shared_folder() {
            return Err(SpecError::FilesInSharedFolder);
        }
        let limit = self.limit.as_ref();
        let names = [
            ("name", self.name.as_ref()),
            ("group", self.group.as_ref()),
            ("unique", self.unique.as_ref()),
            ("limit.name", limit.map(|limit| &limit.name)),
        ];
        for (field, name) in names {
            if name.is_some_and(|name| name.is_empty() || name.chars().count() > NAME_CHARS_MAX) {
                return Err(SpecError::Name { field });
            }
        }
        let bears_something = |limit: &Limit| {
            let starts = limit.starts_max.is_none_or(|starts| starts > 0) && limit.per_ms > 0;
            let running = limit.running_max.is_none_or(|running| running > 0);
            starts && running && (limit.starts_max.is_some() || limit.running_max.is_some())
        };
        if limit.is_some_and(|limit| !bears_something(limit)) {
            return Err(SpecError::Limit);
        }
        Ok(())
    }
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde hands a reference")]
fn is_false(value: &bool) -> bool {
    !value
}

pub(crate) fn is_zero<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
