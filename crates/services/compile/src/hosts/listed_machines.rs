//! Prepares groups whose `hosts` are machines that their provider boots from the network.

use muster_doc::{Diagnostic, Node, Spanned, Tree, codes, suggest};
use muster_provider::{Factory, ListedMachines};
use muster_spec::{ClusterSpec, GroupSpec, Population};

use crate::group::Group;
use crate::group::placement::Placement;
use crate::load::layers::Folders;

/// Makes the hosts of such a group known by their MAC addresses, and the paths in its settings absolute.
pub(crate) fn mark(group: &mut GroupSpec, factory: &dyn Factory, folders: &Folders, out: &mut Vec<Diagnostic>) {
    let Some(listed) = factory.listed_machines() else { return };
    let (name, provider) = (&group.name, factory.name());
    match &mut group.population {
        Population::Hosts(hosts) if group.spares.is_empty() => {
            for host in hosts {
                host.boots_from_network = true;
            }
        }
        Population::Hosts(_) => {
            let message = format!("the provider `{provider}` keeps no spares, which `{name}` asks for");
            out.push(Diagnostic::error(codes::UNSUPPORTED, message, "remove `spares`").at(group.span, "this group"));
        }
        Population::Count(_) => {
            let message = format!("`{name}` needs `hosts`, since the provider `{provider}` cannot create machines");
            let hint = "list them, as in `hosts: [{ mac: \"52:54:00:12:34:56\" }]`; `muster metal discover` finds them";
            out.push(Diagnostic::error(codes::HOST, message, hint).at(group.population_span, "this group"));
        }
    }
    let Some(Tree { node: Node::Map(entries), .. }) = group.blocks.get_mut(provider) else { return };
    for (_, value) in entries.iter_mut().filter(|(key, _)| listed.file_keys().contains(&key.text.as_str())) {
        let path = value.as_str().filter(|path| !value.is_null() && !path.starts_with('~'));
        if let Some(path) = path.and_then(|path| folders.files().absolute(&folders.of(value.span).join(path)).ok()) {
            *value = Tree::text(folders.files().original_place(path).to_string_lossy(), value.span);
        }
    }
}

/// Gives a prepared group the definitions of its machines. Returns the group that serves their boot files.
pub(crate) fn describe(
    group: &mut Group,
    (spec, own): (&ClusterSpec, &GroupSpec),
    listed: &dyn ListedMachines,
    out: &mut Vec<Diagnostic>,
) -> Option<Spanned<muster_types::GroupName>> {
    let Placement { provider, image, .. } = group.choice(1);
    let describe = |index| listed.describe(spec.blocks.get(provider), group.settings(index).as_ref(), image.as_deref());
    let machines: Vec<_> = (1..=group.distinct()).map(describe).collect();
    if group.keep && !machines[0].has_disk {
        let message = format!("`{}` holds data, which its diskless machines would lose at each boot", own.name);
        let hint = "remove `diskless`, or set `keep: false` if the data may be lost";
        out.push(Diagnostic::error(codes::UNSUPPORTED, message, hint).at(own.span, "this group"));
    }
    group.keep |= own.keep.is_none() && machines[0].has_disk;
    if let Some(image) = &machines[0].image {
        group.choices[0].image = Some(image.clone());
    }
    let server = machines[0].served_by.clone();
    group.server_ports.clone_from(&machines[0].server_ports);
    group.definitions = machines.into_iter().map(|machine| machine.definition).collect();
    let (server, span) = server.and_then(|tree| Some((tree.as_str()?.to_owned(), tree.span)))?;
    let others = spec.groups.iter().filter(|other| other.name != own.name);
    let Some(found) = others.clone().find(|other| other.prefix().as_str() == server) else {
        let hint = suggest::hint(&server, &others.map(|other| other.prefix().as_str()).collect::<Vec<_>>(), "group");
        let message = format!(
            "`{}` cannot boot from `{server}`: there is no other group of that name or `node_prefix`",
            own.name
        );
        out.push(Diagnostic::error(codes::HOST, message, hint).at(span, "no such group"));
        return None;
    };
    // Among names from labels, none is the first for good. Such a head is found by the group in its record.
    let has_prefix = |node: &&muster_types::NodeName| node.group() == *found.prefix();
    let mut named =
        spec.groups.iter().flat_map(GroupSpec::hosts).filter_map(|host| host.node.as_ref()).filter(has_prefix);
    let is_clear =
        found.hosts().count() == 1 && found.name == *found.prefix() && named.all(|node| found.names_host_as(node));
    if found.has_moved_hosts() && !is_clear {
        let message = format!("hosts cannot move into or out of `{}`, from which `{}` boots", found.name, own.name);
        let hint = "remove their `node`, or give the head a group of its own";
        out.push(Diagnostic::error(codes::UNSUPPORTED, message, hint).at(span, "this group"));
    }
    Some(Spanned { value: found.name.clone(), span })
}
