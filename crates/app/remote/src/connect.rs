//! Checks the address, the certificate and the credentials of a controller, and adds it to the contexts.

use std::io::Read as _;
use std::path::Path;

use muster_api::{CONTROLLER_PORT, Health};
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::question::Question;
use muster_cluster::context::Context;
use muster_transport::ControllerClient;
use muster_transport::TransportError;
use muster_types::Redacted;
use muster_types::text;

use crate::contexts::{Contexts, RemoteAccess};

/// Tokens, and certificates with their key, are smaller.
const KEY_BYTES_MAX: u64 = 64 * 1024;

/// Connects to a controller, then stores and selects it.
pub async fn add(contexts: &mut Contexts, name: &str, access: RemoteAccess) -> Result<Health, Failure> {
    let health: Result<Health, _> = access.client()?.get("the health", "/api/v1/health").await;
    let health = health.map_err(failure)?;
    contexts.known.insert(name.to_owned(), access);
    contexts.current = Some(name.to_owned());
    contexts.write()?;
    Ok(health)
}

/// Stores another fingerprint for a known controller, if that answers with it. The selection stays.
pub async fn trust(contexts: &mut Contexts, name: &str, new: &str) -> Result<(), Failure> {
    let Some(mut access @ RemoteAccess::Https { .. }) = contexts.known.remove(name) else {
        return Err(Failure::usage(
            format!("there is no context `{name}` with a fingerprint"),
            "see `muster context ls`",
        ));
    };
    if let RemoteAccess::Https { fingerprint, .. } = &mut access {
        *fingerprint = parse_fingerprint(new)?;
    }
    let selected = contexts.current.clone();
    add(contexts, name, access).await?;
    contexts.current = selected;
    contexts.write()
}

pub fn failure(error: TransportError) -> Failure {
    let (hint, status) = (error.hint().to_owned(), status_of(&error));
    Failure::of(error, hint, status)
}

pub fn status_of(error: &TransportError) -> ExitStatus {
    match error {
        TransportError::Refused { status: 403, .. } => ExitStatus::NO_PERMISSION,
        _ => ExitStatus::UNREACHABLE,
    }
}

/// `https://host:port`, `host:port`, `host`, `[::1]:port`.
pub fn parse_address(server: &str) -> Result<(String, u16), Failure> {
    let wrong = || {
        Failure::usage(
            format!("`{server}` is not a valid controller address"),
            "use for example ssh://admin or https://lab.example.org:7377",
        )
    };
    let rest = server.strip_prefix("https://").unwrap_or(server).trim_end_matches('/');
    if rest.is_empty() || rest.contains(['/', '@', ' ']) {
        return Err(wrong());
    }
    let (host, port) = match rest.rsplit_once(':') {
        Some((host, port)) if !host.contains(':') || host.ends_with(']') => (host, port.parse().map_err(|_| wrong())?),
        _ => (rest, CONTROLLER_PORT),
    };
    Ok((host.trim_matches(['[', ']']).to_owned(), port))
}

/// Also accepts the format of `openssl`: capitals, separated by colons.
pub fn parse_fingerprint(fingerprint: &str) -> Result<String, Failure> {
    let text = fingerprint.to_ascii_lowercase();
    let digits = text.strip_prefix("sha256:").unwrap_or(&text).replace(':', "");
    if digits.len() == 64 && digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Ok(format!("sha256:{digits}"));
    }
    let hint = "`muster serve` prints it when it starts, and `muster operator add` for each new operator";
    Err(Failure::usage(format!("`{fingerprint}` is not a SHA-256 fingerprint"), hint))
}

pub async fn ask_fingerprint(host: &str, port: u16, context: &Context) -> Result<String, Failure> {
    let found = ControllerClient::look(host, port).await.map_err(|error| {
        let hint = error.hint().to_owned();
        Failure::of(error, hint, ExitStatus::UNREACHABLE)
    })?;
    context.reporter.notice(&format!("The certificate of {host} is signed by {found}"));
    if !context.reporter.is_interactive() {
        let hint =
            format!("compare it with the output of `muster serve` on that machine, then add `--fingerprint {found}`");
        return Err(Failure::usage("cannot ask for confirmation of the fingerprint: no terminal", hint));
    }
    if context.reporter.confirm(&Question::other("Does this match the output of `muster serve` on that machine?"))? {
        return Ok(found);
    }
    Err(Failure::declined("fingerprint not confirmed; no context was added", "ask the administrator of the controller"))
}

pub fn read_key(path: &Path) -> Result<Redacted<String>, Failure> {
    let mut bytes = Vec::new();
    fs_err::File::open(path)?.take(KEY_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(Redacted::new(text::decode(&path.display(), &bytes)?))
}
