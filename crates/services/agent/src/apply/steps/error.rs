//! Defines why a step can fail, with hints on what to do.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use muster_cloudinit::GrantKind;

use crate::apply::limit::format_duration;

#[derive(Debug, thiserror::Error)]
pub(crate) enum StepError {
    #[error("cannot write {}", path.display())]
    Write {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("cannot read {}", path.display())]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("{} is a folder", path.display())]
    Folder { path: PathBuf },
    #[error("{} is neither a file nor a folder", path.display())]
    Special { path: PathBuf },
    #[error("{} is a symbolic link that an unprivileged user may have created, so it is not followed", path.display())]
    Link { path: PathBuf },
    #[error("{} has other hard links, and an unprivileged user may have created this one", path.display())]
    Shared { path: PathBuf },
    #[error("{} is larger than {} MiB", path.display(), limit >> 20)]
    Large { path: PathBuf, limit: u64 },
    #[error("cannot store the output of the step")]
    Log(#[source] io::Error),
    #[error("cannot record the progress of the step")]
    Journal(#[source] io::Error),
    #[error("cannot run {program}")]
    Program {
        program: String,
        #[source]
        source: io::Error,
    },
    #[error(transparent)]
    Systemctl(#[from] muster_program::SystemctlError),
    /// The exit code is reported separately from the message.
    #[error("{program} failed")]
    Exit { program: String, code: i32 },
    #[error("there is no user `{user}`")]
    NoUser { user: String },
    #[error("there is no group `{group}`")]
    NoGroup { group: String },
    #[error("the user `{user}` has the id {found}, not {wanted}")]
    UserNumber { user: String, found: u32, wanted: u32 },
    #[error("another user has the id {uid}")]
    NumberInUse { uid: u32 },
    #[error("cannot look up `{name}`: {reason}")]
    Lookup { name: String, reason: String },
    #[error("`{name}` comes from a directory such as LDAP, so its {what} cannot be changed on the node")]
    Directory { name: String, what: &'static str },
    #[error("{point} is in use for {found}, which the cluster has not mounted")]
    MountInUse { point: String, found: String },
    #[error("a mount at {point} would hide {what}")]
    MountHides { point: String, what: String },
    #[error("the files in {point} exist only in memory, and another file system there would delete them")]
    FilesInMemory { point: String },
    #[error("the {account} is not created, because the directory `{service}` does not answer and may have it")]
    DirectoryDown { account: String, service: &'static str },
    #[error("cannot revoke the access of {user} ({kind}): {reason}")]
    Revoke { user: String, kind: GrantKind, reason: String },
    #[error("its `undo` {reason}")]
    Undo { reason: String },
    #[error("systemd cannot stop it")]
    UnitRuns,
    #[error("{unit} needs systemd, which this node does not run")]
    NoSystemd { unit: String },
    #[error("{unit} does not exist")]
    NoUnit { unit: String },
    #[error("{unit} does not start")]
    UnitFails { unit: String },
    #[error("{message}")]
    Checksum { message: String },
    #[error("the node cannot fetch {name}")]
    Unreachable { name: String },
    #[error("the node has a newer version of {package}")]
    UnplannedDowngrade { package: String },
    #[error("{name} does not have this commit")]
    NoCommit { name: String },
    #[error("the download does not fit on the disk of {}, which keeps a reserve", folder.display())]
    NoRoom { folder: PathBuf },
    #[error("the files do not fit on the disk of {}, which keeps a reserve", folder.display())]
    NoRoomForCopy { folder: PathBuf },
    #[error("the node lacks the content for {}, or its copy of it was damaged", path.display())]
    LostContent { path: PathBuf },
    #[error("the download is not unpacked")]
    Unpacking,
    #[error("the archive points outside its folder: {} is a link to {}", name.display(), target.display())]
    LinkOutside { name: PathBuf, target: PathBuf },
    #[error("{path} does not exist")]
    Missing { path: String },
    #[error("{} is binary or in UTF-16, so its lines cannot be changed", path.display())]
    NoText { path: PathBuf },
    #[error("in {path}, {reason}")]
    UnclearLines { path: String, reason: String },
    #[error("the validator of {path} rejects the new lines: {output}")]
    Rejected { path: String, output: String },
    #[error("its test has no result: it was killed, could not be started, or took more than a minute")]
    UnknownTest,
    #[error("with {cause}, it is longer than the 128 KiB that Linux passes to a program in one variable")]
    LongScript { cause: String },
    #[error("its command has succeeded, but its test still fails")]
    StillFails,
    #[error("{name} would be removed, which the file or the log-in to this host needs")]
    NeededPackage { name: String },
    #[error("a user can change {}, and root would run programs from there", path.display())]
    FolderOfUser { path: PathBuf },
    #[error("{} belongs to another account than the one that runs pip", path.display())]
    ForeignEnvironment { path: PathBuf },
    #[error("{path} has a part of this repository with another key, and apt refuses to work with both")]
    OtherSource { path: String },
    #[error("apt would remove {packages}, which the plan could not know")]
    UnplannedRemoval { packages: String },
    #[error("a package needs a database whose server has not started yet")]
    NeedsDaemons,
    #[error("sshd does not read {path}, so its settings would have no effect")]
    UnreadBySshd { path: String },
    #[error("there is no free user or group id")]
    NoNumber,
    #[error("another program holds the lock on the user database")]
    Locked,
    #[error("sudo does not accept the rules of `{user}`")]
    SudoRules { user: String },
    #[error("cannot set the host name to `{name}`")]
    HostName {
        name: String,
        #[source]
        source: io::Error,
    },
    #[error("there is no time zone `{zone}`")]
    Zone { zone: String },
    #[error("{packages} cannot be installed: this node's /usr is read-only")]
    UsrReadOnly { packages: String },
    #[error("{packages} cannot be installed: this node has no apt-get, dnf or yum")]
    NoPackageManager { packages: String },
    #[error(
        "{packages} cannot be installed: this node cannot reach the package servers, because it has no route to them"
    )]
    NoWayOut { packages: String, code: i32 },
    #[error("cannot change the power state")]
    Power(#[source] io::Error),
    #[error("the command {}", ending(*code))]
    Command { code: i32 },
    #[error("it did not finish within {} and was killed with all processes that it had started", format_duration(*timeout))]
    TimedOut { timeout: Duration },
    #[error("it was stopped because another document is to be applied")]
    Replaced,
    /// A mount that was retried after packages of the same document were installed.
    #[error("{step} failed again after the packages were installed: {reason}")]
    LateMount { step: String, reason: String },
}

/// Shells report signals as exit codes above 128.
fn ending(code: i32) -> String {
    match code {
        129..=192 => format!("was killed by signal {}", code - 128),
        _ => "failed".to_owned(),
    }
}

impl StepError {
    pub(crate) fn write(path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Write { path: path.to_owned(), source }
    }

    pub(crate) fn read(path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Read { path: path.to_owned(), source }
    }

    /// Names the place of a temporary folder, which no longer exists when the user reads the message.
    pub(crate) fn no_room(folder: &Path) -> Self {
        let lasting = folder.iter().take_while(|name| !name.as_encoded_bytes().starts_with(b".muster-"));
        Self::NoRoom { folder: lasting.collect() }
    }

    pub(crate) fn exit_code(&self) -> Option<i32> {
        match self {
            Self::Exit { code, .. } | Self::Command { code } | Self::NoWayOut { code, .. } => Some(*code),
            Self::Unreachable { .. } => Some(muster_cloudinit::Source::UNREACHABLE),
            _ => None,
        }
    }

    /// What to do next; empty if the message is sufficient.
    pub(crate) fn hint(&self) -> &'static str {
        match self {
            Self::NoUser { .. } | Self::NoGroup { .. } => {
                "correct the name; a file for a user created by the document needs `defer: true`"
            }
            Self::Write { source, .. } if source.kind() == io::ErrorKind::ReadOnlyFilesystem => {
                "this part of the node is read-only, like all of /usr on the image `host`: write to /etc, /opt, /var, /home or /srv; \
                 if a disk has become read-only, `muster status` names it"
            }
            Self::Lookup { .. } => "check that the node reaches its directory: `getent passwd NAME`",
            Self::Directory { .. } => "change it in the directory, or remove it from the file",
            Self::MountInUse { .. } => "use another mount point, or unmount it and remove its line from /etc/fstab",
            Self::MountHides { .. } => {
                "stop the programs that use the folder and rename it, or use another mount point; \
                 if the folder is immutable, run `chattr -i` on it first"
            }
            Self::FilesInMemory { .. } => "move or delete them first",
            Self::DirectoryDown { .. } => "start its service and its server, or remove it from /etc/nsswitch.conf",
            Self::Special { .. } => "pipes, sockets and devices cannot be written; remove it, or use another path",
            Self::Link { .. } => "use the path that it points to, or replace it with a folder or file",
            Self::Shared { .. } => "remove this link, or replace it with a copy of the file",
            Self::UserNumber { .. } => "remove `uid`, or replace the node: existing files belong to the old id",
            Self::NumberInUse { .. } => "choose another `uid`",
            Self::SudoRules { .. } => "write rules as in sudoers, without the user: ALL=(ALL) NOPASSWD:ALL",
            Self::Zone { .. } => {
                "use a name from /usr/share/zoneinfo, such as Europe/Budapest; the node may not have tzdata installed"
            }
            Self::UsrReadOnly { .. } => {
                "install them on the host, whose /usr the node uses, or choose another image for the node"
            }
            Self::NoWayOut { .. } => {
                "run `muster up` again, whose plan offers the servers that this machine can reach; if Muster builds the \
                 node's image, `muster up --replace` creates a new node that has the packages"
            }
            Self::NoPackageManager { .. } => "install them yourself, or use an image that contains them",
            Self::Exit { .. } | Self::Unreachable { .. } | Self::Unpacking | Self::StillFails => {
                "see its output for the reason"
            }
            Self::LongScript { .. } => "put that text into a file, and read or run it from there",
            Self::Missing { .. } => "add the package that brings it, or create it with `content` or `folder: true`",
            Self::UnclearLines { .. } => "narrow `match`, or add `section` or `before`",
            Self::FolderOfUser { .. } => {
                "give the entry that user as its `owner`, or put it into a folder of root, such as /opt"
            }
            Self::ForeignEnvironment { .. } => "give the environment another path, or change its owner with `chown -R`",
            Self::TimedOut { .. } => {
                "set a longer `timeout` if it needs more time; run programs that never end as a service or in the background"
            }
            Self::UnreadBySshd { .. } => {
                "begin /etc/ssh/sshd_config with `Include /etc/ssh/sshd_config.d/*.conf`, or edit that file with `lines`"
            }
            Self::NoSystemd { .. } => "use an image such as debian-12",
            Self::NoUnit { .. } => "correct its name, or add its package or its unit file",
            Self::OtherSource { .. } => "add the missing components there, or remove that entry",
            Self::UnplannedRemoval { .. } | Self::UnplannedDowngrade { .. } => {
                "the next plan names that, so run `muster up` again if it is intended"
            }
            Self::NoRoom { .. } => {
                "make room there: the node needs it for the download in /var/lib/muster, and again for the installed files"
            }
            Self::NoRoomForCopy { .. } => {
                "make room there: the node needs it for the files, and in /var/lib for backups of those that they replace"
            }
            Self::LostContent { .. } => "run `muster up`, which sends it again",
            Self::Locked => "check which program holds /etc/.pwd.lock, then try again",
            _ => "",
        }
    }

    /// The error with its causes and the hint, in one line.
    pub(crate) fn one_line(&self) -> String {
        let hint = self.hint();
        let chain = muster_stdx::chain(self);
        if hint.is_empty() { chain } else { format!("{chain} (hint: {hint})") }
    }
}
