//! Puts the steps of a document into their order. It is fixed; a step moves only if another one would hide or spoil its result.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};

use crate::access::lists_rights;
use crate::draft::Draft;
use crate::kinds::file::FileStep;
use crate::kinds::{Position, StepKind};
use crate::{Folder, Link, Mount, Purpose, Step, User};

/// Mounts, new accounts or package managers read the files whose paths begin with one of these.
const READ_EARLY: [&str; 22] = [
    "/etc/adduser",
    "/etc/apt/",
    "/etc/ca-certificates",
    "/etc/crypttab",
    "/etc/default/useradd",
    "/etc/dnf/",
    "/etc/dpkg/",
    "/etc/environment",
    "/etc/fstab",
    "/etc/gai.conf",
    "/etc/group",
    "/etc/hosts",
    "/etc/login.defs",
    "/etc/modprobe",
    "/etc/nsswitch.conf",
    "/etc/passwd",
    "/etc/pki/",
    "/etc/resolv.conf",
    "/etc/shadow",
    "/etc/skel/",
    "/etc/ssl/",
    "/etc/yum",
];

/// These files of `/etc` also precede the packages.
const BEFORE_PACKAGES: [&str; 35] = [
    // The scripts of packages read them.
    "/etc/dbconfig-common/",
    "/etc/debconf.conf",
    "/etc/default/grub",
    "/etc/default/locale",
    "/etc/dkms/",
    "/etc/dracut",
    "/etc/hostname",
    "/etc/initramfs-tools/",
    "/etc/kernel",
    "/etc/locale",
    "/etc/localtime",
    "/etc/mailname",
    "/etc/needrestart/",
    "/etc/postgresql-common/createcluster",
    "/etc/rpm/",
    "/etc/sysusers.d/",
    "/etc/timezone",
    // Accounts and mounts need them.
    "/etc/ceph/",
    "/etc/davfs2/",
    "/etc/fuse.conf",
    "/etc/idmapd.conf",
    "/etc/iscsi/",
    "/etc/krb5",
    "/etc/multipath",
    "/etc/nfs.conf",
    "/etc/nfsmount.conf",
    "/etc/nscd.conf",
    "/etc/nslcd.conf",
    "/etc/sssd/",
    "/etc/subgid",
    "/etc/subuid",
    // They belong to what runs already.
    "/etc/dbus-1/",
    "/etc/muster/",
    "/etc/ssh/",
    "/etc/systemd/",
];

/// Where the steps of `write_files`, and those for packages, are among the steps of cloud-config.
pub(super) struct Sections {
    pub(super) files: Range<usize>,
    pub(super) packages: Range<usize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    BootCommands,
    Files,
    Mounts,
    FilesOnMounts,
    Accounts,
    FilesInHomes,
    Repositories,
    Packages,
    SinglePackages,
    MountsOfHomes,
    DeferredAccounts,
    DeferredMounts,
    FoldersAndLinks,
    DependentFiles,
    DeferredFiles,
    Commands,
    List,
}

/// What decides the ranks of files and mounts.
struct Layout<'a> {
    sections: &'a Sections,
    drafts: &'a [Draft],
    /// The accounts of each home, with whether they are deferred.
    homes: BTreeMap<PathBuf, Vec<(&'a User, bool)>>,
    mounts: Vec<(&'a Mount, Rank)>,
    folders_and_links: BTreeSet<&'a Path>,
    whole_files: BTreeSet<&'a String>,
    installs_packages: bool,
}

pub(super) fn arrange(mut drafts: Vec<Draft>, sections: &Sections, list: Vec<Draft>) -> Vec<Draft> {
    note_holds(&mut drafts, &list);
    let list = super::list_order::arrange(list);
    let layout = Layout::new(&drafts, sections, &list);
    let listed = list.iter().map(|draft| layout.rank_of_copy(draft).unwrap_or_else(|| rank_of_listed(draft)));
    let ranks: Vec<Rank> = (0..drafts.len()).map(|at| layout.rank(at)).chain(listed).collect();

    let mut ranked: Vec<(Rank, Draft)> = ranks.into_iter().zip(drafts.into_iter().chain(list)).collect();
    ranked.sort_by_key(|(rank, draft)| {
        let path = match &draft.kind {
            StepKind::Mount(mount) if *rank != Rank::Mounts => Some(&mount.point),
            kind => folder_or_link(kind),
        };
        (*rank, path.map(|path| path.matches('/').count()))
    });
    ranked.into_iter().map(|(_, draft)| draft).collect()
}

/// The files in `/etc` that move behind the packages, since a package does not set itself up if it finds settings in its place.
/// They move when the steps have their hashes: the hash of a unit or reload depends on the order of its files, and nodes store it.
pub(crate) struct Settings {
    /// For each step, the position of the step behind which it moves, or else its own.
    positions: Vec<usize>,
}

impl Settings {
    pub(crate) fn among(drafts: &[Draft]) -> Self {
        let last = last_early_installation(drafts);
        let installations = installations_by_name(drafts);
        let undeferred = drafts.iter().filter(|draft| draft.is_deferred == Some(false));
        let undeferred: BTreeSet<&String> = undeferred.filter_map(|draft| draft.kind.place()).collect();
        let mounts: Vec<&Mount> = drafts
            .iter()
            .filter_map(|draft| if let StepKind::Mount(mount) = &draft.kind { Some(mount) } else { None })
            .collect();

        let may_move = |path: &&String| {
            let folder = format!("{path}/");
            let is_needed = |start: &&str| folder.starts_with(start) || start.starts_with(&folder);
            path.starts_with("/etc/")
                && !READ_EARLY.iter().chain(&BEFORE_PACKAGES).any(is_needed)
                && !mounts.iter().any(|mount| is_read_by(mount, path))
                && !undeferred.contains(path)
                // Access must end even if the packages fail.
                && !lists_rights(path)
        };
        let position = |(at, draft): (usize, &Draft)| {
            let Some(path) = draft.kind.place().filter(may_move) else { return at };
            let own_package = installations.get(software_name(path)).copied().unwrap_or_default();
            at.max(last).max(own_package)
        };
        Self { positions: drafts.iter().enumerate().map(position).collect() }
    }

    pub(crate) fn move_behind_packages(self, steps: Vec<Step>) -> Vec<Step> {
        let mut placed: Vec<_> = self.positions.into_iter().enumerate().zip(steps).collect();
        placed.sort_by_key(|((at, position), _)| (*position, at != position));
        placed.into_iter().map(|(_, step)| step).collect()
    }
}

/// The position of the last installation before the first step that may need the files: the packages, or a recipe's repository.
fn last_early_installation(drafts: &[Draft]) -> usize {
    let is_early = |draft: &Draft| match &draft.kind {
        StepKind::Repository(repository) => repository.is_first,
        kind => matches!(kind, StepKind::Packages(_) | StepKind::PackageFile(_)),
    };
    let mut last = drafts.iter().rposition(is_early).unwrap_or_default();
    for (at, draft) in drafts.iter().enumerate().skip(last + 1) {
        match &draft.kind {
            StepKind::Repository(repository) if repository.packages.trim().is_empty() => {}
            StepKind::Repository(_) => last = at,
            StepKind::Lines(_) | StepKind::Attributes(_) => break,
            kind if kind.declared().purpose() >= Purpose::Command => break,
            _ => {}
        }
    }
    last
}

/// The step that first installs a package of each name, unless an earlier step uses the files or the unit of that name. Only these
/// files wait for a repository that follows commands or units.
fn installations_by_name(drafts: &[Draft]) -> BTreeMap<String, usize> {
    let mut installations = BTreeMap::new();
    let mut used = BTreeSet::new();
    for (at, draft) in drafts.iter().enumerate() {
        let mut uses = draft.kind.watcher().map(|watcher| watcher.files).unwrap_or_default();
        let mut packages = Vec::new();
        match &draft.kind {
            StepKind::Packages(list) => packages.extend(list.packages.iter().map(|package| package.name.as_str())),
            StepKind::Repository(repository) => packages.extend(repository.packages.split_whitespace()),
            StepKind::Lines(lines) => uses.push(lines.path.clone()),
            StepKind::Attributes(attributes) => uses.push(attributes.path.clone()),
            StepKind::Unit(unit) => uses.push(unit.name.clone()),
            _ => {}
        }
        if uses.iter().any(|path| Path::new("/etc/default").starts_with(path)) {
            break;
        }
        used.extend(uses.iter().map(|text| software_name(text).to_owned()));
        for name in packages.into_iter().map(software_name).filter(|name| !name.is_empty() && !used.contains(*name)) {
            installations.entry(name.to_owned()).or_insert(at);
        }
    }
    installations
}

/// The first word of a package, a unit, or a path in `/etc`: `postgresql` for `postgresql-17` and `/etc/postgresql/17`.
fn software_name(text: &str) -> &str {
    let rest = ["/etc/default/", "/etc/"].iter().find_map(|folder| text.strip_prefix(folder)).unwrap_or(text);
    rest.split(|c: char| !c.is_ascii_alphabetic()).next().unwrap_or_default()
}

fn is_read_by(mount: &Mount, path: &str) -> bool {
    mount.device == path || mount.options.contains(path)
}

fn rank_of_listed(draft: &Draft) -> Rank {
    match draft.kind.position() {
        Position::WithFiles => Rank::DeferredFiles,
        Position::BeforePackages => Rank::Repositories,
        Position::AfterPackages => Rank::SinglePackages,
        Position::BeforeFiles => Rank::FoldersAndLinks,
        Position::InList | Position::After(_) => Rank::List,
    }
}

fn folder_or_link(kind: &StepKind) -> Option<&String> {
    match kind {
        StepKind::Folder(Folder(folder)) => Some(&folder.path),
        StepKind::Link(Link { path, .. }) => Some(path),
        _ => None,
    }
}

fn note_holds(drafts: &mut [Draft], list: &[Draft]) {
    for draft in drafts {
        if let StepKind::Packages(packages) = &mut draft.kind {
            let name = |draft: &Draft| {
                if let StepKind::PackageHold(hold) = &draft.kind { Some(hold.name.clone()) } else { None }
            };
            packages.held = list.iter().filter_map(name).collect();
        }
    }
}

impl<'a> Layout<'a> {
    fn new(drafts: &'a [Draft], sections: &'a Sections, list: &'a [Draft]) -> Self {
        let mut homes: BTreeMap<PathBuf, Vec<(&User, bool)>> = BTreeMap::new();
        let mut whole_files = BTreeSet::new();
        for draft in drafts {
            match &draft.kind {
                StepKind::User(user) if user.create_home => {
                    let home = user.home.clone().unwrap_or_else(|| format!("/home/{}", user.name));
                    homes.entry(home.into()).or_default().push((user, draft.is_deferred == Some(true)));
                }
                StepKind::File(file) if !file.append => whole_files.extend([&file.path]),
                _ => {}
            }
        }
        let installs = |draft: &Draft| {
            matches!(draft.kind, StepKind::Packages(_)) || rank_of_listed(draft) <= Rank::SinglePackages
        };
        let mut layout = Self {
            sections,
            drafts,
            homes,
            whole_files,
            mounts: Vec::new(),
            folders_and_links: list.iter().filter_map(|draft| folder_or_link(&draft.kind)).map(Path::new).collect(),
            installs_packages: drafts.iter().chain(list).any(installs),
        };
        for (at, draft) in drafts.iter().enumerate() {
            if let StepKind::Mount(mount) = &draft.kind {
                layout.mounts.push((mount, layout.rank(at)));
            }
        }
        layout
    }

    fn rank(&self, at: usize) -> Rank {
        let Sections { files, packages } = self.sections;
        let draft = &self.drafts[at];
        match (&draft.kind, draft.is_deferred) {
            _ if at < files.start => Rank::BootCommands,
            _ if at >= packages.end => Rank::Commands,
            _ if at >= packages.start => Rank::Packages,
            (StepKind::File(_), Some(true)) => Rank::DeferredFiles,
            (StepKind::File(file), is_deferred) if at < files.end => {
                self.rank_of_file(&file.path, is_deferred.is_none(), self.may_extend_package(file))
            }
            (StepKind::Mount(mount), Some(true)) => self.rank_of_file_system(mount),
            (StepKind::Mount(_), _) => Rank::Mounts,
            (_, Some(true)) => Rank::DeferredAccounts,
            _ => Rank::Accounts,
        }
    }

    /// A file system must not hide a new home, or the data that a package has just created.
    fn rank_of_file_system(&self, mount: &Mount) -> Rank {
        let mut homes =
            self.homes.iter().filter(|(home, _)| home.starts_with(&mount.point)).flat_map(|(_, users)| users);
        let is_needed_early =
            Path::new(&mount.point).starts_with("/var") || homes.clone().any(|(_, is_deferred)| !is_deferred);
        // What it mounts may be on another file system.
        let is_bound =
            mount.device.starts_with('/') && !mount.device.starts_with("/dev/") && !mount.device.starts_with("//");
        let has_bound = |draft: &Draft| matches!(&draft.kind, StepKind::Mount(other) if other.point != mount.point && Path::new(&other.device).starts_with(&mount.point));
        if is_needed_early || !is_bound && self.drafts.iter().any(has_bound) {
            Rank::Mounts
        } else if homes.next().is_some() {
            Rank::MountsOfHomes
        } else {
            Rank::DeferredMounts
        }
    }

    /// A tree also waits for the mounts and homes in it. `None` for other steps, and for a deferred copy.
    fn rank_of_copy(&self, draft: &Draft) -> Option<Rank> {
        let StepKind::Copy(copy) = &draft.kind else { return None };
        let may_wait = match draft.is_deferred {
            Some(true) => return None,
            is_deferred => is_deferred.is_none(),
        };
        if !copy.is_tree() {
            return Some(self.rank_of_file(&copy.path, may_wait, false));
        }
        let mounts = self.mounts.iter().map(|(mount, _)| Path::new(&mount.point));
        let places = mounts.chain(self.homes.keys().map(PathBuf::as_path)).chain([Path::new(&copy.path)]);
        let inside = places.filter(|place| place.starts_with(&copy.path));
        inside.map(|folder| self.rank_of_file(&folder.join("file").to_string_lossy(), may_wait, false)).max()
    }

    fn rank_of_file(&self, path: &str, may_wait: bool, may_extend_package: bool) -> Rank {
        if self.mounts.iter().any(|(mount, _)| is_read_by(mount, path)) {
            return Rank::Files;
        }
        let folder = Path::new(path).parent().unwrap_or(Path::new("/"));
        let mounts = self.mounts.iter().filter(|(mount, _)| mount.point != "/" && folder.starts_with(&mount.point));
        let mut ranks: Vec<Rank> = mounts
            .map(|(_, rank)| if *rank == Rank::Mounts { Rank::FilesOnMounts } else { Rank::DependentFiles })
            .collect();

        if may_wait && !READ_EARLY.iter().any(|start| path.starts_with(start)) {
            for (user, is_deferred) in folder.ancestors().filter_map(|above| self.homes.get(above)).flatten() {
                // The account's own keys are added to such a file.
                if user.ssh_authorized_keys.is_empty() || !path.ends_with("/authorized_keys") {
                    ranks.push(if *is_deferred { Rank::DependentFiles } else { Rank::FilesInHomes });
                }
            }
            if may_extend_package || folder.ancestors().any(|above| self.folders_and_links.contains(above)) {
                ranks.push(Rank::DependentFiles);
            }
        }
        ranks.into_iter().max().unwrap_or(Rank::Files)
    }

    /// A package does not install its settings if a file is in their place.
    fn may_extend_package(&self, file: &FileStep) -> bool {
        file.append
            && self.installs_packages
            && file.path.starts_with("/etc/")
            && !self.whole_files.contains(&file.path)
    }
}
