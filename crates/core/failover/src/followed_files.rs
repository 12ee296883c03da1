//! Finds the files of its nodes that a service follows.

use std::path::{Path, PathBuf};

use crate::{Definition, Kind, Program};

const UNIT_FILES: &str = "/etc/systemd/system";
const OCF_AGENTS: &str = "/usr/lib/ocf/resource.d";

impl Definition {
    /// Whether the service has to restart when this file, tree or folder of software changes.
    pub fn follows(&self, changed: &str) -> bool {
        let changed = Path::new(changed);
        let mut named = self.files.iter().map(PathBuf::from).chain(self.program.named_paths());
        named.any(|path| path.parent().is_some() && (changed.starts_with(&path) || path.starts_with(changed)))
    }
}

impl Program {
    /// Whether the other program is this one with other files.
    pub fn differs_only_in_files(&self, other: &Self) -> bool {
        let mut same = other.clone();
        same.options.files_revision = self.options.files_revision;
        self != other && *self == same
    }

    fn named_paths(&self) -> Vec<PathBuf> {
        match &self.kind {
            Kind::Command { words } | Kind::Daemon { words, .. } => {
                let is_separator = |letter: char| letter.is_whitespace() || "\"'=;&|<>(),:".contains(letter);
                let parts = words.iter().flat_map(|word| word.split(is_separator));
                parts.filter(|part| part.starts_with('/')).chain(self.cwd.as_deref()).map(PathBuf::from).collect()
            }
            Kind::Unit { name } => [name.clone(), format!("{name}.d")].map(|it| Path::new(UNIT_FILES).join(it)).into(),
            Kind::Ocf { agent, .. } => vec![Path::new(OCF_AGENTS).join(agent.replace(':', "/"))],
            Kind::Container { .. } => {
                self.options.volumes.iter().filter_map(|volume| volume.split(':').next()).map(PathBuf::from).collect()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_follows_what_it_names_and_lists() {
        let words = ["sh", "-c", "cd /; exec '/opt/app/bin/run' --config=/etc/app/main.conf /srv/www"];
        let mut service = Definition::new(Kind::of_command(words.map(str::to_owned).into(), None));
        service.files.push("/etc/keys".to_owned());
        for path in ["/opt/app", "/etc/app/main.conf", "/srv/www/index.html", "/etc/keys/a"] {
            assert!(service.follows(path), "{path}");
        }
        for path in ["/etc/motd", "/etc/app/other.conf", "/opt/application", "/srv/www2"] {
            assert!(!service.follows(path), "{path}");
        }

        let unit = Definition::new(Kind::Unit { name: "db.service".to_owned() });
        assert!(unit.follows("/etc/systemd/system/db.service.d/limits.conf"));
        assert!(!unit.follows("/etc/systemd/system/web.service"));
    }
}
