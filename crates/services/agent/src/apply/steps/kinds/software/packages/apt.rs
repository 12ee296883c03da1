//! Checks packages in dpkg's status file, and installs them with apt.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead as _, BufReader};
use std::path::Path;
use std::process::Command;

use muster_cloudinit::host::{APT_ENVIRONMENT, APT_OPTIONS, APT_SETTINGS};
use muster_cloudinit::{Package, Packages};
use tokio::time::Instant;

use super::database::STATUS;
use super::{LOCK_WAIT, daemons, run_unlocked, wait_for_locks};
use crate::apply::shell::SHELL;
use crate::apply::steps::StepError;
use crate::apply::steps::context::{Context, Machine};
use crate::apply::steps::undo::Ledger;
use crate::apply::subprocess;

const UPDATES: &str = "/var/lib/dpkg/updates";
/// apt can wait only for the first two, and only in newer versions.
pub(super) const LOCKS: [&str; 4] =
    ["/var/lib/dpkg/lock-frontend", "/var/lib/dpkg/lock", "/var/lib/apt/lists/lock", "/var/cache/apt/archives/lock"];
/// The routing tables of the kernel.
const ROUTES: [&str; 2] = ["/proc/net/route", "/proc/net/ipv6_route"];
/// Without a default route, retries would only waste time, and failed downloads of package lists must count as errors.
const OFFLINE_OPTIONS: [&str; 2] = ["--option=Acquire::Retries=0", "--option=APT::Update::Error-Mode=any"];

/// Reads dpkg's status file without starting a program. Names provided by other packages count as installed.
pub(super) fn missing<'a>(machine: &Machine, packages: &'a Packages) -> Result<Vec<&'a Package>, StepError> {
    let installed = Installed::read(machine, packages.packages.iter().map(|package| package.name.as_str()))?;
    let lacks = |package: &&Package| match (installed.or_provider(&package.name), &package.version) {
        // Only apt knows which packages belong to a task.
        _ if is_task(package) => false,
        (None, _) => true,
        (Some(found), Some(version)) => !fits(version, &found.version),
        (Some(_), None) => false,
    };
    Ok(packages.packages.iter().filter(lacks).collect())
}

/// Removes the architecture or release from names such as `libc6:amd64` and `nginx/bookworm`.
fn bare_name(name: &str) -> &str {
    name.split([':', '/']).next().unwrap_or(name)
}

/// Whether this means all packages of a task, as in `lamp-server^`.
fn is_task(package: &Package) -> bool {
    package.name.ends_with('^')
}

/// Whether apt would accept a version; `*` matches any text and `?` any character.
fn fits(wanted: &str, version: &str) -> bool {
    let Some(first) = wanted.chars().next() else { return version.is_empty() };
    let rest = &wanted[first.len_utf8()..];
    match first {
        '*' => (0..=version.len()).any(|at| version.is_char_boundary(at) && fits(rest, &version[at..])),
        _ => version.strip_prefix(|c| first == '?' || c == first).is_some_and(|version| fits(rest, version)),
    }
}

pub(super) fn version_of(machine: &Machine, name: &str) -> Result<Option<String>, StepError> {
    Ok(Installed::read(machine, [name])?.or_provider(name).map(|entry| entry.version.clone()))
}

pub(super) fn find(machine: &Machine, name: &str) -> Result<Option<Entry>, StepError> {
    Ok(Installed::read(machine, [name])?.named(name).cloned())
}

fn installed(machine: &Machine) -> Result<BTreeSet<String>, StepError> {
    let mut names = BTreeSet::new();
    read_status(machine, |entry| names.extend(entry.installed.then_some(entry.name)))?;
    Ok(names)
}

fn read_status(machine: &Machine, mut each: impl FnMut(Entry)) -> Result<(), StepError> {
    let path = machine.inside(STATUS);
    let file = match fs_err::File::open(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        file => file.map_err(StepError::read(&path))?,
    };
    let mut reader = BufReader::new(file);
    let mut line = Vec::new();
    let mut entry = Entry::default();
    loop {
        line.clear();
        let count = reader.read_until(b'\n', &mut line).map_err(StepError::read(&path))?;
        let text = String::from_utf8_lossy(&line);
        let text = text.trim_end();
        if text.is_empty() {
            each(std::mem::take(&mut entry));
            if count == 0 {
                return Ok(());
            }
            continue;
        }
        match text.split_once(": ") {
            Some(("Package", name)) => name.clone_into(&mut entry.name),
            Some(("Architecture", architecture)) => architecture.clone_into(&mut entry.architecture),
            Some(("Multi-Arch", kind)) => entry.is_for_each_architecture = kind == "same",
            Some(("Version", version)) => version.clone_into(&mut entry.version),
            Some(("Status", status)) => {
                entry.installed = status.ends_with(" installed");
                entry.is_held = status.starts_with("hold ");
            }
            Some(("Provides", names)) => names.clone_into(&mut entry.provides),
            _ => {}
        }
    }
}

/// dpkg has one for each architecture of a package.
#[derive(Debug, Clone, Default)]
pub(super) struct Entry {
    name: String,
    architecture: String,
    /// Whether the package can be installed for several architectures at once.
    is_for_each_architecture: bool,
    pub(super) version: String,
    provides: String,
    installed: bool,
    pub(super) is_held: bool,
}

/// The installed packages that have or provide some names.
struct Installed<'a> {
    by_bare_name: BTreeMap<&'a str, Vec<Entry>>,
    /// The architecture of dpkg itself.
    native: Option<String>,
}

impl<'a> Installed<'a> {
    fn read(machine: &Machine, names: impl IntoIterator<Item = &'a str>) -> Result<Self, StepError> {
        let mut by_bare_name: BTreeMap<&str, Vec<Entry>> =
            names.into_iter().map(|name| (bare_name(name), Vec::new())).collect();
        let mut native = None;
        read_status(machine, |entry| {
            if entry.name == "dpkg" {
                native = Some(entry.architecture.clone());
            }
            let provided = entry.provides.split(',').filter_map(|part| part.split_whitespace().next());
            for name in provided.chain([entry.name.as_str()]) {
                if let Some(entries) = by_bare_name.get_mut(name).filter(|_| entry.installed) {
                    entries.push(entry.clone());
                }
            }
        })?;
        Ok(Self { by_bare_name, native })
    }

    /// The package with this very name.
    fn named(&self, name: &str) -> Option<&Entry> {
        self.candidates(name).into_iter().find(|entry| entry.name == bare_name(name))
    }

    fn or_provider(&self, name: &str) -> Option<&Entry> {
        self.named(name).or_else(|| self.candidates(name).into_iter().next())
    }

    /// Those with the right architecture. Without one in the name, apt takes a foreign package only if there is no native one.
    fn candidates(&self, name: &str) -> Vec<&Entry> {
        let wanted = name.split('/').next().and_then(|name| name.split_once(':')).map(|(_, architecture)| architecture);
        let has_architecture = |entry: &&Entry| {
            let is_native = self.native.as_ref().is_none_or(|native| *native == entry.architecture);
            match wanted {
                _ if matches!(entry.architecture.as_str(), "all" | "") => true,
                None | Some("any") => is_native || !entry.is_for_each_architecture,
                Some("native") => is_native,
                Some(architecture) => architecture == entry.architecture,
            }
        };
        self.by_bare_name.get(bare_name(name)).into_iter().flatten().filter(has_architecture).collect()
    }
}

pub(super) async fn incomplete_tasks<'a>(
    packages: &'a Packages,
    context: &mut Context<'_>,
) -> Result<Vec<&'a Package>, StepError> {
    let mut incomplete = Vec::new();
    for task in packages.packages.iter().filter(|package| is_task(package)) {
        if !is_complete(task, context).await? {
            incomplete.push(task);
        }
    }
    Ok(incomplete)
}

/// A named version is installed even if it is older. The package lists must be current.
pub(in crate::apply) async fn install(names: &[String], context: &mut Context<'_>) -> Result<(), StepError> {
    let mut arguments = vec!["install"];
    arguments
        .extend(names.iter().any(|name| name.contains('=') || name.starts_with('/')).then_some("--allow-downgrades"));
    arguments.extend(names.iter().map(String::as_str).filter(|name| !name.starts_with('-')));

    let machine = context.machine;
    let before = installed(machine)?;
    run(context, &names.join(", "), &arguments).await?;
    // The plan has only had the package lists from before the update.
    let removed = Vec::from_iter(&before - &installed(machine)?).join(", ");
    if !removed.is_empty() && Ledger::of(machine).is_some() {
        machine.warn(format!("apt has removed {removed}"));
    }
    Ok(())
}

/// Whether apt has nothing to install for a task, according to the existing package lists.
async fn is_complete(task: &Package, context: &mut Context<'_>) -> Result<bool, StepError> {
    let Some(program) = context.machine.find("apt-get") else { return Ok(false) };
    // The list of simulated changes is not useful in the log.
    let asked = r#"! "$0" "$@" 2>&1 | grep -q -e ^Inst -e ^E:"#;
    let mut command = subprocess::command(Path::new(SHELL), &["-c", asked]);
    command.arg(program).args(APT_SETTINGS).args(["--simulate", "--quiet", "install", &task.name]);
    Ok(subprocess::run(context, command).await? == 0)
}

/// Handles an installation of a killed agent that is still running or was interrupted: waits for it, then lets dpkg
/// finish it.
async fn settle(context: &mut Context<'_>) -> Result<(), StepError> {
    let cut_off = std::mem::take(&mut context.left_over) || was_cut_off(context.machine);
    let Some(program) = context.machine.find("dpkg").filter(|_| cut_off) else { return Ok(()) };
    wait_for_locks(context, &LOCKS, Instant::now() + LOCK_WAIT).await?;
    let mut command = subprocess::command(&program, &["--force-confold", "--force-confdef", "--configure", "-a"]);
    command.envs(APT_ENVIRONMENT).envs(daemons::search_path(context.machine).map(|path| ("PATH", path)));
    match subprocess::run(context, command).await? {
        0 => Ok(()),
        code => Err(StepError::Exit { program: "dpkg --configure -a".to_owned(), code }),
    }
}

/// Whether dpkg was interrupted, in which case apt refuses to work. dpkg then leaves files with numeric names.
fn was_cut_off(machine: &Machine) -> bool {
    let entries = fs_err::read_dir(machine.inside(UPDATES)).into_iter().flatten().flatten();
    let mut names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    names.any(|name| name.bytes().all(|byte| byte.is_ascii_digit()))
}

/// `apt-get` with all options that decide its result.
pub(super) fn command(machine: &Machine, program: &Path) -> Command {
    let mut command = subprocess::command(program, &APT_SETTINGS);
    command.args(daemons::search_path(machine).map(|path| format!("--option=DPkg::Path={path}")));
    command.args(APT_OPTIONS).envs(APT_ENVIRONMENT);
    command
}

pub(in crate::apply) async fn run(context: &mut Context<'_>, what: &str, arguments: &[&str]) -> Result<(), StepError> {
    let machine = context.machine;
    let Some(program) = machine.find("apt-get") else {
        return Err(StepError::NoPackageManager { packages: what.to_owned() });
    };
    settle(context).await?;
    let way_out = has_way_out(machine);
    let command = || {
        let mut command = command(machine, &program);
        if !way_out {
            command.args(OFFLINE_OPTIONS);
        }
        command.args(arguments);
        command
    };
    match run_unlocked(context, &LOCKS, command).await? {
        0 => Ok(()),
        // After the lists have been fetched, the servers are known to be reachable.
        code if !way_out && arguments[0] == "update" => Err(StepError::NoWayOut { packages: what.to_owned(), code }),
        code => Err(StepError::Exit { program: format!("apt-get {}", arguments[0]), code }),
    }
}

/// Whether there is a route out of the node's own networks. If not, apt is tried anyway, because a mirror or proxy may be
/// in these networks. If unknown, a route is assumed.
fn has_way_out(machine: &Machine) -> bool {
    let [four, six] = ROUTES.map(|path| fs_err::read_to_string(machine.inside(path)));
    match (four, six) {
        (Ok(four), Ok(six)) => leads_out(&four) || leads_out_6(&six),
        (Ok(four), Err(_)) => leads_out(&four),
        (Err(_), _) => true,
    }
}

/// Fields: device, destination, gateway, flags, …, mask.
fn leads_out(routes: &str) -> bool {
    let is_default = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        fields.get(1) == Some(&"00000000") && fields.get(7) == Some(&"00000000")
    };
    routes.lines().any(is_default)
}

/// Fields: destination, prefix length, …, device. The kernel uses a route to `lo` for unreachable destinations.
fn leads_out_6(routes: &str) -> bool {
    let is_default = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        fields.get(1) == Some(&"00") && fields.last().is_some_and(|device| *device != "lo")
    };
    routes.lines().any(is_default)
}

/// The packages that an installation would remove.
pub(in crate::apply) fn removed_by(machine: &Machine, names: &[String]) -> Vec<String> {
    simulated(machine, names, "Remv ")
}

/// The other names, if some of these bring the helper with which Debian's packages create their databases. Without a
/// terminal, it ignores a server that does not run, so that server has to be installed and started first.
pub(super) fn without_users_of_databases(machine: &Machine, names: &[String]) -> Vec<String> {
    let uses_database =
        |names: &[String]| simulated(machine, names, "Inst ").iter().any(|new| new == "dbconfig-common");
    if names.len() < 2 || !uses_database(names) {
        return Vec::new();
    }
    names.iter().filter(|name| !uses_database(std::slice::from_ref(name))).cloned().collect()
}

/// The packages with this action in an installation, by the current lists. If apt fails, so will the installation.
fn simulated(machine: &Machine, names: &[String], action: &str) -> Vec<String> {
    let Some(program) = machine.find("apt-get").filter(|_| machine.is_live()) else { return Vec::new() };
    let mut command = subprocess::command(&program, &APT_SETTINGS);
    command.args(["--simulate", "--quiet", "--allow-downgrades", "install", "--"]).args(names);
    let output = subprocess::output_of(command).unwrap_or_default();
    output.lines().filter_map(|line| line.strip_prefix(action)?.split(' ').next()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_may_have_stars() {
        for (wanted, version, fit) in [
            ("1.2", "1.2", true),
            ("1.2", "1.2-1", false),
            ("5:24.0.*", "5:24.0.7-1~debian.12", true),
            ("1.28.*", "1.29.0", false),
            ("*", "", true),
            ("1.?-*~deb12*", "1.2-3~deb12u1", true),
            ("1.?", "1.", false),
        ] {
            assert_eq!(fits(wanted, version), fit, "{wanted} {version}");
        }
    }

    #[test]
    fn a_way_out_is_a_default_route() {
        let head = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT\n";
        let near = "eth0\t0000550A\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0\n";
        let default = "eth0\t00000000\t0100550A\t0003\t0\t0\t0\t00000000\t0\t0\t0\n";
        assert!(!leads_out(head) && !leads_out(&format!("{head}{near}")));
        assert!(leads_out(&format!("{head}{near}{default}")));
        let zeros = "0".repeat(32);
        let route = |length: &str, device: &str| format!("{zeros} {length} {zeros} 00 {zeros} 1 1 0 200 {device}\n");
        assert!(!leads_out_6(&route("00", "lo")) && !leads_out_6(&route("40", "eth0")) && !leads_out_6(""));
        assert!(leads_out_6(&(route("00", "lo") + &route("00", "eth0"))));
    }
}
