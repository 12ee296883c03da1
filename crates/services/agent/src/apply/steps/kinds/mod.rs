//! Lists the kinds of steps, and says what the agent needs of each. No method has a default, and the list must have every
//! kind of the core, so the compiler names what a new kind has left out.

mod absent;
mod command;
pub(in crate::apply) mod copy;
pub(in crate::apply) mod ensure;
#[cfg(has_example_kind)]
mod example;
pub(in crate::apply) mod file;
pub(in crate::apply) mod mount;
pub(in crate::apply) mod paths;
pub(in crate::apply) mod reload;
#[cfg(test)]
mod sample;
pub(crate) mod software;
pub(in crate::apply) mod system;
pub(crate) mod unit;
pub(crate) mod users;

use async_trait::async_trait;
use muster_api::{Difference, Notice};
use muster_cloudinit::StepKind;
use muster_cloudinit::kinds as declared;

use crate::apply::journal::StepDetails;
use crate::apply::steps::{Applied, Context, Machine, StepError};
#[cfg(test)]
pub(in crate::apply) use sample::Sample;

/// What a step would change. An error means that this is unknown.
pub(in crate::apply) type Observation = Result<Vec<Difference>, StepError>;

#[async_trait]
pub(in crate::apply) trait Applies: Sync {
    /// Plans, `--diff`, drift and runs all decide by it. `done` has the notes of the step if the node has done it with
    /// the same hash. Changes nothing, but may block.
    fn observe(&self, machine: &Machine, done: Option<&StepDetails>) -> Observation;

    /// Further checks for a step that a plan would run. Changes nothing, but may take seconds.
    fn forecast(&self, machine: &Machine) -> Forecast;

    /// Records each change in the ledger before it is made, and can be repeated after a kill at any point.
    async fn apply(&self, context: &mut Context<'_>) -> Result<Applied, StepError>;

    /// Its data for the contract test.
    #[cfg(test)]
    fn sample() -> Sample
    where
        Self: Sized;
}

#[derive(Default)]
pub(in crate::apply) struct Forecast {
    /// Why the step would fail if it ran now.
    pub(in crate::apply) obstacles: Vec<StepError>,
    pub(in crate::apply) notices: Vec<Notice>,
}

impl Forecast {
    fn of_checks<const N: usize>(checks: [Result<(), StepError>; N]) -> Self {
        Self { obstacles: checks.into_iter().filter_map(Result::err).collect(), notices: Vec::new() }
    }
}

macro_rules! kinds {
    ($($(#[$condition:meta])? $name:ident($kind:ty),)*) => {
        pub(in crate::apply) fn of(kind: &StepKind) -> &dyn Applies {
            match kind {
                $($(#[$condition])? StepKind::$name(kind) => kind as &$kind,)*
            }
        }

        #[cfg(test)]
        pub(in crate::apply) fn samples() -> Vec<(&'static str, Sample)> {
            vec![$($(#[$condition])? (stringify!($name), <$kind>::sample()),)*]
        }
    };
}

kinds! {
    Command(declared::command::Command),
    File(declared::file::FileStep),
    Absent(declared::absent::Absent),
    Mount(declared::mount::Mount),
    Hostname(declared::system::hostname::Hostname),
    EtcHosts(declared::system::etc_hosts::EtcHosts),
    Group(declared::users::group::Group),
    User(declared::users::user::User),
    Password(declared::users::password::Password),
    AuthorizedKeys(declared::users::authorized_keys::AuthorizedKeys),
    Timezone(declared::system::timezone::Timezone),
    Packages(declared::software::packages::Packages),
    UpdateIndex(declared::software::packages::UpdateIndex),
    Upgrade(declared::software::packages::Upgrade),
    FinalMessage(declared::system::final_message::FinalMessage),
    PowerState(declared::system::power_state::PowerState),
    Copy(declared::copy::Copied),
    Repository(declared::software::repository::Repository),
    Archive(declared::software::archive::Archive),
    Pip(declared::software::pip::Pip),
    Download(declared::software::download::Download),
    Checkout(declared::software::download::Checkout),
    PackageHold(declared::software::single_package::PackageHold),
    AbsentPackage(declared::software::single_package::AbsentPackage),
    PackageFile(declared::software::single_package::PackageFile),
    Folder(declared::paths::attributes::Folder),
    Attributes(declared::paths::attributes::Attributes),
    Link(declared::paths::link::Link),
    Lines(declared::paths::lines::Lines),
    Ensure(declared::ensure::Ensure),
    Unit(declared::unit::Unit),
    Reload(declared::reload::Reload),
    #[cfg(has_example_kind)] Example(declared::example::Sysctl),
}

/// One difference, unless the step `holds`.
fn unless(holds: bool, path: &str, text: impl Into<String>) -> Vec<Difference> {
    if holds { Vec::new() } else { vec![Difference::new(path, text)] }
}

/// The lines that a file loses and gets. `what` is such as `the key`.
fn line_differences(path: &str, what: &str, old: &[u8], new: &[String]) -> Vec<Difference> {
    let old: Vec<String> = String::from_utf8_lossy(old).lines().map(str::to_owned).collect();
    let lost = old.iter().filter(|line| !new.contains(line)).map(|line| ("loses", line));
    let added = new.iter().filter(|line| !old.contains(line)).map(|line| ("gets", line));
    lost.chain(added).map(|(verb, line)| Difference::new(path, format!("{verb} {what} {}", abridged(line)))).collect()
}

/// Leaves out the passwords in options of mounts, and all but the end of an SSH key.
fn abridged(line: &str) -> String {
    let part = |part: &str| match part.split_once('=') {
        _ if part.starts_with("AAAA") && part.len() >= 12 && part.is_ascii() => {
            format!("...{}", &part[part.len() - 8..])
        }
        Some((name, _)) if name.contains("pass") || name.ends_with("secret") => format!("{name}=..."),
        _ => part.to_owned(),
    };
    let words = line.split_whitespace().map(|word| word.split(',').map(part).collect::<Vec<_>>().join(","));
    words.collect::<Vec<_>>().join(" ")
}
