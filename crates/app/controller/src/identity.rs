//! Opens the controller's own CA, and creates and renews its server certificate.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use axum::Router;
use axum::routing::get;
use muster_app::error::Failure;
use muster_cluster::store::controller_dir::ControllerDir;
use muster_pki::Authority;
use muster_server::{Controller, Description};
use muster_transport::{ServerCertificate, ServerTls, fingerprint};
use tokio::sync::watch;
use tokio::time::Instant;

use super::Endpoint;

const RENEWAL_INTERVAL: Duration = Duration::from_mins(10);
/// Another process rotates the CA.
const ROTATION_INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct Identity {
    pub(super) tls: ServerTls,
    /// The fingerprint of the CA, which does not change when the certificate is renewed.
    pub(super) fingerprint: String,
}

pub(super) fn open(authority: &Authority, endpoint: &Endpoint) -> Result<Identity, Failure> {
    // Certificates of former keys count only if the list of operators has their fingerprints.
    let tls =
        ServerTls::open_to_all(&authority.all_pem(), certificate(authority, endpoint)?).map_err(anyhow::Error::from)?;
    Ok(Identity { tls, fingerprint: fingerprint(authority.ca_der()) })
}

/// For clients whose TLS library needs the certificate of the CA, but that know only its fingerprint.
fn publish(controller: &mut Controller, authority: &watch::Sender<Authority>) {
    let route = |pem: fn(&Authority) -> &str| {
        let authority = authority.subscribe();
        get(move || std::future::ready(pem(&authority.borrow()).to_owned()))
    };
    let routes = Router::new().route("/api/v1/ca", route(Authority::ca_pem));
    controller.public_routes(routes.route("/api/v1/ca/renewed", route(Authority::renewed_pem)));
}

pub(super) fn describe(api: &mut Description) {
    api.add("GET /api/v1/ca", "caCertificate", "The certificate of the controller's CA, in PEM")
        .note("Trust it only if the SHA-256 of its DER is the fingerprint that `muster serve` prints.")
        .returns_as::<String>(200, "text/plain");
    api.add("GET /api/v1/ca/renewed", "renewedCaCertificate", "The latest certificate for the same key, in PEM")
        .note("For clients that check the validity of the CA. Fetch it over a connection that the first one verifies.")
        .returns_as::<String>(200, "text/plain");
}

/// Renews the certificates while the controller runs, and follows a rotation. Open connections are not affected.
pub(super) fn keep_renewed(
    controller: &mut Controller,
    dir: &ControllerDir,
    endpoint: &Endpoint,
    tls: ServerTls,
) -> Result<(), Failure> {
    let (authority, dir, endpoint) = (watch::Sender::new(dir.authority()?), dir.clone(), endpoint.clone());
    publish(controller, &authority);
    controller.service("renewal of the certificate", |token| async move {
        token.run_until_cancelled(renew(&authority, || dir.authority(), &endpoint, &tls)).await;
        Ok::<(), Infallible>(())
    });
    Ok(())
}

async fn renew(
    authority: &watch::Sender<Authority>,
    open: impl Fn() -> Result<Authority, Failure>,
    endpoint: &Endpoint,
    tls: &ServerTls,
) -> Infallible {
    let mut renewed_at = Instant::now();
    loop {
        tokio::time::sleep(ROTATION_INTERVAL).await;
        // The database may be slow, or away.
        let known = authority.subscribe();
        let is_current = tokio::task::spawn_blocking(move || known.borrow().is_current()).await;
        if renewed_at.elapsed() < RENEWAL_INTERVAL && !matches!(is_current, Ok(Ok(false))) {
            continue;
        }
        renewed_at = Instant::now();
        let renewed = open().and_then(|current| {
            tls.trust(&current.all_pem()).map_err(anyhow::Error::from)?;
            tls.show(certificate(&current, endpoint)?);
            Ok(authority.send_replace(current))
        });
        if let Err(failure) = renewed {
            tracing::warn!("cannot renew the certificate of the controller: {}", failure.message());
        }
    }
}

/// The stored certificate, or a new one if that is about to expire.
fn certificate(authority: &Authority, endpoint: &Endpoint) -> Result<ServerCertificate, Failure> {
    let shown = authority.server(&names(endpoint)?)?;
    // Includes the CA certificate, so that clients that only know its fingerprint can verify the chain.
    let chain = format!("{}{}", shown.certificate_pem, authority.ca_pem());
    Ok(ServerCertificate::new(&chain, &shown.key_pem).map_err(anyhow::Error::from)?)
}

/// The names and addresses by which clients may connect to this machine.
fn names(endpoint: &Endpoint) -> Result<BTreeSet<String>, Failure> {
    let mut names: BTreeSet<String> = ["localhost", "127.0.0.1", "::1"].map(str::to_owned).into();
    names.extend(endpoint.names.iter().chain(&endpoint.advertised).cloned());
    let host = nix::unistd::gethostname().map_err(std::io::Error::from)?;
    names.extend(host.into_string().ok().filter(|host| !host.is_empty()));
    if !endpoint.listen.ip().is_unspecified() {
        names.insert(endpoint.listen.ip().to_string());
        return Ok(names);
    }
    for interface in nix::ifaddrs::getifaddrs().map_err(std::io::Error::from)? {
        let address = interface.address;
        let v4 = address.as_ref().and_then(|address| address.as_sockaddr_in()).map(|found| found.ip().to_string());
        let v6 = address.as_ref().and_then(|address| address.as_sockaddr_in6()).map(|found| found.ip().to_string());
        names.extend(v4.or(v6));
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use muster_pki::certificate_validity;
    use muster_store::Documents;
    use muster_types::Timestamp;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_running_controller_replaces_an_expired_certificate() {
        let documents = Documents::in_memory();
        let open = || Ok::<_, Failure>(Authority::open_or_create(&documents, &"controller".parse().unwrap())?);
        let authority = open().unwrap();
        let old = authority.operator_at("old", Timestamp::now() - Duration::from_hours(400 * 24)).unwrap();
        let old = ServerCertificate::new(&old.certificate_pem, &old.key_pem).unwrap();
        let tls = ServerTls::open_to_all(authority.ca_pem(), old).unwrap();
        let is_valid = || certificate_validity(&tls.certificate_der()).unwrap().1 > Timestamp::now();
        assert!(!is_valid());
        let endpoint =
            Endpoint { listen: ([127, 0, 0, 1], 0).into(), names: Vec::new(), advertised: None, group: None };
        tokio::time::timeout(RENEWAL_INTERVAL * 2, renew(&watch::Sender::new(authority), open, &endpoint, &tls))
            .await
            .unwrap_err();
        assert!(is_valid());
    }
}
