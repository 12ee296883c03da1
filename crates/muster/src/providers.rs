//! Lists the available providers, and the file formats besides that of cluster files. No other file names them.

use std::ffi::OsString;
use std::process::ExitCode;
use std::sync::Arc;

use muster_cluster::registry::Registry;
use muster_compat_occopus::OccopusFormat;
use muster_console::env::SSH_CONFIG;
use muster_console::error::Failure;
use muster_console::output::{Format, Printer};
use muster_console::paths::Paths;
use muster_provider::{Factory, Helper, find_helper};

pub(crate) const REGISTRY: Registry = Registry { providers: factories, formats: &[&OccopusFormat] };

fn factories(paths: &Paths) -> Result<Vec<Arc<dyn Factory>>, Failure> {
    // The running program, even if its file has been replaced by a newer version.
    let program = std::env::current_exe()?;
    let images = paths.images().images_dir;
    let ssh_config = std::env::var_os(SSH_CONFIG).map(Into::into);
    let local = muster_provider_local::LocalFactory { program: program.clone(), images };
    Ok(vec![
        Arc::new(local.clone()),
        Arc::new(muster_provider_docker::DockerFactory::new(program.clone())),
        Arc::new(muster_provider_local::QemuFactory(local)),
        Arc::new(muster_provider_ssh::SshFactory { program: program.clone(), config: ssh_config.clone() }),
        Arc::new(muster_provider_ec2::Ec2Factory {
            program: program.clone(),
            ssh_config: ssh_config.clone(),
            environment: muster_aws::Environment::of_process(),
        }),
        Arc::new(muster_provider_openstack::OpenStackFactory { program, ssh_config }),
    ])
}

/// Runs a helper process of a provider, with the exit code that it returns.
pub(crate) fn run_helper(provider: &str, helper: &str, arguments: &[OsString]) -> ExitCode {
    let find = || -> Result<Helper, Failure> {
        let factories = factories(&Paths::from_environment()?)?;
        find_helper(&factories, provider, helper)
            .map_err(|error| Failure::usage(error, "it is started by the provider, which must have the same version"))
    };
    match find() {
        Ok(helper) => (helper.run)(arguments).into(),
        Err(failure) => {
            Printer::new(Format::Text).failure(&failure);
            failure.status().into()
        }
    }
}
