//! Places commands under the commands that group them, as in `muster gossip keys`.

use clap::{ArgMatches, Command};

use crate::commands::{self, LISTED, PARSERS};
use crate::declaration::Section;

/// A command that only has other commands below it.
pub(super) struct Group {
    pub(super) name: &'static str,
    pub(super) section: Section,
    about: &'static str,
    examples: &'static str,
}

pub(super) const GROUPS: [Group; 4] = [
    Group {
        name: "file",
        section: Section::Files(2),
        about: "Render, format and convert cluster files, and print their schema",
        examples: "muster file fmt --check\n  muster file render --node web-1",
    },
    Group {
        name: "gossip",
        section: Section::UseNodes(5),
        about: "Show members as the nodes see them, and send events and queries",
        examples: "muster gossip members\n  muster gossip event deploy v2 --nodes @web",
    },
    Group {
        name: "state",
        section: Section::Manage(5),
        about: "Back up, restore, recover and move the state of clusters, and remove leftovers",
        examples: "muster state backup\n  muster state sweep --dry-run",
    },
    Group {
        name: "compat",
        section: Section::Manage(11),
        about: "Run the commands of Occopus, Serf and Flock, link their names, and test plug-ins",
        examples: "muster compat serf members\n  muster compat setup-links ~/.local/bin\n  muster provider test libvirt",
    },
];

/// Grouped commands that also work without their group: the manual shows them so, or they stand for another program.
const ALSO_ALONE: [&str; 5] = ["flock", "import", "occopus", "provider", "serf"];

/// A command below another one.
struct Placed {
    parent: &'static str,
    position: u8,
    name: &'static str,
    /// In `LISTED`.
    index: usize,
}

fn placed() -> Vec<Placed> {
    let own = LISTED.iter().enumerate().filter_map(|(index, listed)| match listed.section? {
        Section::Under(parent, position, name) => Some(Placed { parent, position, name, index }),
        _ => None,
    });
    let status = LISTED.iter().position(|listed| listed.section == commands::status::COMMAND.section);
    let node_list = status.map(|index| Placed { parent: "node", position: 0, name: "ls", index });
    let mut all: Vec<Placed> = own.chain(node_list).collect();
    all.sort_unstable_by_key(|placed| placed.position);
    all
}

/// Whether the command at this index of `LISTED` can be the first word of a command line, under its own name.
pub(super) fn stands_alone(index: usize) -> bool {
    let listed = &LISTED[index];
    !matches!(listed.section, Some(Section::Under(..)))
        || ALSO_ALONE.iter().any(|name| listed.variant.eq_ignore_ascii_case(name))
}

/// Gives `root` the subcommands of `all`, which begin with those of `LISTED`, in their order.
pub(super) fn add(root: Command, all: &Command) -> Command {
    let listed: Vec<&Command> = all.get_subcommands().collect();
    let mut below = Vec::new();
    for Placed { parent, position, name, index } in placed() {
        // After the commands that the parent has itself.
        below.push((parent, listed[index].clone().name(name).display_order(100 + usize::from(position))));
    }

    let alone = listed.iter().enumerate().filter(|(index, _)| *index >= LISTED.len() || stands_alone(*index));
    let alone = alone.map(|(_, command)| {
        let is_hidden = command.is_hide_set() || ALSO_ALONE.contains(&command.get_name());
        (*command).clone().hide(is_hidden)
    });
    let groups = GROUPS.iter().map(|group| {
        let examples = format!("Examples:\n  {}", group.examples);
        let command = Command::new(group.name).about(group.about).after_help(examples);
        command.subcommand_required(true).arg_required_else_help(true)
    });
    root.subcommands(alone).subcommands(groups).mut_subcommands(|command| {
        let own: Vec<_> = below.extract_if(.., |(parent, _)| *parent == command.get_name()).collect();
        command.subcommands(own.into_iter().map(|(_, command)| command))
    })
}

/// The index in `LISTED` of the command that has this name below this parent.
pub(super) fn find(parent: &str, name: &str) -> Option<usize> {
    placed().into_iter().find(|placed| (placed.parent, placed.name) == (parent, name)).map(|placed| placed.index)
}

/// `None` unless the command line names a command through its parent.
pub(super) fn parse(matches: &ArgMatches) -> Option<Result<commands::Command, clap::Error>> {
    let (parent, matches) = matches.subcommand()?;
    let (name, matches) = matches.subcommand()?;
    Some(PARSERS[find(parent, name)?](matches))
}
