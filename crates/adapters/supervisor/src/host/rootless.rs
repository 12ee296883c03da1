//! Explains why a user cannot create the namespaces of nodes.

use std::io;
use std::path::Path;

use muster_provider::ProviderError;
use muster_sys::user::{IdMapError, id_map, run_as_root};
use muster_sys::{for_apt_or_dnf, is_installed};
use nix::sched::CloneFlags;

use crate::host::limits::number;

/// Why a user cannot run nodes, and the remedy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    pub reason: String,
    pub remedy: String,
}

/// `refusal` as the answer of a provider.
pub fn permitted() -> Result<(), ProviderError> {
    refusal().map_or(Ok(()), |refusal| {
        let message = format!("unprivileged users cannot create nodes here: {}", refusal.reason);
        Err(ProviderError::permanent("create a machine", message).hint(refusal.remedy))
    })
}

/// Checks whether this user may create the namespaces of a node: starts a process in them, which mounts a file system.
pub fn refusal() -> Option<Refusal> {
    let Some(map) = id_map() else {
        // In a thread of its own, because a thread can leave its namespace without the others.
        let tried = std::thread::spawn(|| nix::sched::unshare(CloneFlags::CLONE_NEWNS)).join();
        return tried.is_ok_and(|result| result.is_err()).then(|| Refusal {
            reason: "root may not create namespaces here; is this a container?".to_owned(),
            remedy: "start the container with `--cap-add ALL --security-opt seccomp=unconfined --security-opt \
                     apparmor=unconfined`, or run muster on the machine itself"
                .to_owned(),
        });
    };
    // Ubuntu allows the namespaces, and denies the capabilities in them.
    let mount = ["-n", "-t", "tmpfs", "none", "/tmp"].map(std::ffi::OsStr::new);
    let error = if is_installed("mount") { run_as_root("mount", &mount, &map) } else { run_as_root("true", &[], &map) }
        .err()?;
    Some(explain(&error, |name| number(&Path::new("/proc/sys").join(name.replace('.', "/")).to_string_lossy()).ok()))
}

/// Distributions restrict user namespaces in several ways, and none of them reports the reason.
fn explain(error: &io::Error, setting: impl Fn(&str) -> Option<u64>) -> Refusal {
    let refusal = |reason: &str, remedy: &str| Refusal { reason: reason.to_owned(), remedy: remedy.to_owned() };
    if setting("kernel.unprivileged_userns_clone") == Some(0) {
        let reason = "only root may create user namespaces on this machine (kernel.unprivileged_userns_clone=0)";
        return refusal(reason, "sudo sysctl -w kernel.unprivileged_userns_clone=1");
    }
    if setting("user.max_user_namespaces") == Some(0) {
        let reason = "this machine allows no user namespaces (user.max_user_namespaces=0)";
        return refusal(reason, "sudo sysctl -w user.max_user_namespaces=65536");
    }
    if setting("kernel.apparmor_restrict_unprivileged_userns") == Some(1) {
        let reason = "AppArmor restricts user namespaces of programs without a profile, as on Ubuntu \
                      from 23.10 on";
        let program = std::env::current_exe().unwrap_or_default();
        let profile =
            format!("abi <abi/4.0>, profile muster-own \"{}\" flags=(unconfined) {{ userns, }}", program.display());
        let file = "/etc/apparmor.d/muster-own";
        let command = format!("echo '{profile}' | sudo tee {file} && sudo apparmor_parser --replace {file}");
        return refusal(reason, &format!("install Muster's package, or give this program a profile: {command}"));
    }
    let cause = muster_stdx::chain(error);
    if matches!(error.get_ref(), Some(inner) if inner.is::<IdMapError>()) {
        return refusal(
            &format!("subordinate ids cannot be used ({cause})"),
            for_apt_or_dnf("sudo apt-get install --reinstall uidmap", "sudo dnf reinstall shadow-utils"),
        );
    }
    let reason = format!("user namespaces cannot be created ({cause}); is this a container?");
    refusal(&reason, "run muster with sudo, or the container with `--security-opt seccomp=unconfined`")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_refusal_has_a_remedy() {
        let ask = |name: &'static str, value: u64, error: &io::Error| {
            explain(error, |asked| (asked == name).then_some(value)).remedy
        };
        let denied = &io::Error::from(io::ErrorKind::PermissionDenied);
        let unmapped =
            &io::Error::other(IdMapError { program: "newuidmap", stderr: "write to uid_map failed".to_owned() });
        assert!(ask("kernel.unprivileged_userns_clone", 0, denied).contains("userns_clone=1"));
        assert!(ask("user.max_user_namespaces", 0, denied).contains("max_user_namespaces=65536"));
        assert!(ask("kernel.apparmor_restrict_unprivileged_userns", 1, denied).contains("{ userns, }"));
        assert!(ask("x", 1, unmapped).contains("--reinstall uidmap"));
        assert!(ask("user.max_user_namespaces", 9, denied).contains("sudo"));
    }
}
