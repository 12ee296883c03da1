//! Stores the address of the controller, which `muster operator add` prints for new operators.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use muster_app::error::Failure;
use serde::{Deserialize, Serialize};

const FILE: &str = "served.json";

/// The address in the form that `muster context add --server` takes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Served {
    host: String,
    port: u16,
    /// Only this machine can connect.
    pub is_for_this_machine: bool,
}

impl Served {
    /// Uses the first configured name, else the address, else the name of this machine.
    pub fn new(address: SocketAddr, names: &[String]) -> Self {
        let is_for_this_machine = address.ip().is_loopback();
        let ip = Some(address.ip()).filter(|ip| !ip.is_unspecified() && !is_for_this_machine);
        let host = names.first().cloned().or_else(|| ip.map(|ip| ip.to_string())).unwrap_or_else(this_host);
        Self { host, port: address.port(), is_for_this_machine }
    }

    pub fn write(&self, folder: &Path) -> Result<(), Failure> {
        let text = serde_json::to_vec(self).map_err(anyhow::Error::from)?;
        Ok(muster_stdx::write_atomic(&folder.join(FILE), &text, 0o600)?)
    }

    pub fn read(folder: &Path) -> Option<Self> {
        serde_json::from_slice(&fs_err::read(folder.join(FILE)).ok()?).ok()
    }
}

/// The address of `muster serve` without options.
impl Default for Served {
    fn default() -> Self {
        Self::new((Ipv4Addr::LOCALHOST, muster_api::CONTROLLER_PORT).into(), &[])
    }
}

impl std::fmt::Display for Served {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { host, port, .. } = self;
        if host.contains(':') { write!(f, "https://[{host}]:{port}") } else { write!(f, "https://{host}:{port}") }
    }
}

fn this_host() -> String {
    let host = nix::unistd::gethostname().ok().and_then(|host| host.into_string().ok());
    host.filter(|host| !host.is_empty()).unwrap_or_else(|| "THIS-HOST".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_can_be_reached_from_other_machines() {
        let folder = tempfile::tempdir().unwrap();
        let shown = |address: &str, names: &[&str]| {
            let names: Vec<String> = names.iter().copied().map(str::to_owned).collect();
            let served = Served::new(address.parse().unwrap(), &names);
            served.write(folder.path()).unwrap();
            assert_eq!(Served::read(folder.path()), Some(served.clone()));
            served.to_string()
        };
        assert_eq!(shown("10.0.0.7:9000", &[]), "https://10.0.0.7:9000");
        assert_eq!(shown("[2001:db8::7]:9000", &[]), "https://[2001:db8::7]:9000");
        assert_eq!(shown("0.0.0.0:9000", &["lab.example.org"]), "https://lab.example.org:9000");
        assert_eq!(shown("127.0.0.1:9000", &[]), format!("https://{}:9000", this_host()));
    }
}
