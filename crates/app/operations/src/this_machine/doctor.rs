//! Checks what this machine and each provider on it support. Changes nothing.

use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::store::backend;
use muster_provider::{Finding, Verdict};
use muster_stdx::chain;
use schemars::JsonSchema;
use serde::Serialize;

pub struct Examination {
    pub machine: Vec<Finding>,
    pub providers: Vec<ExaminedProvider>,
    pub worst: Verdict,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct ExaminedProvider {
    pub provider: &'static str,
    /// The worst verdict of its findings.
    pub verdict: Verdict,
    pub findings: Vec<Finding>,
}

pub fn examine(context: &Context) -> Result<Examination, Failure> {
    let worst_of = |findings: &[Finding]| findings.iter().map(|finding| finding.verdict).max().unwrap_or(Verdict::Good);
    let mut machine = machine()?;
    machine.extend(database(context));

    let mut providers = Vec::new();
    for factory in context.factories()? {
        let findings = factory.diagnose(&context.paths.state, &context.paths.images())?;
        providers.push(ExaminedProvider { provider: factory.name(), verdict: worst_of(&findings), findings });
    }
    let worst = providers.iter().map(|provider| provider.verdict).fold(worst_of(&machine), Verdict::max);
    Ok(Examination { machine, providers, worst })
}

/// Checks that do not depend on the provider.
fn machine() -> Result<Vec<Finding>, Failure> {
    let clock = if muster_sys::clock::is_synchronised()? {
        Finding::good("clock", "synchronised")
    } else {
        let costs = "certificates may appear not yet valid, and log times of machines may differ";
        Finding::gap("clock", "not synchronised", costs)
            .remedy(muster_sys::for_apt_or_dnf("sudo apt-get install systemd-timesyncd", "sudo dnf install chrony"))
    };
    let ssh = if in_path("ssh") {
        Finding::good("ssh", "`ssh` found")
    } else {
        let costs = "nodes can be reached only with `muster shell` and `muster exec`";
        Finding::gap("ssh", "not installed", costs).remedy(muster_sys::for_apt_or_dnf(
            "sudo apt-get install openssh-client",
            "sudo dnf install openssh-clients",
        ))
    };
    Ok(vec![clock, ssh])
}

/// `None` if the state is in files.
fn database(context: &Context) -> Option<Finding> {
    match backend::examine(&context.paths) {
        Ok(found) => found.map(|found| Finding::good("database", found)),
        Err(error) => {
            let finding = Finding::bad("database", chain(&error), "commands that need the state fail");
            Some(finding.remedy(error.hint().unwrap_or("try the same URL with `psql`")))
        }
    }
}

fn in_path(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|folder| folder.join(program).is_file())
}
