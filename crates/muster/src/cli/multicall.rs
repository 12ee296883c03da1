//! Runs the program under other names, such as `serf`, by the name that it was called with.

use std::ffi::{OsStr, OsString};
use std::path::Path;

use muster_app::exit::ExitStatus;

use crate::providers::{REGISTRY, create_ec2_group};

/// One name per line. `muster compat setup-links` creates the links.
pub(crate) const NAMES: &[Name] = &[
    Name { word: "occopus-import", about: "store Occopus' node definitions", run: occopus },
    Name { word: "occopus-build", about: "build an Occopus infrastructure", run: occopus },
    Name { word: "occopus-scale", about: "change the number of instances", run: occopus },
    Name { word: "occopus-maintain", about: "monitor and repair an infrastructure", run: occopus },
    Name { word: "occopus-destroy", about: "remove an infrastructure", run: occopus },
    Name { word: "occopus-rest-service", about: "serve Occopus' REST interface", run: occopus },
    Name { word: "gislab-cluster", about: "Serf's command line, by the name that GIS.lab gives it", run: serf },
    Name { word: "serf", about: "Serf's command line", run: serf },
    Name { word: "sirikata-cluster", about: "the commands of sirikata-cluster", run: sirikata },
    Name { word: "sirikata-cluster.py", about: "the same, by the name of its script", run: sirikata },
];

#[derive(Debug)]
pub(crate) struct Name {
    pub(crate) word: &'static str,
    pub(crate) about: &'static str,
    /// Takes the name and the arguments after it. Starts its own runtime.
    pub(crate) run: fn(&str, Vec<OsString>) -> ExitStatus,
}

fn occopus(called: &str, words: Vec<OsString>) -> ExitStatus {
    muster_compat_occopus::run(called, words, REGISTRY)
}

fn sirikata(called: &str, words: Vec<OsString>) -> ExitStatus {
    muster_sirikata::run(called, words, create_ec2_group)
}

fn serf(called: &str, words: Vec<OsString>) -> ExitStatus {
    ExitStatus(muster_serf::run(called, words))
}

/// Finds the name that the program was called by, if it is not `muster`; `called` is the first word of the command line.
pub(crate) fn called(called: Option<&OsStr>) -> Option<&'static Name> {
    let file = Path::new(called?).file_name()?;
    NAMES.iter().find(|name| file == name.word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_the_last_part_of_a_path() {
        let name = |text: &str| called(Some(OsStr::new(text))).map(|name| name.word);
        assert_eq!(name("/usr/local/bin/occopus-import"), Some("occopus-import"));
        assert_eq!(name("occopus-import"), Some("occopus-import"));
        assert_eq!(name("/opt/occopus-import/muster"), None);
        assert_eq!(name("./sirikata-cluster.py"), Some("sirikata-cluster.py"));
        assert_eq!(name("muster"), None);
        assert_eq!(called(None).map(|name| name.word), None);
    }

    #[test]
    fn names_are_unique() {
        let mut names: Vec<&str> = NAMES.iter().map(|name| name.word).collect();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), NAMES.len());
        assert!(!names.contains(&"muster"));
    }
}
