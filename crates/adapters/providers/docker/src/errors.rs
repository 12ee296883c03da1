//! Turns errors of container engines into errors of the provider, with hints.

use std::io;

use muster_containers::ContainerError;
use muster_provider::{ProviderError, Status};
use muster_types::MachineId;

/// Parts of messages of an engine that is only busy.
const BUSY: [&str; 4] = ["context deadline exceeded", "device or resource busy", "i/o timeout", "try again"];

/// For `map_err`, if the error does not concern a single machine.
pub(crate) fn failed(operation: &'static str) -> impl Fn(ContainerError) -> ProviderError {
    move |error| fault(operation, &error)
}

/// The same for one machine.
pub(crate) fn failed_for<'a>(
    operation: &'static str,
    id: &'a MachineId,
) -> impl Fn(ContainerError) -> ProviderError + 'a {
    move |error| match error {
        error if error.is_missing() => ProviderError::permanent(operation, "there is no such machine").machine(id),
        error => fault(operation, &error).machine(id),
    }
}

fn fault(operation: &'static str, error: &ContainerError) -> ProviderError {
    let reported = ProviderError::permanent(operation, muster_stdx::chain(error)).hint(hint(error));
    ProviderError { status: status(error), ..reported }
}

fn status(error: &ContainerError) -> Status {
    match error {
        ContainerError::Slow(_) | ContainerError::Answer(_) => Status::Temporary,
        ContainerError::Unreachable { source, .. } => {
            let gone = [io::ErrorKind::NotFound, io::ErrorKind::PermissionDenied, io::ErrorKind::ConnectionRefused];
            let kind = source.downcast_ref::<io::Error>().map(io::Error::kind);
            if kind.is_some_and(|kind| gone.contains(&kind)) { Status::Permanent } else { Status::Temporary }
        }
        ContainerError::Refused { message, .. } if BUSY.iter().any(|words| message.contains(words)) => {
            Status::Temporary
        }
        _ => Status::Permanent,
    }
}

fn hint(error: &ContainerError) -> String {
    let said = muster_stdx::chain(error);
    let about = |words: &[&str]| words.iter().any(|word| said.contains(word));
    let hint = if error.is_unreachable() {
        connection_hint(error)
    } else if about(&["toomanyrequests"]) {
        "the registry limits pulls: run `docker login`, or wait some hours"
    } else if about(&[
        "unauthorized",
        "authentication required",
        "access denied",
        "requested access",
        "auth credentials",
    ]) {
        "log in to its registry: `docker login REGISTRY`"
    } else if about(&["port is already allocated", "address already in use"]) {
        "choose another port of the engine's machine: `docker: { ports: … }`"
    } else if about(&["bind source path does not exist"]) {
        "create that folder on the engine's machine, or correct `docker: { volumes: … }`"
    } else if about(&["has active endpoints"]) {
        // Docker can lose count when containers end at the same time.
        "disconnect the containers that `docker network inspect` lists; if there are none, restart Docker; then run this again"
    } else if about(&["no space left on device"]) {
        "free space on the engine's disk: `docker system df` shows what uses it"
    } else {
        ""
    };
    hint.to_owned()
}

fn connection_hint(error: &ContainerError) -> &'static str {
    let hosts = error.unreachable_hosts();
    let forbidden = hosts.iter().find(|(_, kind)| *kind == Some(io::ErrorKind::PermissionDenied));
    match forbidden.or(hosts.first()).map_or("", |(host, _)| host) {
        host if host.starts_with("ssh://") => {
            "`ssh` must log in there without a question, and the user must be able to run `docker version` or `podman version`"
        }
        host if host.starts_with("tcp://") => {
            "check that the engine listens there; for TLS, set DOCKER_CERT_PATH to the folder with ca.pem, cert.pem and key.pem"
        }
        // Podman has no group: each user runs a service of their own.
        host if host.contains("podman") => "start Podman's service: `systemctl --user start podman.socket`",
        _ if forbidden.is_some() => {
            "add yourself to the engine's group, then log in again: `sudo usermod -aG docker $USER`"
        }
        _ => {
            "start it (`sudo systemctl start docker`, or `systemctl --user start podman.socket`), install it (`sudo apt-get \
             install docker.io`), or name another one by DOCKER_HOST or `docker: { host: … }`"
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unreachable(kind: io::ErrorKind) -> ContainerError {
        ContainerError::Unreachable { host: "unix:///x".to_owned(), source: io::Error::from(kind).into() }
    }

    #[test]
    fn errors_have_a_status_and_a_hint() {
        let away = failed("list")(unreachable(io::ErrorKind::ConnectionRefused));
        assert!(!away.is_temporary() && away.hint.contains("systemctl start docker"), "{away:?}");
        assert!(failed("list")(unreachable(io::ErrorKind::ConnectionReset)).is_temporary());
        let closed = ContainerError::NoEngine { tried: vec![unreachable(io::ErrorKind::PermissionDenied)] };
        let closed = failed("create")(closed);
        assert!(closed.hint.contains("usermod") && closed.message.contains("unix:///x"), "{closed:?}");
    }

    #[test]
    fn users_of_podman_are_not_sent_to_docker_s_group() {
        let source = io::Error::from(io::ErrorKind::PermissionDenied).into();
        let podman = ContainerError::Unreachable { host: "unix:///run/podman/podman.sock".to_owned(), source };
        let tried = vec![unreachable(io::ErrorKind::NotFound), podman];
        let closed = failed("create")(ContainerError::NoEngine { tried });
        assert!(closed.hint.starts_with("start Podman's service"), "{closed:?}");
        assert!(closed.message.ends_with("; there is no socket unix:///x"), "{closed:?}");
    }
}
