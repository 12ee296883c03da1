//! Looks up host names and opens TCP connections.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tokio::net::TcpStream;

/// A larger `/etc/hosts` is not read.
const HOSTS_BYTES_MAX: u64 = 4 * 1024 * 1024;
const GETENT_TIMEOUT: Duration = Duration::from_secs(5);

pub async fn resolve_and_connect(host: String, port: u16) -> io::Result<TcpStream> {
    TcpStream::connect(&resolve(&host, port).await?[..]).await
}

/// Takes an address or a name, which is looked up in `/etc/hosts` first, where all nodes are listed, then in DNS, and
/// last by the machine's `getent`: a static program cannot load the modules for other names, such as those of mDNS.
pub async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = host.parse::<IpAddr>() {
        return Ok(vec![(address, port).into()]);
    }
    let mut known = hosts_file().await.map(|hosts| addresses_in(&hosts, host)).unwrap_or_default();
    if known.is_empty() {
        match tokio::net::lookup_host((host, port)).await {
            Ok(found) => return Ok(found.collect()),
            Err(error) => known = ask_getent(host).await.filter(|known| !known.is_empty()).ok_or(error)?,
        }
    }
    Ok(known.into_iter().map(|address| (address, port).into()).collect())
}

async fn ask_getent(host: &str) -> Option<Vec<IpAddr>> {
    let mut getent = tokio::process::Command::new("getent");
    getent.args(["ahosts", "--", host]).stdin(std::process::Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(GETENT_TIMEOUT, getent.output()).await.ok()?.ok()?;
    let text = String::from_utf8_lossy(&output.stdout);
    let mut addresses: Vec<IpAddr> =
        text.lines().filter_map(|line| line.split_whitespace().next()?.parse().ok()).collect();
    // Each is listed once for each type of socket.
    addresses.dedup();
    Some(addresses)
}

async fn hosts_file() -> Option<String> {
    let path = "/etc/hosts";
    let length = fs_err::tokio::metadata(path).await.ok()?.len();
    if length > HOSTS_BYTES_MAX {
        return None;
    }
    fs_err::tokio::read_to_string(path).await.ok()
}

fn addresses_in(hosts: &str, wanted: &str) -> Vec<IpAddr> {
    let lines = hosts.lines().map(|line| line.split('#').next().unwrap_or_default());
    let entries = lines.filter_map(|line| {
        let mut words = line.split_whitespace();
        let address = words.next()?.parse().ok()?;
        words.any(|name| name.eq_ignore_ascii_case(wanted)).then_some(address)
    });
    entries.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn getent_knows_the_machine_s_names() {
        let found = ask_getent("localhost").await.unwrap();
        assert!(!found.is_empty() && found.iter().all(IpAddr::is_loopback), "{found:?}");
    }

    #[test]
    fn hosts_are_read_as_the_system_reads_them() {
        let hosts = "127.0.0.1 localhost\n# 1.1.1.1 web-1\n10.0.0.2\tweb-1 web # web-2\nbad web-1\n::2 WEB-1\n";
        let expected: Vec<IpAddr> = vec!["10.0.0.2".parse().unwrap(), "::2".parse().unwrap()];
        assert_eq!(addresses_in(hosts, "web-1"), expected);
        assert!(addresses_in(hosts, "web-2").is_empty());
    }
}
