//! Limits, freezes and measures nodes and tasks with cgroups: v1, hybrid and v2.

pub mod scope;

use std::collections::BTreeSet;
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nix::unistd::AccessFlags;

use self::scope::Manager;
use crate::user::is_root_of_machine;

/// Our folder in every hierarchy.
const TOP: &str = "muster";
/// Receives the processes that were already in a user's cgroup.
const COMMANDS: &str = "commands";
/// Controllers for limits, freezing and accounting.
const CONTROLLERS: [&str; 4] = ["memory", "cpu", "pids", "freezer"];
/// The other hierarchies that version 1 may have. Programs of a node that create cgroups there, such as Docker and the
/// kubelet, would share them with all other nodes, and leave them behind.
const OTHER_CONTROLLERS: [&str; 11] = [
    "cpuset",
    "cpuacct",
    "devices",
    "blkio",
    "net_cls",
    "net_prio",
    "perf_event",
    "hugetlb",
    "rdma",
    "misc",
    "name=systemd",
];
/// Controllers that version 2 delegates.
const CONTROLLERS_V2: [&str; 3] = ["memory", "cpu", "pids"];
/// Keeps a runaway node or task from using up the machine's process ids.
const PROCESSES_MAX: u32 = 16_384;
/// How often to move processes out of a cgroup, since new ones may be started there meanwhile.
const MOVES_MAX: usize = 10;
/// How long killed processes may take to disappear.
const END_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);
const CPU_PERIOD_US: u64 = 100_000;
const SWAP_MAX: &str = "memory.swap.max";
const SWAPPINESS: &str = "memory.swappiness";

/// Limits on the total use of a cgroup's processes. `None` means no limit.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Limits {
    pub memory_bytes: Option<u64>,
    pub cpus: Option<f64>,
}

/// A cgroup hierarchy, with the folder for our cgroups: our scope of systemd, else its mount point for root, else the
/// part delegated to the user.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Hierarchy {
    /// One hierarchy with all controllers.
    V2(PathBuf),
    /// One hierarchy for each controller.
    V1 { controller: &'static str, mount: PathBuf },
}

impl Hierarchy {
    fn is_v2(&self) -> bool {
        matches!(self, Self::V2(_))
    }

    /// The cgroup of our scope of systemd, if our folder is in one.
    fn systemd_scope(&self) -> Option<&Path> {
        let Self::V2(folder) = self else { return None };
        scope::ours_above(folder.to_str()?).map(Path::new)
    }

    fn has(&self, controller: &str) -> bool {
        match self {
            Self::V1 { controller: own, .. } => *own == controller,
            Self::V2(mount) => fs_err::read_to_string(mount.join("cgroup.controllers"))
                .is_ok_and(|list| list.split_whitespace().any(|name| name == controller)),
        }
    }
}

/// The hierarchies of this machine, and our scope in each. There may be none; then there are no limits.
#[derive(Debug, Clone)]
pub struct Cgroups {
    hierarchies: Vec<Hierarchy>,
    scope: String,
    /// A v2 hierarchy that we mount privately if it is not mounted on the machine.
    _own: Option<Arc<OwnedFd>>,
}

impl Cgroups {
    /// The hierarchies that `kept` returned, for a process in another cgroup that manages them.
    pub fn from_kept(scope: &str, text: &str) -> Self {
        let read = |line: &str| {
            let (controller, mount) = line.split_once(' ')?;
            let known = CONTROLLERS.into_iter().chain(OTHER_CONTROLLERS).find(|name| *name == controller);
            Some(known.map_or_else(
                || Hierarchy::V2(mount.into()),
                |controller| Hierarchy::V1 { controller, mount: mount.into() },
            ))
        };
        Self { hierarchies: text.lines().filter_map(read).collect(), scope: scope.to_owned(), _own: None }
    }

    /// No hierarchy, and so no limits.
    pub fn none(scope: &str) -> Self {
        Self::from_kept(scope, "")
    }

    /// Shows what a process could limit that enters a scope of systemd if there is one. Not for creating cgroups.
    pub fn of_new_scope(scope: &str) -> io::Result<Self> {
        let mut cgroups = Self::detect_all(scope)?;
        if let Some(manager) = Manager::find() {
            cgroups.hierarchies.retain(|hierarchy| !hierarchy.is_v2());
            cgroups.hierarchies.push(Hierarchy::V2(manager.cgroup().to_owned()));
        }
        Ok(cgroups)
    }

    /// The cgroup folders, one per line, unless they are at the top, where every process of root finds them.
    pub fn kept(&self) -> Option<String> {
        let line = |hierarchy: &Hierarchy| match hierarchy {
            Hierarchy::V2(mount) => format!("v2 {}\n", mount.display()),
            Hierarchy::V1 { controller, mount } => format!("{controller} {}\n", mount.display()),
        };
        let lines = || self.hierarchies.iter().map(line).collect::<Vec<_>>().concat();
        let is_below_top = |hierarchy: &Hierarchy| !is_root_of_machine() || hierarchy.systemd_scope().is_some();
        self.hierarchies.iter().any(is_below_top).then(lines)
    }

    /// Detects the hierarchies that can enforce limits.
    pub fn detect(scope: &str) -> io::Result<Self> {
        Self::detect_with(scope, &CONTROLLERS)
    }

    /// Detects all hierarchies, for nodes whose programs create their own cgroups.
    pub fn detect_all(scope: &str) -> io::Result<Self> {
        Self::detect_with(scope, &[&CONTROLLERS[..], &OTHER_CONTROLLERS[..]].concat())
    }

    fn detect_with(scope: &str, controllers: &[&'static str]) -> io::Result<Self> {
        let mut hierarchies = parse_mounts(&fs_err::read_to_string("/proc/self/mounts")?, controllers);
        let own = fs_err::read_to_string("/proc/self/cgroup")?;
        if !is_root_of_machine() || own.lines().any(|line| scope::ours_above(line).is_some()) {
            hierarchies = delegated(hierarchies, &own, |folder| {
                let is_ours = |path: &Path| nix::unistd::access(path, AccessFlags::W_OK).is_ok();
                is_ours(folder) && is_ours(&folder.join("cgroup.procs"))
            });
            return Ok(Self { hierarchies, scope: scope.to_owned(), _own: None });
        }
        let mut own = None;
        // Every kernel has a v2 hierarchy, with the controllers that v1 does not use.
        if !hierarchies.iter().any(Hierarchy::is_v2)
            && let Ok(file) = crate::mount::detached("cgroup2")
        {
            hierarchies.push(Hierarchy::V2(format!("/proc/self/fd/{}", file.as_raw_fd()).into()));
            own = Some(Arc::new(file));
        }
        Ok(Self { hierarchies, scope: scope.to_owned(), _own: own })
    }

    /// Whether nodes can run systemd, which needs a v2 hierarchy, with or without controllers.
    pub fn can_run_systemd(&self) -> bool {
        self.hierarchies.iter().any(Hierarchy::is_v2)
    }

    /// The cgroup versions, for display.
    pub fn describe(&self) -> &'static str {
        let (v2, v1): (Vec<_>, Vec<_>) = self.hierarchies.iter().partition(|hierarchy| hierarchy.is_v2());
        match (v1.is_empty(), v2.is_empty()) {
            (true, true) => "none",
            (true, false) => "version 2",
            (false, true) => "version 1",
            (false, false) => "version 1 with 2 beside it",
        }
    }

    fn folders(&self, group: &str) -> impl Iterator<Item = (&Hierarchy, PathBuf)> {
        self.hierarchies.iter().map(move |hierarchy| {
            let mount = match hierarchy {
                Hierarchy::V2(mount) | Hierarchy::V1 { mount, .. } => mount,
            };
            (hierarchy, mount.join(TOP).join(&self.scope).join(group))
        })
    }

    /// The folder of a cgroup in each hierarchy, with its controller; `None` in v2, which has all of them.
    pub fn places(&self, group: &str) -> Vec<(Option<&'static str>, PathBuf)> {
        let controller = |hierarchy: &Hierarchy| match hierarchy {
            Hierarchy::V2(_) => None,
            Hierarchy::V1 { controller, .. } => Some(*controller),
        };
        self.folders(group).map(|(hierarchy, folder)| (controller(hierarchy), folder)).collect()
    }

    /// Other scopes in any hierarchy whose names begin with `prefix`.
    pub fn siblings(&self, prefix: &str) -> Vec<String> {
        let tops = self.folders("").filter_map(|(_, folder)| folder.parent().map(Path::to_owned));
        let entries = tops.flat_map(|top| fs_err::read_dir(top).into_iter().flatten().flatten());
        let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
        names.filter(|name| name.starts_with(prefix)).collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Creates the cgroup of a node, of the supervisor or of a worker's slot.
    pub fn create(&self, group: &str) -> io::Result<()> {
        for (hierarchy, folder) in self.folders(group) {
            make(&folder)?;
            match hierarchy {
                Hierarchy::V2(mount) => enable_controllers(mount, &self.scope)?,
                Hierarchy::V1 { mount, .. } => {
                    let own = [mount.join(TOP), mount.join(TOP).join(&self.scope), folder];
                    own.iter().try_for_each(|folder| take_over_processors(folder))?;
                }
            }
        }
        Ok(())
    }

    /// Moves a process into the cgroup; processes that it starts later will be in it, too.
    pub fn add(&self, group: &str, pid: u32) -> io::Result<()> {
        for (_, folder) in self.folders(group) {
            fs_err::write(folder.join("cgroup.procs"), pid.to_string())?;
        }
        Ok(())
    }

    pub fn limit(&self, group: &str, wanted: &Limits) -> io::Result<()> {
        for (hierarchy, folder) in self.folders(group) {
            for (file, value) in limits(hierarchy, wanted) {
                fs_err::write(folder.join(file), value)?;
            }
            if wanted.memory_bytes.is_some() {
                allow_swap(&folder, false)?;
            }
        }
        Ok(())
    }

    /// Sets only the CPU limit of a cgroup; `None` removes the limit.
    pub fn limit_cpus(&self, group: &str, cpus: Option<f64>) -> io::Result<()> {
        let wanted = Limits { cpus, ..Limits::default() };
        for (hierarchy, folder) in self.folders(group) {
            let unlimited = match hierarchy {
                Hierarchy::V2(_) => ("cpu.max", "max"),
                Hierarchy::V1 { .. } => ("cpu.cfs_quota_us", "-1"),
            };
            let values = limits(hierarchy, &wanted).into_iter().filter(|(file, _)| file.starts_with("cpu."));
            let values: Vec<_> = values.collect();
            if cpus.is_none() && folder.join(unlimited.0).exists() {
                fs_err::write(folder.join(unlimited.0), unlimited.1)?;
            }
            for (file, value) in values {
                fs_err::write(folder.join(file), value)?;
            }
        }
        Ok(())
    }

    /// Changes the limits of a cgroup with running processes; `None` removes a limit.
    pub fn resize(&self, group: &str, wanted: &Limits) -> io::Result<()> {
        self.limit_cpus(group, wanted.cpus)?;
        for (hierarchy, folder) in self.folders(group) {
            let (file, unlimited) =
                if hierarchy.is_v2() { ("memory.max", "max") } else { ("memory.limit_in_bytes", "-1") };
            if folder.join(file).exists() {
                let value = wanted.memory_bytes.map_or_else(|| unlimited.to_owned(), |bytes| bytes.to_string());
                fs_err::write(folder.join(file), value)?;
                allow_swap(&folder, wanted.memory_bytes.is_none())?;
            }
        }
        Ok(())
    }

    /// Memory used by the processes of a cgroup, without memory that the kernel can reclaim, such as cached files.
    pub fn memory_held(&self, group: &str) -> Option<u64> {
        // Version 1 calls `rss` what version 2 calls `anon`.
        let counted = |line: &str| {
            let (name, bytes) = line.split_once(' ')?;
            bytes.parse::<u64>().ok().filter(|_| ["rss", "anon", "shmem"].contains(&name))
        };
        Some(self.memory_file(group, "memory.stat", "memory.stat")?.lines().filter_map(counted).sum())
    }

    /// How many processes of a cgroup the kernel has killed because the cgroup ran out of memory.
    pub fn memory_kills(&self, group: &str) -> Option<u64> {
        let counted = |line: &str| line.strip_prefix("oom_kill ")?.trim().parse().ok();
        self.memory_file(group, "memory.oom_control", "memory.events")?.lines().find_map(counted)
    }

    /// Reads a file of the memory controller for a cgroup, in version 1 or 2.
    fn memory_file(&self, group: &str, v1: &str, v2: &str) -> Option<String> {
        self.folders(group).find_map(|(hierarchy, folder)| match hierarchy {
            Hierarchy::V1 { controller: "memory", .. } => fs_err::read_to_string(folder.join(v1)).ok(),
            Hierarchy::V1 { .. } => None,
            Hierarchy::V2(_) => fs_err::read_to_string(folder.join(v2)).ok(),
        })
    }

    /// Gives a cgroup priority when it competes for CPU time with others in its scope.
    pub fn prefer(&self, group: &str) -> io::Result<()> {
        for (_, folder) in self.folders(group) {
            // The maximum in version 2 and in version 1.
            for (file, value) in [("cpu.weight", "10000"), ("cpu.shares", "262144")] {
                if folder.join(file).exists() {
                    fs_err::write(folder.join(file), value)?;
                }
            }
        }
        Ok(())
    }

    /// Whether memory can be limited here.
    pub fn can_limit(&self) -> bool {
        self.hierarchies.iter().any(|hierarchy| hierarchy.has("memory"))
    }

    /// Before version 252, systemd delegates the controller for memory to users, but not this one.
    pub fn can_limit_cpus(&self) -> bool {
        self.hierarchies.iter().any(|hierarchy| hierarchy.has("cpu"))
    }

    /// False if processes with a memory limit could move to swap instead of reaching it.
    pub fn can_limit_swap(&self) -> bool {
        let has_swap = || fs_err::read_to_string("/proc/swaps").is_ok_and(|list| list.lines().count() > 1);
        let lacks_accounting = |hierarchy: &Hierarchy| {
            let Hierarchy::V2(top) = hierarchy else { return false };
            // The root cgroup has neither file.
            let folders = [top.clone(), top.join("init.scope")];
            folders.iter().any(|folder| folder.join("memory.max").exists() && !folder.join(SWAP_MAX).exists())
        };
        !(self.hierarchies.iter().any(lacks_accounting) && has_swap())
    }

    /// Freezes or resumes all processes of the cgroup. Returns false if this machine cannot.
    pub fn freeze(&self, group: &str, frozen: bool) -> io::Result<bool> {
        for (hierarchy, folder) in self.folders(group) {
            let (file, value) = match hierarchy {
                Hierarchy::V2(_) => ("cgroup.freeze", if frozen { "1" } else { "0" }),
                Hierarchy::V1 { controller: "freezer", .. } => {
                    ("freezer.state", if frozen { "FROZEN" } else { "THAWED" })
                }
                Hierarchy::V1 { .. } => continue,
            };
            fs_err::write(folder.join(file), value)?;
            return Ok(true);
        }
        Ok(false)
    }

    /// Removes the cgroup of a node whose processes have ended.
    pub fn remove(&self, group: &str) -> io::Result<()> {
        self.folders(group).try_for_each(|(_, folder)| remove_tree(&folder))
    }

    /// Kills all remaining processes of the scope and removes its cgroups, such as those of a supervisor that was killed and whose
    /// nodes may still be terminating.
    pub fn remove_all(&self) -> io::Result<()> {
        let systemd_scope = self.hierarchies.iter().find_map(Hierarchy::systemd_scope);
        if let Some(folder) = systemd_scope {
            scope::remove_if_empty(folder);
        }
        for (_, folder) in self.folders("") {
            for entry in fs_err::read_dir(&folder).into_iter().flatten() {
                let entry = entry?;
                if entry.file_type()?.is_dir() {
                    // systemd removes the cgroups of a scope when its last process has ended.
                    end_and_remove(&entry.path())
                        .or_else(|error| if entry.path().exists() { Err(error) } else { Ok(()) })?;
                }
            }
            remove_empty(&folder)?;
            // Other clusters may still use the folder; the last one removes it.
            if let Some(top) = folder.parent() {
                fs_err::remove_dir(top.join(COMMANDS)).ok();
                fs_err::remove_dir(top).ok();
            }
        }
        // Its last process may have ended only now.
        if let Some(folder) = systemd_scope {
            scope::remove_if_empty(folder);
        }
        Ok(())
    }
}

/// A cgroup at its memory limit swaps instead of being refused more, unless this forbids it. Does nothing for a folder without
/// the controller.
pub fn allow_swap(folder: &Path, allowed: bool) -> io::Result<()> {
    if folder.join(SWAP_MAX).exists() {
        fs_err::write(folder.join(SWAP_MAX), if allowed { "max" } else { "0" })
    } else if folder.join(SWAPPINESS).exists() {
        // In version 1, this keeps a cgroup from swapping at its own limit, also where swap is not accounted.
        let usual = || fs_err::read_to_string(folder.join("..").join(SWAPPINESS));
        fs_err::write(folder.join(SWAPPINESS), if allowed { usual()? } else { "0".to_owned() })
    } else {
        Ok(())
    }
}

fn parse_mounts(mounts: &str, controllers: &[&'static str]) -> Vec<Hierarchy> {
    let mut v1 = Vec::new();
    let mut v2 = None;
    for line in mounts.lines() {
        let fields: Vec<&str> = line.split(' ').collect();
        let &[_, mount, kind, options, ..] = fields.as_slice() else { continue };
        match kind {
            "cgroup2" if v2.is_none() => v2 = Some(PathBuf::from(mount)),
            "cgroup" => {
                let controller = controllers.iter().find(|name| options.split(',').any(|option| option == **name));
                v1.extend(controller.map(|controller| Hierarchy::V1 { controller, mount: mount.into() }));
            }
            _ => {}
        }
    }
    // In a hybrid setup the v2 tree has no controllers, but systemd inside a node needs a cgroup there.
    v1.extend(v2.map(Hierarchy::V2));
    // Freezing uses the first hierarchy that supports it: v1 if there is one.
    v1
}

/// The hierarchies that a plain user may use: the cgroups of this process, if they are delegated to the user. `own` is the
/// content of `/proc/self/cgroup`.
fn delegated(all: Vec<Hierarchy>, own: &str, is_ours: impl Fn(&Path) -> bool) -> Vec<Hierarchy> {
    let place = |hierarchy: &Hierarchy| {
        own.lines().find_map(|line| {
            let mut fields = line.splitn(3, ':').skip(1);
            let (controllers, path) = (fields.next()?, fields.next()?);
            let is_it = match hierarchy {
                Hierarchy::V2(_) => controllers.is_empty(),
                Hierarchy::V1 { controller, .. } => controllers.split(',').any(|name| name == *controller),
            };
            // Processes move below our scope when it hands controllers down.
            is_it.then(|| scope::ours_above(path).unwrap_or(path).trim_start_matches('/').to_owned())
        })
    };
    let ours = |hierarchy: Hierarchy| {
        let path = place(&hierarchy)?;
        let below = |mount: PathBuf| Some(mount.join(&path)).filter(|folder| is_ours(folder));
        Some(match hierarchy {
            Hierarchy::V2(mount) => Hierarchy::V2(below(mount)?),
            Hierarchy::V1 { controller, mount } => Hierarchy::V1 { controller, mount: below(mount)? },
        })
    };
    all.into_iter().filter_map(ours).collect()
}

fn limits(hierarchy: &Hierarchy, wanted: &Limits) -> Vec<(&'static str, String)> {
    let quota = wanted.cpus.map(cpu_quota_us);
    let has = |controller: &str| hierarchy.has(controller);
    let v2 = hierarchy.is_v2();
    let mut values = Vec::new();
    if has("pids") {
        values.push(("pids.max", PROCESSES_MAX.to_string()));
    }
    if let Some(memory) = wanted.memory_bytes.filter(|_| has("memory")) {
        values.push((if v2 { "memory.max" } else { "memory.limit_in_bytes" }, memory.to_string()));
    }
    if let Some(quota) = quota.filter(|_| has("cpu")) {
        if v2 {
            values.push(("cpu.max", format!("{quota} {CPU_PERIOD_US}")));
        } else {
            values.push(("cpu.cfs_period_us", CPU_PERIOD_US.to_string()));
            values.push(("cpu.cfs_quota_us", quota.to_string()));
        }
    }
    values
}

/// Microseconds of CPU time in each period; the kernel's minimum is 1 ms.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    clippy::cast_precision_loss,
    reason = "CPU counts are small"
)]
fn cpu_quota_us(cpus: f64) -> u64 {
    ((cpus * CPU_PERIOD_US as f64) as u64).max(1000)
}

/// A cgroup that delegates controllers cannot contain processes: those that are already in a user's cgroup are moved to one
/// below it.
fn move_processes_to_leaf(from: &Path, to: &Path) -> io::Result<()> {
    let processes = fs_err::read_to_string(from.join("cgroup.procs"))?;
    if processes.is_empty() {
        return Ok(());
    }
    make(to)?;
    for pid in processes.lines() {
        match fs_err::write(to.join("cgroup.procs"), pid) {
            // The process has ended. The errors of fs_err do not have the number ESRCH.
            Err(_) if !Path::new("/proc").join(pid).exists() => {}
            result => result?,
        }
    }
    Ok(())
}

fn make(folder: &Path) -> io::Result<()> {
    // Another process may remove the empty top folder in between.
    for _ in 0..10 {
        match fs_err::create_dir_all(folder) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            result => return result,
        }
    }
    fs_err::create_dir_all(folder)
}

/// A new cgroup of the controller `cpuset` has no CPUs and no memory nodes, and accepts no process until it has some: it gets
/// those of its parent.
fn take_over_processors(folder: &Path) -> io::Result<()> {
    for name in ["cpuset.cpus", "cpuset.mems"] {
        let own = match fs_err::read_to_string(folder.join(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            own => own?,
        };
        if own.trim().is_empty() {
            let above = folder.parent().unwrap_or(folder);
            fs_err::write(folder.join(name), fs_err::read_to_string(above.join(name))?)?;
        }
    }
    Ok(())
}

/// In v2 a controller works in a cgroup only if all of its ancestors delegate it.
fn enable_controllers(mount: &Path, scope: &str) -> io::Result<()> {
    let top = mount.join(TOP);
    if !is_root_of_machine() {
        move_processes_to_leaf(mount, &top.join(COMMANDS))?;
    }
    for folder in [mount.to_owned(), top.clone(), top.join(scope)] {
        let available = fs_err::read_to_string(folder.join("cgroup.controllers"))?;
        let enabled = fs_err::read_to_string(folder.join("cgroup.subtree_control"))?;
        let has = |list: &str, name: &str| list.split_whitespace().any(|entry| entry == name);
        for name in CONTROLLERS_V2.into_iter().filter(|name| has(&available, name) && !has(&enabled, name)) {
            let hand_down = || fs_err::write(folder.join("cgroup.subtree_control"), format!("+{name}"));
            until_free(hand_down, || move_processes_to_leaf(&folder, &top.join(COMMANDS)))?;
        }
    }
    Ok(())
}

/// Only the machine's root cgroup can delegate controllers while it contains processes. That of a container looks the same
/// from inside and does not: it is busy until its processes have moved.
fn until_free(
    mut hand_down: impl FnMut() -> io::Result<()>,
    mut move_away: impl FnMut() -> io::Result<()>,
) -> io::Result<()> {
    for _ in 0..MOVES_MAX {
        match hand_down() {
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => move_away()?,
            result => return result,
        }
    }
    hand_down()
}

/// Kills the processes of a cgroup and of those below it, including frozen ones, and removes it.
fn end_and_remove(folder: &Path) -> io::Result<()> {
    let until = std::time::Instant::now() + END_TIMEOUT;
    loop {
        end_processes(folder)?;
        match remove_tree(folder) {
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy && std::time::Instant::now() < until => {}
            result => return result,
        }
    }
}

fn end_processes(folder: &Path) -> io::Result<()> {
    // A frozen process does not die; a hierarchy that cannot freeze has neither file.
    for (file, value) in [("freezer.state", "THAWED"), ("cgroup.freeze", "0")] {
        if folder.join(file).exists() {
            fs_err::write(folder.join(file), value)?;
        }
    }
    for pid in fs_err::read_to_string(folder.join("cgroup.procs")).unwrap_or_default().lines() {
        // A process outside this PID namespace is listed as 0, which as an argument of kill means our own process group.
        let Some(pid) = pid.parse().ok().filter(|pid| *pid > 1) else { continue };
        // It may have ended since the file was read.
        nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), nix::sys::signal::Signal::SIGKILL).ok();
    }
    below(folder)?.iter().try_for_each(|child| end_processes(child))
}

/// The cgroups that a node's init has created in its own cgroup.
fn below(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match fs_err::read_dir(folder) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    let mut children = Vec::new();
    for entry in entries {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            children.push(entry.path());
        }
    }
    Ok(children)
}

fn remove_tree(folder: &Path) -> io::Result<()> {
    below(folder)?.iter().try_for_each(|child| remove_tree(child))?;
    remove_empty(folder)
}

/// Removal may fail for a moment after the last process has been reaped, so it is retried a few times.
fn remove_empty(folder: &Path) -> io::Result<()> {
    let mut pause = std::time::Duration::from_millis(1);
    for _ in 0..9 {
        match fs_err::remove_dir(folder) {
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => std::thread::sleep(pause),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            result => return result,
        }
        pause *= 2;
    }
    fs_err::remove_dir(folder)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_process_that_has_ended_may_fail_to_move() {
        let folder = tempfile::tempdir().unwrap();
        let leaf = folder.path().join(COMMANDS);
        fs_err::create_dir_all(leaf.join("cgroup.procs")).unwrap();
        for (pid, has_ended) in [(u32::MAX, true), (std::process::id(), false)] {
            fs_err::write(folder.path().join("cgroup.procs"), pid.to_string()).unwrap();
            assert_eq!(move_processes_to_leaf(folder.path(), &leaf).is_ok(), has_ended);
        }
    }

    #[test]
    fn hierarchies_of_all_three_kinds_are_found() {
        let v2 = "cgroup2 /sys/fs/cgroup cgroup2 rw,nsdelegate 0 0\n";
        assert!(matches!(parse_mounts(v2, &CONTROLLERS).as_slice(), [Hierarchy::V2(_)]));
        let hybrid = "cgroup /c/memory cgroup rw,memory 0 0\ncgroup /c/cpu cgroup rw,cpu,cpuacct 0 0\n\
                      cgroup /c/systemd cgroup rw,name=systemd 0 0\ncgroup2 /c/unified cgroup2 rw 0 0\n";
        let found = parse_mounts(hybrid, &CONTROLLERS);
        assert!(matches!(
            &found[..],
            [Hierarchy::V1 { controller: "memory", .. }, Hierarchy::V1 { controller: "cpu", .. }, Hierarchy::V2(_)]
        ));
        assert!(parse_mounts("tmpfs /tmp tmpfs rw 0 0\n", &CONTROLLERS).is_empty());
    }

    #[test]
    fn a_plain_user_has_the_cgroups_that_were_given_to_it() {
        let mounts = "cgroup /c/memory cgroup rw,memory 0 0\ncgroup /c/cpu cgroup rw,cpu,cpuacct 0 0\n\
                      cgroup2 /c/unified cgroup2 rw 0 0\n";
        let own = "5:cpu,cpuacct:/\n4:memory:/user/me\n0::/user.slice/user-1000.slice/user@1000.service/app/x.scope\n";
        let given = |folder: &Path| folder != Path::new("/c/cpu/");
        let found = delegated(parse_mounts(mounts, &CONTROLLERS), own, given);
        let scope = "/c/unified/user.slice/user-1000.slice/user@1000.service/app/x.scope";
        let memory = Hierarchy::V1 { controller: "memory", mount: "/c/memory/user/me".into() };
        assert_eq!(found, [memory, Hierarchy::V2(scope.into())]);
        assert_eq!(delegated(parse_mounts(mounts, &CONTROLLERS), own, |_| false), []);
        let kept = format!("memory /c/memory/user/me\nv2 {scope}\n");
        assert_eq!(Cgroups::from_kept("a", &kept).hierarchies, found);
        let moved = "0::/system.slice/muster-a-7.scope/muster/commands\n";
        let found = delegated(vec![Hierarchy::V2("/c".into())], moved, |_| true);
        assert_eq!(found, [Hierarchy::V2("/c/system.slice/muster-a-7.scope".into())]);
    }

    #[test]
    fn systemd_needs_the_second_version_mounted_or_to_be_mounted() {
        let v1 = "cgroup /c/memory cgroup rw,memory 0 0\ncgroup /c/systemd cgroup rw,name=systemd 0 0\n";
        assert!(!parse_mounts(v1, &CONTROLLERS).iter().any(Hierarchy::is_v2));
        let twice = "cgroup2 /first cgroup2 rw 0 0\ncgroup2 /second cgroup2 rw 0 0\n";
        assert!(
            matches!(&parse_mounts(twice, &CONTROLLERS)[..], [Hierarchy::V2(mount)] if mount == Path::new("/first"))
        );
    }

    #[test]
    fn nodes_have_a_cgroup_in_each_hierarchy() {
        let mounts = "cgroup /c/cpu cgroup rw,cpu,cpuacct 0 0\ncgroup /c/cpuset cgroup rw,cpuset 0 0\n\
                      cgroup /c/systemd cgroup rw,name=systemd 0 0\n";
        let controllers = [&CONTROLLERS[..], &OTHER_CONTROLLERS[..]].concat();
        let found = parse_mounts(mounts, &controllers);
        let names = found.iter().map(|hierarchy| match hierarchy {
            Hierarchy::V1 { controller, .. } => *controller,
            Hierarchy::V2(_) => "v2",
        });
        assert_eq!(names.collect::<Vec<_>>(), ["cpu", "cpuset", "name=systemd"]);
    }

    #[test]
    fn processes_move_out_of_a_cgroup_that_is_to_hand_controllers_down() {
        // Another process starts while the first one is moved.
        let processes = std::cell::Cell::new(2);
        let hand_down = || if processes.get() > 0 { Err(io::ErrorKind::ResourceBusy.into()) } else { Ok(()) };
        let move_away = || {
            processes.set(processes.get() - 1);
            Ok(())
        };
        until_free(hand_down, move_away).unwrap();
        let refused = until_free(|| Err(io::ErrorKind::PermissionDenied.into()), || panic!("nobody is to move"));
        assert_eq!(refused.unwrap_err().kind(), io::ErrorKind::PermissionDenied);
    }

    #[test]
    fn limits_are_written_in_each_version_s_words() {
        let wanted = Limits { memory_bytes: Some(1 << 20), cpus: Some(0.5) };
        let memory = Hierarchy::V1 { controller: "memory", mount: "/c".into() };
        assert_eq!(limits(&memory, &wanted), [("memory.limit_in_bytes", "1048576".to_owned())]);
        let cpu = Hierarchy::V1 { controller: "cpu", mount: "/c".into() };
        assert_eq!(limits(&cpu, &wanted)[1], ("cpu.cfs_quota_us", "50000".to_owned()));
    }
}
