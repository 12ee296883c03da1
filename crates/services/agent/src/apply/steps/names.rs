//! Sets the node's host name, its entry in `/etc/hosts`, and its time zone.

use std::io;
use std::path::Path;

use muster_cloudinit::{EtcHosts, Hostname};

use super::StepError;
use super::blocks::with_block;
use super::files::{self, Access, Ids, make_folders, put, resolve};
use super::undo::{Edit, Ledger};
use crate::apply::steps::context::Machine;

const ZONES: &str = "/usr/share/zoneinfo";

pub(super) fn hostname(machine: &Machine, hostname: &Hostname) -> Result<bool, StepError> {
    let mut changed = false;
    if machine.is_live() && !is_named(&hostname.name) {
        nix::unistd::sethostname(&hostname.name)
            .map_err(|error| StepError::HostName { name: hostname.name.clone(), source: error.into() })?;
        changed = true;
    }
    let path = resolve(machine, "/etc/hostname")?;
    if hostname.create_file || path.exists() {
        changed |= put(machine, &path, format!("{}\n", hostname.name).as_bytes(), Access::public())?;
    }
    Ok(changed)
}

pub(super) fn hostname_holds(machine: &Machine, hostname: &Hostname) -> Result<bool, StepError> {
    let path = resolve(machine, "/etc/hostname")?;
    let file = match read(&path)? {
        Some(text) => text.trim_end() == hostname.name,
        None => !hostname.create_file,
    };
    Ok(file && (!machine.is_live() || is_named(&hostname.name)))
}

pub(super) fn is_named(name: &str) -> bool {
    nix::unistd::gethostname().is_ok_and(|found| found.to_str() == Some(name))
}

fn read(path: &Path) -> Result<Option<String>, StepError> {
    Ok(super::files::read(path)?.map(|text| String::from_utf8_lossy(&text).into_owned()))
}

fn own_entry(EtcHosts { hostname, fqdn }: &EtcHosts) -> [String; 1] {
    [if fqdn == hostname { format!("127.0.1.1 {fqdn}") } else { format!("127.0.1.1 {fqdn} {hostname}") }]
}

/// The block is at the end: if the cluster has assigned a network address to the name, that entry comes first.
fn hosts_text(found: &[u8], hosts: &EtcHosts) -> Vec<u8> {
    with_block(&with_block(found, &[]), &own_entry(hosts))
}

pub(super) fn etc_hosts(machine: &Machine, hosts: &EtcHosts) -> Result<bool, StepError> {
    if etc_hosts_hold(machine, hosts)? {
        return Ok(false);
    }
    let (path, entry) = (resolve(machine, "/etc/hosts")?, own_entry(hosts));
    let mut found = files::read(&path)?.unwrap_or_else(|| b"127.0.0.1 localhost\n".to_vec());
    if let Some(ledger) = Ledger::of(machine) {
        found = ledger.rescue_from_block(&path, found, &entry)?;
    }
    files::prepare(machine, &path, Edit::Block(&entry), Access::public())?;
    files::update(machine, &path, &hosts_text(&found, hosts), Access::public())
}

pub(super) fn etc_hosts_hold(machine: &Machine, hosts: &EtcHosts) -> Result<bool, StepError> {
    let Some(found) = files::read(&resolve(machine, "/etc/hosts")?)? else { return Ok(false) };
    let entry = own_entry(hosts);
    // Other names, such as those of services, may follow the block.
    let text = String::from_utf8_lossy(&found);
    let mut later = text.lines().rev().take_while(|line| *line != entry[0]).flat_map(str::split_whitespace);
    let hides_address = later.any(|name| name == hosts.hostname || name == hosts.fqdn);
    Ok(with_block(&found, &entry) == found && !hides_address)
}

pub(super) fn zone_file(machine: &Machine, zone: &str) -> Result<String, StepError> {
    let path = format!("{ZONES}/{zone}");
    if machine.inside(&path).is_file() { Ok(path) } else { Err(StepError::Zone { zone: zone.to_owned() }) }
}

pub(super) fn timezone(machine: &Machine, zone: &str) -> Result<bool, StepError> {
    let target = zone_file(machine, zone)?;
    let mut changed = has_zone_file(machine)
        && put(machine, &resolve(machine, "/etc/timezone")?, format!("{zone}\n").as_bytes(), Access::public())?;
    let link = machine.inside("/etc/localtime");
    if !is_link_to(&link, &target) {
        make_folders(machine, &link, Ids::own())?;
        Ledger::on(machine).record_link(&link, Path::new(&target))?;
        let making = link.with_file_name(".localtime.muster-new");
        match fs_err::remove_file(&making) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(StepError::write(&making)(error)),
            _ => {}
        }
        fs_err::os::unix::fs::symlink(&target, &making).map_err(StepError::write(&making))?;
        fs_err::rename(&making, &link).map_err(StepError::write(&link))?;
        changed = true;
    }
    Ok(changed)
}

pub(super) fn timezone_holds(machine: &Machine, zone: &str) -> Result<bool, StepError> {
    let written = read(&resolve(machine, "/etc/timezone")?)?.is_some_and(|text| text.trim_end() == zone);
    Ok((written || !has_zone_file(machine))
        && is_link_to(&machine.inside("/etc/localtime"), &format!("{ZONES}/{zone}")))
}

/// Red Hat's systems have only the link.
fn has_zone_file(machine: &Machine) -> bool {
    machine.inside("/etc/timezone").exists() || !super::packages::uses_rpm(machine)
}

fn is_link_to(link: &Path, target: &str) -> bool {
    std::fs::read_link(link).is_ok_and(|found| found == Path::new(target))
}
