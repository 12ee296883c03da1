//! Installs programs from crates.io, `PyPI` and conda-forge below `target/tools`.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use super::{Missing, is_there};
use crate::out::say;
use crate::shell::{cargo, command, run};
use crate::workspace;

pub(crate) const NEXTEST: CargoPlugin = CargoPlugin { name: "nextest", version: "0.9.132" };
pub(crate) const DENY: CargoPlugin = CargoPlugin { name: "deny", version: "0.19.0" };

pub(crate) const LINTERS: PythonTools = PythonTools { name: "linters", packages: &["ruff==0.17.5", "mypy==2.4.1"] };
pub(super) const MKDOCS: PythonTools =
    PythonTools { name: "mkdocs", packages: &["mkdocs==1.6.1", "mkdocs-material==9.8.3"] };
/// The S3 server of the tests.
pub(super) const SWIFT: PythonTools = PythonTools { name: "swift", packages: &["swift==2.38.3"] };
/// The mail server of the tests.
pub(super) const AIOSMTPD: PythonTools = PythonTools { name: "aiosmtpd", packages: &["aiosmtpd==1.4.6"] };
/// The Redfish server of the rack.
pub(super) const SUSHY: PythonTools = PythonTools { name: "sushy", packages: &["sushy-tools==2.2.0"] };

/// A subcommand of cargo.
#[derive(Clone, Copy)]
pub(crate) struct CargoPlugin {
    name: &'static str,
    /// Installed unless the machine has this one or a newer one.
    version: &'static str,
}

/// A virtual environment.
#[derive(Clone, Copy)]
pub(crate) struct PythonTools {
    name: &'static str,
    packages: &'static [&'static str],
}

impl CargoPlugin {
    pub(crate) fn command(self, arguments: &[&str]) -> Command {
        let own = folder(&self.package()).join("bin").join(self.package());
        let arguments = [&[self.name], arguments].concat();
        if own.exists() { command(own, &arguments) } else { cargo(&arguments) }
    }

    pub(super) fn missing(self) -> Option<Missing> {
        let printed = self.command(&["--version"]).output().map(|output| output.stdout).unwrap_or_default();
        let found = String::from_utf8_lossy(&printed).split_whitespace().nth(1).map(numbers);
        let description = format!("in target/tools: {} {}", self.package(), self.version);
        (found < Some(numbers(self.version))).then(|| Missing::new(description, move || self.install()))
    }

    /// conda-forge has it compiled, which saves some minutes.
    fn install(self) -> Result<()> {
        let package = self.package();
        if is_there("micromamba") && from_conda(&package, &[&format!("{package}={}", self.version)]).is_ok() {
            return Ok(());
        }
        let mut install = cargo(&["install", "--locked", "--force", "--debug", "--config=profile.dev.debug=false"]);
        install.arg(format!("{package}@{}", self.version)).arg("--root").arg(folder(&package));
        run(install)
    }

    fn package(self) -> String {
        format!("cargo-{}", self.name)
    }
}

impl PythonTools {
    pub(crate) fn command(self, module: &str, arguments: &[&str]) -> Command {
        command(folder(self.name).join("bin/python"), &[&["-m", module], arguments].concat())
    }

    pub(super) fn missing(self) -> Option<Missing> {
        let (record, wanted) = (folder(self.name).join("installed"), self.packages.join(" "));
        if fs_err::read_to_string(&record).is_ok_and(|installed| installed == wanted) {
            return None;
        }
        Some(Missing::new(format!("with pip, in target/tools: {wanted}"), move || {
            let mut create = command("python3", &["-m", "venv", "--clear"]);
            create.arg(folder(self.name));
            run(create)?;
            run(self.command("pip", &[&["install", "--quiet", "--disable-pip-version-check"], self.packages].concat()))?;
            Ok(fs_err::write(record, wanted)?)
        }))
    }
}

pub(crate) fn has_minio() -> bool {
    folder("conda/bin/minio").exists()
}

/// A second S3 server, and the peer of benchmarks. Both are optional.
pub(super) fn missing_minio() -> Option<Missing> {
    let install = || {
        if let Err(error) = from_conda("conda", &["minio-server", "rclone"]) {
            say(&format!("warning: continuing without MinIO: {error:#}"));
        }
        Ok(())
    };
    (is_there("micromamba") && !has_minio())
        .then(|| Missing::new("with micromamba, in target/tools: minio and rclone", install))
}

fn from_conda(name: &str, packages: &[&str]) -> Result<()> {
    let mut create = command("micromamba", &["create", "-q", "-y", "-c", "conda-forge", "-p"]);
    create.arg(folder(name)).args(packages);
    run(create)
}

fn folder(name: &str) -> PathBuf {
    workspace::root().join("target/tools").join(name)
}

fn numbers(version: &str) -> Vec<u32> {
    version.split('.').map_while(|number| number.parse().ok()).collect()
}
