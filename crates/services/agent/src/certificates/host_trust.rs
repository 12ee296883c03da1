//! Keeps a host's own SSH CAs and revoked keys in force. sshd reads one file of each, so ours contain theirs.

use std::io;
use std::path::Path;
use std::time::Duration;

use muster_program::{Program, command};

use super::files;
use super::sshd::REVOKED_KEYS;
use crate::resources::sshd_settings::{self, Setting};

const SSHD_LIMIT: Duration = Duration::from_mins(1);
const AUTHORITIES: (&str, &str) = ("trustedusercakeys", "user_ca.pub");
const REVOCATIONS: (&str, &str) = ("revokedkeys", REVOKED_KEYS);

/// The contents of the files that sshd would use without our settings.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct HostTrust {
    pub(super) authorities: Vec<u8>,
    pub(super) revocations: Vec<u8>,
}

impl HostTrust {
    pub(super) fn read(root: &Path) -> io::Result<Self> {
        let settings = sshd_settings::read(root);
        let content = |(keyword, _)| {
            let named = settings.iter().filter(|it| it.keyword == keyword && !it.is_conditional);
            let paths = named.filter_map(|it| Some(root.join(it.arguments.first()?.trim_start_matches('/'))));
            match paths.into_iter().find(|path| !files::is_ours(path)).map(fs_err::read) {
                Some(Err(error)) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
                content => content.unwrap_or(Ok(Vec::new())),
            }
        };
        Ok(Self { authorities: content(AUTHORITIES)?, revocations: content(REVOCATIONS)? })
    }
}

/// Whether the settings of sshd name a file in this folder.
pub(super) fn is_in_use(root: &Path, path: &str) -> bool {
    let names_folder = |setting: &Setting| setting.arguments.iter().any(|file| Path::new(file).starts_with(path));
    sshd_settings::read(root).iter().any(|setting| !setting.keyword.starts_with('#') && names_folder(setting))
}

/// Asks sshd whether an earlier setting overrides one of those in this folder.
pub(super) fn overridden(root: &Path, path: &str) -> Option<String> {
    let settings = sshd_settings::read(root);
    let own = Path::new(path).join("sshd.conf");
    settings.iter().find(|setting| setting.file == own && !setting.is_conditional)?;

    let script = muster_cloudinit::host::script("sshd_settings");
    let answer = Program::new(command("/bin/sh", &["-c", &script]), SSHD_LIMIT).run_blocking();
    let answer = answer.map(|finished| finished.text()).unwrap_or_default();
    [REVOCATIONS, AUTHORITIES].into_iter().find_map(|(keyword, name)| {
        let first = settings.iter().find(|setting| setting.keyword == keyword && !setting.is_conditional)?;
        let answered = answer.lines().find_map(|line| line.strip_prefix(keyword)).map(str::trim);
        let used = answered.or(first.arguments.first().map(String::as_str))?;
        let origin = first.file.display();
        (used != format!("{path}/{name}")).then(|| {
            format!("sshd uses {used} instead of {path}/{name}; include this folder before that line of {origin}")
        })
    })
}
