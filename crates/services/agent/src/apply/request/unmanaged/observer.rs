//! Takes a snapshot of the node. What cannot be read becomes a gap in it. All functions block.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::{Duration, SystemTime};

use muster_program::{Program, command};
use muster_types::host_facts::{HostFacts as _, PackageManager, UNIT_FOLDERS};
use muster_unmanaged::accounts::{AccountFiles, Names, add_keys};
use muster_unmanaged::packages::{self, PackagedFiles, RPM_FILES, RPM_PACKAGES, VERSION_LOCKS};
use muster_unmanaged::{Aspect, Entry, Kind, OwnNames, Recorder, Snapshot};

use super::walk::{self, LIMITS};
use crate::apply::steps::Machine;
use crate::apply::steps::kinds::software::packages::uses_rpm;
use crate::apply::steps::kinds::users::key_files::{self, KeyText};
use crate::resources::addresses;

const DPKG_STATUS: &str = "/var/lib/dpkg/status";
const DPKG_LISTS: &str = "/var/lib/dpkg/info";
const RPM_LIMIT: Duration = Duration::from_secs(25);

/// The state that a run has left at this time.
pub(super) fn after_run(machine: &Machine, ended: SystemTime) -> Snapshot {
    snapshot(machine, None, &PackagedFiles::default(), Some(ended))
}

/// The current state, with all that a comparison with other nodes needs.
pub(super) fn for_comparison(machine: &Machine) -> Snapshot {
    // Without them, the files of a package are only listed beside that package.
    let packaged = packaged_files(machine).unwrap_or_default();
    snapshot(machine, Some(&own_names(machine)), &packaged, None)
}

pub(super) fn account_files(machine: &Machine) -> io::Result<AccountFiles> {
    let read = |path| text_or_empty(machine, path);
    Ok(AccountFiles { passwd: read("/etc/passwd")?, shadow: read("/etc/shadow")?, group: read("/etc/group")? })
}

fn snapshot(
    machine: &Machine,
    own_names: Option<&OwnNames>,
    packaged: &PackagedFiles,
    run_ended: Option<SystemTime>,
) -> Snapshot {
    let mut snapshot = Snapshot::default();
    let names = match account_files(machine) {
        Ok(files) => {
            files.add_to(&mut snapshot);
            files.names()
        }
        Err(error) => {
            snapshot.add_gap(&Kind::OF_ACCOUNTS, "", format!("its accounts cannot be read: {error}"));
            Names::default()
        }
    };
    add_all_keys(&mut snapshot, machine, &names);
    if let Err(error) = add_packages(&mut snapshot, machine) {
        snapshot.add_gap(&Kind::OF_PACKAGES, "", format!("its packages cannot be listed: {error}"));
    }

    let has_unit_file = |unit: &str| {
        machine.has_systemd() && UNIT_FOLDERS.iter().any(|folder| machine.inside(folder).join(unit).is_file())
    };
    let recorder = Recorder { own_names, packaged, has_unit_file: &has_unit_file };
    walk::Walk { machine, recorder, names, run_ended, limits: LIMITS }.add_places(&mut snapshot);
    snapshot
}

/// The homes of a directory's accounts are left alone, since reading one may mount it.
fn add_all_keys(snapshot: &mut Snapshot, machine: &Machine, names: &Names) {
    let mut problems = Vec::new();
    for KeyText { account, path, text } in key_files::local_texts(&machine.without_cache(), &mut problems) {
        match text {
            Ok(text) if text.is_empty() => {}
            Ok(text) => {
                add_keys(snapshot, &account, &text, muster_pki::named::ssh_fingerprint);
                add_permissions(snapshot, machine, names, &path);
            }
            Err(error) => {
                let reason = format!("the keys of {account} cannot be read: {}", error.one_line());
                snapshot.add_gap(&[Kind::Key], &account, reason);
            }
        }
    }
    if let Some(problem) = problems.first() {
        snapshot.add_gap(&[Kind::Key], "", format!("its keys cannot be listed: {problem}"));
    }
}

/// Whoever can write a file of keys, its folder or the home above it, can log in. They come and go with their keys.
fn add_permissions(snapshot: &mut Snapshot, machine: &Machine, names: &Names, key_file: &Path) {
    for path in key_file.ancestors().take(3) {
        // A file server may refuse root.
        let Ok(found) = path.metadata() else { continue };
        let entry = Entry { is_container: true, ..Entry::default() }
            .with(Aspect::Mode, format!("{:04o}", found.mode() & 0o7777))
            .with(Aspect::Owner, names.owner(found.uid(), found.gid()));
        snapshot.entries.insert(Kind::File, machine.path_on_node(path), entry);
    }
}

fn add_packages(snapshot: &mut Snapshot, machine: &Machine) -> io::Result<()> {
    if uses_rpm(machine) {
        let locks = text_or_empty(machine, VERSION_LOCKS)?;
        packages::add_rpm_packages(snapshot, &query_rpm(machine, RPM_PACKAGES)?, &locks);
    } else if machine.facts().package_manager() == Some(PackageManager::Apt) {
        packages::add_dpkg_status(snapshot, &text(machine, DPKG_STATUS)?);
    } else {
        return Err(io::Error::other("it has neither apt nor rpm"));
    }
    Ok(())
}

fn packaged_files(machine: &Machine) -> io::Result<PackagedFiles> {
    let mut packaged = PackagedFiles::default();
    if uses_rpm(machine) {
        packaged.add_rpm_files(&query_rpm(machine, RPM_FILES)?);
        return Ok(packaged);
    }

    for entry in fs_err::read_dir(machine.inside(DPKG_LISTS))? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        let Some(stem) = name.strip_suffix(".list") else { continue };
        let package = stem.split(':').next().unwrap_or(stem);
        packaged.add_dpkg_list(package, &text_or_empty(machine, &format!("{DPKG_LISTS}/{name}"))?);
        packaged.add_dpkg_checksums(package, &text_or_empty(machine, &format!("{DPKG_LISTS}/{stem}.md5sums"))?);
    }
    packaged.add_dpkg_conffiles(&text(machine, DPKG_STATUS)?);
    Ok(packaged)
}

fn query_rpm(machine: &Machine, format: &str) -> io::Result<String> {
    let rpm = machine.find("rpm").ok_or(io::ErrorKind::NotFound)?;
    let arguments = ["--query", "--all", "--nodigest", "--nosignature", "--queryformat", format];
    let finished = Program::new(command(rpm, &arguments), RPM_LIMIT).run_blocking()?;
    if finished.is_success() { Ok(finished.text()) } else { Err(io::Error::other(finished.first_error())) }
}

fn own_names(machine: &Machine) -> OwnNames {
    let host = machine.facts().host_name().unwrap_or_default();
    let short = host.split('.').next().unwrap_or_default().to_owned();
    let id = text(machine, "/etc/machine-id").unwrap_or_default().trim().to_owned();
    let addresses = addresses::interfaces().into_iter().map(|interface| interface.address.to_string());
    OwnNames::new([machine.node().to_string(), host, short, id].into_iter().chain(addresses))
}

fn text(machine: &Machine, path: &str) -> io::Result<String> {
    let bytes = fs_err::read(machine.inside(path))?;
    Ok(String::from_utf8(bytes).unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned()))
}

fn text_or_empty(machine: &Machine, path: &str) -> io::Result<String> {
    match text(machine, path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        result => result,
    }
}
