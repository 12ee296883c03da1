//! Writes the cluster file of a story, and says what a node with that file must have.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use muster_cloudinit::GrantKind;
use muster_engine::compile::{Compiled, Options, Source, compile};
use muster_files::Disk;
use muster_provider::Factory;
use muster_provider::fake::{FakeCloud, FakeFactory};
use muster_types::NodeName;
use serde_json::{Value, json};

use crate::support::system::{Defect, System};

pub(super) const CLUSTER: &str = "demo";
const SETTINGS: &str = "/etc/app.conf";
const EXTRA: &str = "/etc/extra";
const LOGINS: &str = "/etc/htpasswd";
const KEY_PREFIX: &str = "ssh-ed25519 AAAA";
const LOGIN_PREFIX: &str = "ben:";

/// What no edit changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Layout {
    pub(super) db: usize,
    pub(super) web: usize,
    pub(super) web_needs_db: bool,
    pub(super) batch_max: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Group {
    Db,
    Web,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Access {
    Key(usize),
    Sudo,
    Membership,
    /// A line of an htpasswd file.
    Login(usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Edit {
    /// New settings that work.
    Good(Group),
    /// New settings that fail on the node with this number, and on all higher ones.
    Bad(Group, Defect, usize),
    /// Adds or removes a second file.
    ToggleFile(Group),
    /// Gives or ends this access in the group `web`.
    ToggleAccess(Access),
    RemoveUser,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct File {
    pub(super) layout: Layout,
    is_on_hosts: bool,
    settings: BTreeMap<Group, String>,
    with_extra: BTreeSet<Group>,
    access: BTreeSet<Access>,
}

/// The files of a node that give no access, keyed by path.
pub(super) type Content = BTreeMap<String, String>;

impl Group {
    pub(super) const ALL: [Self; 2] = [Self::Db, Self::Web];

    pub(super) fn of(node: &NodeName) -> Self {
        Self::ALL.into_iter().find(|group| node.as_str().starts_with(group.name())).unwrap()
    }

    pub(super) fn node(self, number: usize) -> NodeName {
        crate::support::name(&format!("{}-{number}", self.name()))
    }

    fn name(self) -> &'static str {
        match self {
            Self::Db => "db",
            Self::Web => "web",
        }
    }
}

impl Layout {
    pub(super) fn count(self, group: Group) -> usize {
        match group {
            Group::Db => self.db,
            Group::Web => self.web,
        }
    }
}

impl File {
    pub(super) fn new(layout: Layout, access: &[Access], is_on_hosts: bool) -> Self {
        let settings = Group::ALL.map(|group| (group, "revision 0".to_owned())).into();
        Self { layout, is_on_hosts, settings, with_extra: BTreeSet::new(), access: access.iter().copied().collect() }
    }

    pub(super) fn edit(&mut self, edit: Edit, revision: usize) {
        match edit {
            Edit::Good(group) => drop(self.settings.insert(group, format!("revision {revision}"))),
            Edit::Bad(group, defect, first) => {
                let nodes = (first..=self.layout.count(group)).map(|number| group.node(number));
                let defects: String = nodes.map(|node| defect.setting(node.as_str())).collect();
                self.settings.insert(group, format!("revision {revision} {defects}"));
            }
            Edit::ToggleFile(group) => self.with_extra = &self.with_extra ^ &BTreeSet::from([group]),
            Edit::ToggleAccess(access) => self.access = &self.access ^ &BTreeSet::from([access]),
            Edit::RemoveUser => self.access.retain(|access| matches!(access, Access::Login(_))),
        }
    }

    /// The groups whose settings fail on some node.
    pub(super) fn bad_groups(&self) -> Vec<Group> {
        Group::ALL.into_iter().filter(|group| self.settings[group].contains('(')).collect()
    }

    pub(super) fn content(&self, group: Group) -> Content {
        let mut content = Content::from([(SETTINGS.to_owned(), self.settings[&group].clone())]);
        if self.with_extra.contains(&group) {
            content.insert(EXTRA.to_owned(), "extra".to_owned());
        }
        content
    }

    pub(super) fn access(&self, group: Group) -> BTreeSet<Access> {
        if group == Group::Web { self.access.clone() } else { BTreeSet::new() }
    }

    pub(super) fn is_in_effect_on(&self, system: &System) -> bool {
        let group = Group::of(&system.node);
        content_of(system) == self.content(group)
            && system.loaded.get(SETTINGS) == self.settings.get(&group)
            && access_of(system) == self.access(group)
    }

    pub(super) fn compile(&self, cloud: &FakeCloud) -> Compiled {
        let present = Group::ALL.into_iter().filter(|group| self.layout.count(*group) > 0);
        let groups: BTreeMap<&str, Value> = present.map(|group| (group.name(), self.group(group))).collect();
        let text = json!({ "cluster": CLUSTER, "provider": "fake", "groups": groups }).to_string();

        let source = Source { path: "cluster.yaml".to_owned(), text: text.into_bytes(), folder: "/nonexistent".into() };
        let factories: [Arc<dyn Factory>; 1] = [Arc::new(FakeFactory::new(cloud))];
        let options = Options {
            provider: None,
            image: None,
            name: None,
            agent: None,
            profiles: &[],
            factories: &factories,
            files: &Disk::within(None),
        };
        compile(source, &options).unwrap_or_else(|rejected| {
            panic!("{}", muster_doc::report(&rejected.diagnostics, &rejected.sources, false, 100))
        })
    }

    fn group(&self, group: Group) -> Value {
        let mut files = self.content(group);
        let mut user: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for access in self.access(group) {
            match access {
                Access::Key(number) => {
                    user.entry("ssh_authorized_keys").or_default().push(format!("{KEY_PREFIX}{number}"));
                }
                Access::Sudo => user.entry("sudo").or_default().push("ALL=(ALL) NOPASSWD: ALL".to_owned()),
                Access::Membership => user.entry("groups").or_default().push("staff".to_owned()),
                Access::Login(number) => {
                    let line = format!("{LOGIN_PREFIX}{number}\n");
                    files.entry(LOGINS.to_owned()).or_default().push_str(&line);
                }
            }
        }

        let mut value = json!({
            "count": self.layout.count(group),
            "rollout": { "batch_max": self.layout.batch_max },
            "files": files,
            "cloud_init": { "muster": { "reload": [{ "name": "app", "files": [SETTINGS], "command": "load" }] } },
            "health": { "command": "check", "timeout": "10s" },
        });
        if self.is_on_hosts {
            // The engine knows an existing host by this setting of its provider.
            value["fake"] = json!({ "host": { "address": group.name() } });
        }
        if !user.is_empty() {
            value["cloud_init"]["users"] = json!([user]);
            value["cloud_init"]["users"][0]["name"] = json!("anna");
        }
        if group == Group::Web && self.layout.web_needs_db && self.layout.db > 0 {
            value["needs"] = json!([Group::Db.name()]);
        }
        value
    }
}

pub(super) fn content_of(system: &System) -> Content {
    let mut content = system.files.clone();
    content.remove(LOGINS);
    content
}

pub(super) fn access_of(system: &System) -> BTreeSet<Access> {
    let number = |text: &str, prefix: &str| text.strip_prefix(prefix).unwrap().parse::<usize>().unwrap();
    let of_user = system.rights.iter().filter(|right| right.grant.kind != GrantKind::Account).map(|right| match &right
        .grant
        .kind
    {
        GrantKind::Keys => Access::Key(number(right.key.as_ref().unwrap(), KEY_PREFIX)),
        GrantKind::Sudo => Access::Sudo,
        GrantKind::Group(_) => Access::Membership,
        GrantKind::Password | GrantKind::Account => panic!("no file gives {right:?}"),
    });
    let lines = system.files.get(LOGINS).into_iter().flat_map(|content| content.lines());
    of_user.chain(lines.map(|line| Access::Login(number(line, LOGIN_PREFIX)))).collect()
}
