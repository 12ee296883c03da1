//! Reads the section `backup` of cluster files.

mod schema;
mod target;

use jiff::civil::Time;
use muster_doc::read::{Field, Findings, MapReader, Read};
use muster_doc::{Diagnostic, Span, Spanned, codes, suggest};
use muster_spec::{ClusterSpec, GroupSpec, Section};
use serde_json::Value;

use crate::{Keep, SERVER_PORT, Schedule};
pub use target::Target;

/// `None` if the file has no such section.
#[derive(Debug, Default)]
pub struct BackupSection(pub Option<Settings>);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    pub target: Target,
    /// The position of `to`.
    pub span: Span,
    /// The name of a secret.
    pub password: String,
    pub schedule: Schedule,
    pub keep: Keep,
    /// The path of restic on the nodes, if it is not that of the distribution.
    pub program: Option<String>,
}

struct TimeOfDay(Time);

impl Section for BackupSection {
    const KEY: &'static str = "backup";

    fn read(field: &Field<'_>, out: &mut Findings) -> Self {
        let Some(mut map) = MapReader::new(field.tree, "`backup`", out) else { return Self::default() };
        let target = Target::read(&mut map, out);
        let password = map.required("password", "name a secret, as in `password: vault`", out);
        let times: Vec<TimeOfDay> = map.list("at", true, out);
        let keep = map.optional("keep", out).unwrap_or_default();
        let program = map.optional("program", out);
        map.finish(out);

        let schedule = Schedule::new(times.into_iter().map(|time| time.0).collect());
        Self(target.zip(password).map(|(Spanned { value: target, span }, password)| Settings {
            target,
            span,
            password,
            schedule,
            keep,
            program,
        }))
    }

    fn schema() -> Value {
        schema::backup()
    }
}

impl BackupSection {
    /// The port that a group needs because one of its nodes stores the backups.
    pub fn port_of(spec: &ClusterSpec, group: &GroupSpec) -> Option<u16> {
        let Target::Node { node, .. } = spec.section::<Self>().0?.target else { return None };
        (spec.group_of(&node)?.name == group.name).then_some(SERVER_PORT)
    }

    /// Reports secrets and nodes that the file lacks.
    pub fn check(spec: &ClusterSpec) -> Vec<Diagnostic> {
        let Some(section) = spec.blocks.get(Self::KEY) else { return Vec::new() };
        let known: Vec<&str> = spec.secrets.iter().map(|secret| secret.name.value.as_str()).collect();
        let mut found = Vec::new();
        for key in ["password", "key", "access_key", "secret_key"] {
            let Some(tree) = section.get(key) else { continue };
            let Some(name) = tree.as_str().filter(|name| !known.contains(name)) else { continue };
            // The text may be a password, so only the excerpt of the file shows it.
            let message = format!("`{key}` needs the name of a secret, and `secrets` has none of this name");
            let hint = match suggest::closest(name, known.iter().copied()) {
                Some(closest) => format!("did you mean `{closest}`?"),
                None => "define one, as in `secrets: { vault: env:VAULT }`, and write its name here".to_owned(),
            };
            found.push(Diagnostic::error(codes::READ_CHOICE, message, hint).at(tree.span, "not a secret of the file"));
        }

        if let Some(Settings { target: Target::Node { node, .. }, span, .. }) = spec.section::<Self>().0 {
            let groups = spec.groups.iter();
            let nodes: Vec<_> = groups.flat_map(|group| group.first_nodes(group.population.bounds().min)).collect();
            if !nodes.contains(&node) {
                let names: Vec<&str> = nodes.iter().map(muster_types::NodeName::as_str).collect();
                let hint = suggest::hint(node.as_str(), &names, "node");
                let message = format!("`{node}` is not a node that this cluster always has");
                found.push(Diagnostic::error(codes::READ_CHOICE, message, hint).at(span, "no such node"));
            }
        }
        found
    }
}

impl Read for TimeOfDay {
    fn read(field: &Field<'_>, out: &mut Findings) -> Option<Self> {
        let text = String::read(field, out)?;
        let numbers = text.trim().split_once(':').filter(|(_, minute)| minute.len() == 2);
        let time = numbers.and_then(|(hour, minute)| Time::new(hour.parse().ok()?, minute.parse().ok()?, 0, 0).ok());
        if time.is_none() {
            field.wrong("a time of day", "write it as in `\"02:30\"`", out);
        }
        time.map(Self)
    }
}

impl Read for Keep {
    fn read(field: &Field<'_>, out: &mut Findings) -> Option<Self> {
        let mut map = MapReader::new(field.tree, "`keep`", out)?;
        let [last, daily, weekly, monthly, yearly] =
            ["last", "daily", "weekly", "monthly", "yearly"].map(|key| map.optional(key, out).unwrap_or_default());
        let keep = Self { last, daily, weekly, monthly, yearly };
        if [last, daily, weekly, monthly, yearly] == [0; 5] {
            map.missing("daily", "say how many backups to keep, as in `keep: { daily: 14, monthly: 6 }`", out);
        }
        map.finish(out);
        Some(keep)
    }
}
