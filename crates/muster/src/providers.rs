//! Lists the available providers, and the file formats besides that of cluster files. No other file names them.

use std::ffi::OsString;
use std::process::ExitCode;
use std::sync::Arc;

use muster_app::env::SSH_CONFIG;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::paths::Paths;
use muster_cluster::context::registry::Registry;
use muster_cluster::controller::own_key;
use muster_compat_occopus::OccopusFormat;
use muster_console::output::{Format, Printer};
use muster_console::startup::with_runtime;
use muster_provider::{Factory, Helper, find_helper};
use muster_provider_plugin::PluginFactory;
use muster_supervisor::MachineType;

pub(crate) const REGISTRY: Registry =
    Registry { providers: factories, formats: &[&OccopusFormat], migrations: muster_cluster::migrations::STEPS };

/// The kinds of machines that the supervisor of a cluster runs.
pub(crate) const MACHINE_TYPES: &[MachineType] =
    &[muster_provider_local::SANDBOX_NODES, muster_provider_qemu::VIRTUAL_MACHINES];

fn factories(paths: &Paths) -> Result<Vec<Arc<dyn Factory>>, Failure> {
    let mut all = built_in(paths)?;
    all.extend(plugins(paths)?.into_iter().map(|factory| Arc::new(factory) as Arc<dyn Factory>));
    Ok(all)
}

/// The plug-ins in `PATH`. None replaces a built-in provider.
pub(crate) fn plugins(paths: &Paths) -> Result<Vec<PluginFactory>, Failure> {
    let (taken, program) = (built_in(paths)?, std::env::current_exe()?);
    let found = muster_provider_plugin::installed().filter(|plugin| taken.iter().all(|own| own.name() != plugin.name));
    let factory = |plugin| PluginFactory {
        plugin,
        program: program.clone(),
        ssh_config: std::env::var_os(SSH_CONFIG).map(Into::into),
    };
    Ok(found.map(factory).collect())
}

fn built_in(paths: &Paths) -> Result<Vec<Arc<dyn Factory>>, Failure> {
    // The running program, even if its file has been replaced by a newer version.
    let program = std::env::current_exe()?;
    let images = paths.images().images_dir;
    let ssh_config = std::env::var_os(SSH_CONFIG).map(Into::into);
    let controller = own_key::login(paths);
    Ok(vec![
        Arc::new(muster_provider_local::LocalFactory { program: program.clone(), images: images.clone() }),
        Arc::new(muster_provider_docker::DockerFactory::new(program.clone())),
        Arc::new(muster_provider_qemu::QemuFactory { program: program.clone(), images }),
        Arc::new(muster_provider_ssh::SshFactory { program: program.clone(), config: ssh_config.clone(), controller }),
        Arc::new(muster_provider_metal::MetalFactory { program: program.clone() }),
        Arc::new(muster_provider_ec2::Ec2Factory {
            program: program.clone(),
            ssh_config: ssh_config.clone(),
            environment: muster_aws::Environment::of_process(),
        }),
        Arc::new(muster_provider_openstack::OpenStackFactory { program, ssh_config }),
        Arc::new(muster_cluster::open::invited::InvitedFactory),
    ])
}

/// Creates a security group of EC2 that belongs to no cluster, and opens these ranges of TCP ports.
pub(crate) fn create_ec2_group(name: &str, description: &str, ports: &[(u16, u16)]) -> Result<ExitStatus, Failure> {
    with_runtime(REGISTRY, Printer::new(Format::Text), None, async |_| {
        let environment = muster_aws::Environment::of_process();
        Box::pin(muster_provider_ec2::create_shared_group(environment, name, description, ports)).await?;
        Ok(ExitStatus::DONE)
    })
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

#[cfg(test)]
mod tests {
    use muster_doc::{Diagnostic, SourceMap};

    use super::*;

    fn check(factory: &dyn Factory, entries: &[String]) -> Vec<Diagnostic> {
        let text = format!("{{ {} }}", entries.join(", "));
        factory.check(muster_doc::parse(&mut SourceMap::default(), "settings", &text).0.as_ref())
    }

    #[test]
    fn the_schema_has_the_settings_that_each_provider_accepts() {
        for factory in built_in(&Paths::from_environment().unwrap()).unwrap() {
            let keys = factory.setting_keys();
            let mut entries: Vec<String> =
                keys.documented.iter().map(|one| format!("{}: {}", one.key, one.example)).collect();
            assert_eq!(entries.is_empty(), factory.name() == muster_engine::vpn::INVITED, "{}", factory.name());
            // These two exclude each other.
            for left_out in ["preseed:", "kickstart:"] {
                let others: Vec<String> =
                    entries.iter().filter(|entry| !entry.starts_with(left_out)).cloned().collect();
                assert_eq!(check(factory.as_ref(), &others), [], "{}", factory.name());
            }

            // The hint for an unknown key names known ones that are not set.
            entries.extend(keys.hidden.iter().map(|key| format!("{key}: ~")));
            entries.insert(0, "zzqq: 1".to_owned());
            let found = check(factory.as_ref(), &entries);
            let unknown = found.iter().find(|found| found.message.contains("zzqq")).unwrap();
            for named in unknown.hint.split('`').skip(1).step_by(2) {
                assert!(keys.documented.iter().any(|one| one.key == named), "{} lacks `{named}`", factory.name());
            }
        }
    }
}
