//! Lists the kinds of steps, and says what each must declare. No method has a default, so the compiler names what a new
//! kind has left out. The agent has a module of the same name for each.

pub mod absent;
pub mod command;
pub mod copy;
pub(crate) mod earlier;
pub mod ensure;
#[cfg(has_example_kind)]
pub mod example;
pub mod file;
pub mod mount;
pub mod owner;
pub mod paths;
pub mod reload;
pub mod software;
pub mod system;
pub mod unit;
pub mod users;

use std::time::Duration;

use muster_types::Redacted;
use serde::{Deserialize, Serialize};

use self::earlier::{Earlier, WatchedTree};
use crate::Source;
use crate::access::Entry;
use crate::draft::Draft;
use crate::effect::Items;
use crate::fields::Fields;
use crate::read::list::{ListEntry, read_entry};
use crate::step::{Class, Step, StepHash};

/// What general code needs to know about a step.
pub(crate) trait Declared {
    /// Covers everything that determines what the step does. Nodes store it, so it must stay the same in later versions.
    fn hash(&self) -> StepHash;

    /// The lasting things that it puts on a node. They are undone or listed when they leave the document.
    fn items(&self, step: &Step) -> Items;

    /// The access that it gives or ends.
    fn access(&self) -> Vec<Entry>;

    fn purpose(&self) -> Purpose;

    fn execution(&self) -> Execution;
}

/// A kind that cloud-config lacks, and that documents have in the list `muster.steps`.
pub(crate) trait Listed: Sized {
    /// The keys of an entry besides `kind` and `name`.
    const KEYS: &[&str];
    const CLASS: Class;

    fn read(fields: &mut Fields, entry: ListEntry<'_>) -> Option<Self>;

    fn position(&self) -> Position;

    /// What units and reloads can watch of it.
    fn output(&self) -> Option<Output<'_>>;

    /// What it needs from a server.
    fn source(&self) -> Option<Source>;

    /// Notes what it needs to know about the steps before it.
    fn link(&mut self, earlier: &Earlier);

    fn watcher(&self) -> Option<Watcher>;
}

/// With its path.
#[derive(Clone, Copy)]
pub(crate) enum Output<'a> {
    File(&'a String),
    Software(&'a String),
}

/// Where a step of the list runs, among those of cloud-config.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Position {
    /// Where an entry of `write_files` with the same path and `defer` would run.
    WithFiles,
    BeforePackages,
    AfterPackages,
    /// After all accounts and mounts, and before the deferred files. Parents come first.
    BeforeFiles,
    /// After the commands, in the order of the list.
    InList,
    /// Directly after the step with this id.
    After(String),
}

/// What a step is for. The steps from `Command` on may need all files, accounts and packages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purpose {
    BootCommand,
    File,
    Folder,
    Mount,
    Account,
    Setting,
    Packages,
    Command,
    /// It installs software from outside of the distribution.
    Software,
    /// It starts programs, makes them read their files, or runs a command if a test fails.
    Service,
    End,
}

/// How a step runs, with its own time limit if it has one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Execution {
    Brief,
    /// It runs code of others, which may change anything. Another document stops it.
    Script(Option<Duration>),
    /// Another document has to wait for it.
    PackageManager(Option<Duration>),
}

/// What makes a step run again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Watcher {
    pub files: Vec<String>,
    pub trees: Vec<WatchedTree>,
    pub steps: Vec<StepHash>,
    /// What happens when one of the files is deleted or restored after it has left the document.
    pub on_removal: Option<Reaction>,
}

/// Nodes store this type, so later versions must be able to read it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reaction {
    Command(Redacted<String>),
    /// A running unit is reloaded for the files at or below the paths in `reloaded`, and restarted for others, if `before` succeeds.
    Unit {
        name: String,
        reloaded: Vec<String>,
        before: Vec<Redacted<String>>,
    },
}

macro_rules! kinds {
    (
        cloud_config { $($name:ident($kind:ty),)* }
        listed { $($(#[$condition:meta])? $key:literal => $listed:ident($listed_kind:ty),)* }
    ) => {
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub enum StepKind {
            $($name($kind),)*
            $($(#[$condition])? $listed($listed_kind),)*
        }

        impl StepKind {
            pub(crate) fn declared(&self) -> &dyn Declared {
                match self {
                    $(Self::$name(kind) => kind,)*
                    $($(#[$condition])? Self::$listed(kind) => kind,)*
                }
            }

            pub(crate) fn link(&mut self, earlier: &Earlier) {
                match self {
                    $(Self::$name(_))|* => {}
                    $($(#[$condition])? Self::$listed(kind) => kind.link(earlier),)*
                }
            }

            pub(crate) fn position(&self) -> Position {
                match self {
                    $(Self::$name(_))|* => Position::InList,
                    $($(#[$condition])? Self::$listed(kind) => kind.position(),)*
                }
            }

            pub(crate) fn output(&self) -> Option<Output<'_>> {
                match self {
                    $(Self::$name(_))|* => None,
                    $($(#[$condition])? Self::$listed(kind) => kind.output(),)*
                }
            }

            pub fn source(&self) -> Option<Source> {
                match self {
                    $(Self::$name(_))|* => None,
                    $($(#[$condition])? Self::$listed(kind) => kind.source(),)*
                }
            }

            pub fn watcher(&self) -> Option<Watcher> {
                match self {
                    $(Self::$name(_))|* => None,
                    $($(#[$condition])? Self::$listed(kind) => kind.watcher(),)*
                }
            }

            /// Reads an entry of `muster.steps` whose `kind` is `key`.
            pub(crate) fn read(key: &str, fields: &mut Fields, entry: ListEntry<'_>) -> Option<Draft> {
                match key {
                    $($(#[$condition])? $key => read_entry($key, Self::$listed, fields, entry),)*
                    _ => {
                        fields.unsuitable(entry.tree, format!("`{key}` is not a kind of step"), "run `muster upgrade`");
                        None
                    }
                }
            }
        }
    };
}

kinds! {
    cloud_config {
        Command(command::Command),
        File(file::FileStep),
        Absent(absent::Absent),
        Mount(mount::Mount),
        Hostname(system::hostname::Hostname),
        EtcHosts(system::etc_hosts::EtcHosts),
        Group(users::group::Group),
        User(users::user::User),
        Password(users::password::Password),
        AuthorizedKeys(users::authorized_keys::AuthorizedKeys),
        Timezone(system::timezone::Timezone),
        Packages(software::packages::Packages),
        UpdateIndex(software::packages::UpdateIndex),
        Upgrade(software::packages::Upgrade),
        FinalMessage(system::final_message::FinalMessage),
        PowerState(system::power_state::PowerState),
    }
    listed {
        "copies" => Copy(copy::Copied),
        "repositories" => Repository(software::repository::Repository),
        "archives" => Archive(software::archive::Archive),
        "pip" => Pip(software::pip::Pip),
        "downloads" => Download(software::download::Download),
        "git" => Checkout(software::download::Checkout),
        "holds" => PackageHold(software::single_package::PackageHold),
        "absent_packages" => AbsentPackage(software::single_package::AbsentPackage),
        "package_files" => PackageFile(software::single_package::PackageFile),
        "folders" => Folder(paths::attributes::Folder),
        "attributes" => Attributes(paths::attributes::Attributes),
        "links" => Link(paths::link::Link),
        "lines" => Lines(paths::lines::Lines),
        "ensure" => Ensure(ensure::Ensure),
        "units" => Unit(unit::Unit),
        "reload" => Reload(reload::Reload),
        #[cfg(has_example_kind)] "example" => Example(example::Sysctl),
    }
}
