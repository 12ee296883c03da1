//! Installs what tests and lints need, apart from Rust, after saying what is missing.

mod debian;
mod limits;
mod tools;

use anyhow::Result;
use clap::ValueEnum as _;

pub use self::debian::{install, is_there};
pub use self::limits::RaisedLimits;
pub(crate) use self::tools::{DENY, LINTERS, NEXTEST, has_minio};
use crate::out::say;
use crate::test::Area;
use crate::{shell, web};

/// Something that is not installed yet.
struct Missing {
    /// What it is, and where it goes.
    description: String,
    install: Box<dyn FnOnce() -> Result<()> + Send>,
    stage: Stage,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Comes first, since it brings Python and npm.
    System,
    /// Packages of Debian, which share a folder and apt's lists.
    Unpacked,
    /// Runs beside `Unpacked`.
    Tools,
}

impl Missing {
    fn new(description: impl Into<String>, install: impl FnOnce() -> Result<()> + Send + 'static) -> Self {
        Self { description: description.into(), install: Box::new(install), stage: Stage::Tools }
    }

    fn in_stage(self, stage: Stage) -> Self {
        Self { stage, ..self }
    }
}

/// Installs what any test needs.
pub fn ensure() -> Result<()> {
    for_tests(Area::value_variants())
}

/// Installs what any test or soak needs, apart from the packages that a soak names itself.
pub fn for_soaks() -> Result<()> {
    ensure()?;
    install_all(debian::missing_for_soaks())
}

/// Unpacks `cfengine3` into `target/tools`.
pub fn cfengine() -> Result<()> {
    install_all(debian::missing_cfengine().into_iter().collect())
}

pub(crate) fn for_tests(areas: &[Area]) -> Result<()> {
    let mut missing = debian::missing_for_tests(areas);
    missing.extend(NEXTEST.missing());
    if areas.contains(&Area::Web) {
        missing.extend(web_libraries().into_iter().chain(tools::MKDOCS.missing()));
    }
    if areas.contains(&Area::Data) {
        missing.extend(tools::SWIFT.missing().into_iter().chain(tools::missing_minio()));
    }
    if areas.contains(&Area::Hosts) {
        missing.extend(tools::AIOSMTPD.missing());
    }
    if areas.contains(&Area::Metal) {
        missing.extend(tools::SUSHY.missing());
    }
    if areas.iter().any(|area| *area != Area::Basic) {
        say(
            "At first use, tests download images of Debian to target/test-images and Python libraries to target/*/tmp.",
        );
    }
    install_all(missing)
}

pub(crate) fn for_lints() -> Result<()> {
    let missing = debian::missing_for_lints().into_iter().chain([web_libraries(), LINTERS.missing(), DENY.missing()]);
    install_all(missing.flatten().collect())
}

pub(crate) fn for_advisories() -> Result<()> {
    install_all(DENY.missing().into_iter().collect())
}

pub(crate) fn mkdocs() -> Result<tools::PythonTools> {
    install_all(tools::MKDOCS.missing().into_iter().collect()).map(|()| tools::MKDOCS)
}

/// The command `setup`.
pub(crate) fn run() -> Result<()> {
    ensure()?;
    for_lints()?;
    say("everything is installed");
    Ok(())
}

fn web_libraries() -> Option<Missing> {
    (!web::is_installed())
        .then(|| Missing::new("with npm, in web/node_modules: libraries of the web interface", web::install))
}

fn install_all(mut missing: Vec<Missing>) -> Result<()> {
    for item in &missing {
        say(&format!("will install {}", item.description));
    }
    let [system, unpacked, tools] = [Stage::System, Stage::Unpacked, Stage::Tools].map(|stage| {
        let items: Vec<Missing> = missing.extract_if(.., |item| item.stage == stage).collect();
        || items.into_iter().try_for_each(|item| (item.install)())
    });
    system()?;
    shell::run_both(unpacked, tools)
}
