//! Builds the image for `image: debian-12`. Recipes expect systemd there, as with other providers, and `debian:12` has none.

use muster_containers::Engine;
use muster_provider::ProviderError;

use crate::errors::failed;

/// The name in cluster files.
pub(crate) const NAME: &str = "debian-12";
/// The default image, and the base of the built one.
pub(crate) const OFFICIAL: &str = "debian:12";
/// Its tag must change with `STEPS`.
pub(crate) const WITH_SYSTEMD: &str = "localhost/muster-debian-12:1";
/// The official image forbids packages to start their services.
const STEPS: &str = "RUN apt-get update && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends \
    systemd systemd-sysv libpam-systemd dbus sudo ca-certificates curl iproute2 iputils-ping netbase procps \
    && apt-get clean && rm -rf /var/lib/apt/lists/* /usr/sbin/policy-rc.d /var/lib/dbus/machine-id && : >/etc/machine-id";

/// Builds `WITH_SYSTEMD` unless the engine has it.
pub(crate) async fn ensure(engine: &Engine) -> Result<(), ProviderError> {
    const OPERATION: &str = "add systemd to debian:12";
    if engine.has_image(WITH_SYSTEMD).await.map_err(failed(OPERATION))? {
        return Ok(());
    }
    let dockerfile = format!("FROM {OFFICIAL}\n{STEPS}\n");
    let mut header = tar::Header::new_gnu();
    header.set_size(dockerfile.len() as u64);
    header.set_mode(0o644);
    let mut archive = tar::Builder::new(Vec::new());
    let packed =
        archive.append_data(&mut header, "Dockerfile", dockerfile.as_bytes()).and_then(|()| archive.into_inner());
    let hint = "containers must reach a Debian mirror: try `docker run --rm debian:12 apt-get update`; or do without \
                systemd: `docker: { init: agent }`";
    let built = engine.build(WITH_SYSTEMD, packed.expect("writing to memory does not fail")).await;
    built.map_err(|error| failed(OPERATION)(error).hint(hint))
}
