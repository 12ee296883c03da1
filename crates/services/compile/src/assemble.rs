//! Compiles a cluster file into a `Compiled`, and reports as many mistakes as possible in one pass.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use muster_backup::BackupSection;
use muster_doc::template::Templates;
use muster_doc::{Diagnostic, SourceMap, Span, Spanned, Tree, codes, suggest};
use muster_pki::Secrets;
use muster_provider::Factory;
use muster_spec::{ClusterSpec, Context, Count, GroupSpec, KnownSection, Population, is_memory};
use muster_store::{ProviderChoice, Reading};
use muster_types::{ClusterName, GroupName};
use muster_volume::Volumes;

use super::context::LastView;
use super::desired::{ports, volumes};
use super::from_recipe::list::role_needs;
use super::group::{Group, GroupBuilder};
use super::hosts::{listed_machines, name_new_hosts, sandbox_copy};
use super::kept_defaults::{self, FOLLOW_LINKS, KeptDefaults, KeptValues};
use super::load::{Loader, with_inventories};
use super::migrations::internal_ports::OpenGroups;
use super::migrations::template_results::filters_for;
use super::render::backups::StretchedPasswords;
use super::render::copies::RenderedCopies;
use super::{Compiled, FormerDefaults, Options, Rejected, Retained, Source, secrets};
use crate::group::placement::{Placement, choose};
use crate::load::layers;
use crate::render::early::EarlyRender;
use crate::sections::admissions::Admissions;
use crate::sections::gossip::GossipSettings;
use crate::sections::networks::Networks;
use crate::sections::notify::Notify;
use crate::sections::schedules::Schedules;
use crate::sections::services::{Definitions, FailoverSettings};
use crate::sections::vpn::VpnSection;

/// The sections of cluster files that are read by the code that implements them.
pub const SECTIONS: &[KnownSection] = &[
    KnownSection::of::<GossipSettings>(),
    KnownSection::of::<Definitions>(),
    KnownSection::of::<FailoverSettings>(),
    KnownSection::of::<Volumes>(),
    KnownSection::of::<Networks>(),
    KnownSection::of::<Admissions>(),
    KnownSection::of::<VpnSection>(),
    KnownSection::of::<Schedules>(),
    KnownSection::of::<Notify>(),
    KnownSection::of::<BackupSection>(),
];

/// The name of the cluster that a file describes. Reads no other files, and ignores all mistakes that it can.
pub fn cluster_name(source: &Source) -> Option<ClusterName> {
    let (tree, _) = muster_doc::parse_bytes(&mut SourceMap::default(), &source.path, &source.text);
    ClusterName::new(tree?.get("cluster")?.as_str()?).ok()
}

/// Reads a cluster file with the recipes and files that it refers to.
pub fn compile(source: Source, options: &Options<'_>) -> Result<Compiled, Rejected> {
    compile_retaining(source, options, &Retained::default(), &KeptDefaults::new())
}

/// The same for a cluster that exists, with what it keeps whatever the file says.
pub fn compile_retaining(
    source: Source,
    options: &Options<'_>,
    retained: &Retained,
    kept: &KeptDefaults,
) -> Result<Compiled, Rejected> {
    let mut sources = SourceMap::default();
    let (tree, mut diagnostics) = muster_doc::parse_bytes(&mut sources, &source.path, &source.text);
    let Some(tree) = tree else { return Err(Rejected { sources, diagnostics }) };
    let (tree, folders) = layers::with_includes(tree, &source, options.files, &mut sources, &mut diagnostics);
    let kept_profiles = layers::kept_profiles(&tree, &mut diagnostics);
    let tree = layers::with_profiles(tree, options.profiles, &mut diagnostics);
    let mut templates = Templates::new(filters_for(kept));
    let tree =
        EarlyRender { templates: &mut templates, sources: &sources, diagnostics: &mut diagnostics }.render(&tree);
    let (tree, mut inventories) = with_inventories(tree, &folders, templates.configuration());
    let known = known(options);
    let (spec, mut found) = muster_spec::read_with(&tree, &Context { providers: &known }, SECTIONS);
    diagnostics.append(&mut found);
    let wanted = wanted(options, &known, &mut diagnostics);
    let Some(mut spec) = spec else {
        inventories.report(&mut diagnostics);
        return Err(rejected(sources, diagnostics));
    };
    diagnostics.extend(sandbox_copy::check_name(&spec, options));
    name_new_hosts(&mut spec, &inventories.hosts);
    override_spec(&mut spec, options.name, retained);
    let open_groups = OpenGroups::take_from(&mut spec, kept);
    check_blocks(&spec.blocks, options, &mut diagnostics);
    diagnostics.extend(Notify::check(&spec));
    diagnostics.extend(BackupSection::check(&spec));
    let volumes = volumes::read(&mut spec, &mut diagnostics);
    let volumes = sandbox_copy::isolate(&mut spec, volumes, options);
    mark_listed_machines(&mut spec, (options, wanted), &folders, &mut diagnostics);
    let kept_values = KeptValues::parse(kept, &mut sources, &mut diagnostics);
    let mut loader = Loader::new(&folders);
    loader.follows_links = kept.contains_key(FOLLOW_LINKS);
    let (mut groups, mut servers) = (BTreeMap::new(), BTreeMap::new());
    for group in &spec.groups {
        let choice = with_options(choose(&spec, group, wanted, &known, &mut diagnostics), options);
        check_placement(group, &choice, options, &mut diagnostics);
        let factory = factory(options, &choice.provider);
        diagnostics.extend(factory.and_then(|factory| volumes::unsupported(&volumes, &group.name, factory)));
        let mut bench = GroupBuilder {
            spec: &spec,
            kept_values: &kept_values,
            volumes: &volumes,
            inventories: &inventories.hosts,
            loader: &mut loader,
            templates: &mut templates,
            sources: &mut sources,
            diagnostics: &mut diagnostics,
        };
        let mut ready = bench.group(group, choice);
        if sandbox_copy::is_wanted(&spec, options) {
            ready.forget_host_settings();
        }
        if let Some(listed) = factory.and_then(Factory::listed_machines) {
            let server = listed_machines::describe(&mut ready, (&spec, group), listed, &mut diagnostics);
            servers.extend(server.map(|server| (group.name.clone(), server)));
        }
        let is_local = factory.is_some_and(|factory| factory.machine_kind().is_local);
        std::sync::Arc::make_mut(&mut ready.for_owner).backups.is_local = is_local;
        check_settings(&ready, options, &mut diagnostics);
        groups.insert(group.name.clone(), ready);
    }
    ports::add(&spec, &servers, &mut groups);
    open_groups.list_all_ports(&mut groups);
    need_boot_servers(&mut spec, servers);
    diagnostics.extend(role_needs(&mut spec, &groups));
    diagnostics.extend(VpnSection::check(&spec, |name| Some(&groups.get(name)?.choice(1).provider)));
    diagnostics.extend(unused_vars(&spec, &groups));
    let of_recipes = loader.loaded().flat_map(|recipe| secrets::wanted(recipe, &groups));
    let wanted_secrets = of_recipes.chain(sandbox_copy::placeholders(&spec, options)).collect();
    diagnostics.extend(secrets::unknown(&spec.secrets, &wanted_secrets));
    inventories.report(&mut diagnostics);
    // Other files stay the same version when a variable of Ansible changes.
    if sources.iter().any(|(_, text)| text.contains(".inventory")) {
        loader.add_to_hash("inventories", inventories.hashes.as_bytes());
    }
    let compiled = Compiled {
        kept_defaults: kept_defaults::remaining(
            kept,
            (&spec, &loader),
            groups.values().map(|group| &group.kept_defaults),
        ),
        former_defaults: FormerDefaults::of(&tree, &spec, &loader),
        spec,
        sources,
        warnings: Vec::new(),
        path: source.path.clone(),
        source: Some(source),
        files: BTreeMap::new(),
        copies: BTreeMap::new(),
        is_rollback: false,
        has_worked: false,
        version: None,
        retained: retained.clone(),
        has_private_files: true,
        content_hash: loader.content_hash(&tree),
        host_lists: inventories.lists,
        inventories: inventories.files,
        kept_profiles,
        templates: templates.into(),
        groups,
        last_view: LastView::default(),
        rendered_copies: RenderedCopies::default(),
        wanted_secrets,
        secrets: Secrets::default(),
        stretched_passwords: StretchedPasswords::default(),
        derived: None,
        reading: reading(options),
        former_first_nodes: BTreeMap::new(),
        folders: folders.clone(),
        earlier: BTreeMap::new(),
        left_earlier: BTreeMap::new(),
        excused: BTreeMap::new(),
        renderer: None,
    };
    finish(compiled, diagnostics)
}

fn override_spec(spec: &mut ClusterSpec, name: Option<&ClusterName>, retained: &Retained) {
    if let Some(name) = name {
        spec.name.value.clone_from(name);
    }
    for group in &mut spec.groups {
        if let Population::Hosts(hosts) = &mut group.population {
            for host in hosts {
                host.port = retained.ports.get(&host.address).copied().unwrap_or(host.port);
            }
        }
        if let Some(range) = retained.counts.get(&group.name) {
            group.population = Population::Count(Count { min: *range.start(), max: *range.end() });
        }
    }
}

fn need_boot_servers(spec: &mut ClusterSpec, mut servers: BTreeMap<GroupName, Spanned<GroupName>>) {
    for group in &mut spec.groups {
        let server = servers.remove(&group.name).filter(|new| group.needs.iter().all(|need| need.value != new.value));
        group.needs.extend(server);
    }
}

fn mark_listed_machines(
    spec: &mut ClusterSpec,
    (options, wanted): (&Options<'_>, Option<&str>),
    folders: &layers::Folders,
    out: &mut Vec<Diagnostic>,
) {
    let known = known(options);
    let provider = |group| choose(spec, group, wanted, &known, &mut Vec::new()).provider;
    let providers: Vec<String> = spec.groups.iter().map(provider).collect();
    for (group, provider) in spec.groups.iter_mut().zip(providers) {
        factory(options, &provider).inspect(|factory| listed_machines::mark(group, *factory, folders, out));
    }
}

fn check_placement(group: &GroupSpec, choice: &Placement, options: &Options<'_>, out: &mut Vec<Diagnostic>) {
    out.extend(unknown_image(group, choice, options));
    out.extend(unreachable(group, choice, options));
    out.extend(without_type(group, choice, options));
    out.extend(without_limits(group, choice));
    out.extend(without_agent(group, choice, options));
}

/// The options that are not in the file but are recorded with it.
pub(crate) fn reading(options: &Options<'_>) -> Reading {
    let (image, name, profiles) = (options.image.map(str::to_owned), options.name.cloned(), options.profiles.to_vec());
    let provider = options.provider.map_or(ProviderChoice::File, |name| ProviderChoice::Given(name.to_owned()));
    Reading { definitions: None, image, name, profiles, provider, ..Reading::default() }
}

pub(crate) fn with_options(choice: Placement, options: &Options<'_>) -> Placement {
    let image = options.image.map(str::to_owned).or(choice.image);
    let access_keys = factory(options, &choice.provider).map(Factory::access_keys).unwrap_or_default();
    let updatable_keys = factory(options, &choice.provider).map(Factory::updatable_keys).unwrap_or_default();
    Placement { image, access_keys, updatable_keys, ..choice }
}

/// Checks the compiled file by a trial rendering.
pub(crate) fn finish(mut compiled: Compiled, mut diagnostics: Vec<Diagnostic>) -> Result<Compiled, Rejected> {
    diagnostics.extend(compiled.render_samples());
    diagnostics.extend(compiled.cycles());
    let diagnostics = tidy(diagnostics);
    if diagnostics.iter().any(Diagnostic::is_error) {
        return Err(Rejected { sources: compiled.sources, diagnostics });
    }
    compiled.warnings = diagnostics;
    compiled.files = compiled.folders.files().read_so_far();
    compiled.copies = compiled.folders.files().scanned_so_far();
    Ok(compiled)
}

/// Warns of variables at the top level that seem meant for a recipe, but that none declares. Others may be for playbooks.
fn unused_vars(spec: &ClusterSpec, groups: &BTreeMap<GroupName, Group>) -> Vec<Diagnostic> {
    let known: Option<Vec<_>> = groups.values().map(|group| group.known_vars.as_ref()).collect();
    let known: BTreeSet<&str> = known.into_iter().flatten().flatten().map(String::as_str).collect();
    let entries = spec.vars.as_map().unwrap_or_default().iter();
    let unused = entries.filter(|(key, _)| !known.is_empty() && !known.contains(key.text.as_str()));
    let names: Vec<&str> = known.iter().copied().filter(|name| !name.contains('/')).collect();
    let is_for_recipe = |name: &str| name.contains('/') || suggest::closest(name, names.iter().copied()).is_some();
    let found = unused.filter(|(key, _)| is_for_recipe(&key.text)).map(|(key, _)| {
        let message = format!("no recipe of the file declares the variable `{}`", key.text);
        let hint = suggest::hint(&key.text, &names, "variable");
        Diagnostic::warning(codes::RECIPE_VAR_UNKNOWN, message, hint).at(key.span, "unused")
    });
    found.collect()
}

pub(crate) fn rejected(sources: SourceMap, diagnostics: Vec<Diagnostic>) -> Rejected {
    Rejected { sources, diagnostics: tidy(diagnostics) }
}

/// Sorts by position and removes duplicates, since a mistake usually occurs for each node of a group.
fn tidy(mut diagnostics: Vec<Diagnostic>) -> Vec<Diagnostic> {
    let mut seen: HashSet<(&'static str, Option<Span>, String)> = HashSet::new();
    diagnostics.retain(|found| seen.insert((found.code, found.span, found.message.clone())));
    diagnostics.sort_by_key(|found| found.span.map(|span| (span.source, span.start)));
    diagnostics
}

pub(crate) fn known<'a>(options: &Options<'a>) -> Vec<&'a str> {
    options.factories.iter().map(|factory| factory.name()).collect()
}

pub(crate) fn wanted<'a>(options: &Options<'a>, known: &[&str], out: &mut Vec<Diagnostic>) -> Option<&'a str> {
    let wanted = options.provider?;
    if known.contains(&wanted) {
        return Some(wanted);
    }
    let message = format!("there is no provider `{wanted}`");
    out.push(Diagnostic::error(codes::PROVIDER_UNKNOWN, message, suggest::hint(wanted, known, "provider")));
    None
}

fn factory<'a>(options: &Options<'a>, name: &str) -> Option<&'a dyn Factory> {
    options.factories.iter().find(|factory| factory.name() == name).map(AsRef::as_ref)
}

fn check_blocks(blocks: &BTreeMap<String, Tree>, options: &Options<'_>, out: &mut Vec<Diagnostic>) {
    for (name, block) in blocks {
        let block = Some(block).filter(|block| !block.is_null());
        out.extend(factory(options, name).map(|factory| factory.check(block)).unwrap_or_default());
    }
}

/// Checks the provider settings. Existing machines are checked one by one, since each has its own settings.
fn check_settings(group: &Group, options: &Options<'_>, out: &mut Vec<Diagnostic>) {
    let Some(factory) = factory(options, &group.choice(1).provider) else { return };
    for index in 1..=group.distinct() {
        out.extend(factory.check(group.settings(index).as_ref()));
    }
}

pub(crate) fn unknown_image(group: &GroupSpec, choice: &Placement, options: &Options<'_>) -> Option<Diagnostic> {
    let image = choice.image.as_deref()?;
    let images = factory(options, &choice.provider)?.images()?;
    let images: Vec<&str> = images.iter().map(String::as_str).collect();
    if images.contains(&image) {
        return None;
    }
    let message = format!("the provider `{}` has no image `{image}`, which `{}` asks for", choice.provider, group.name);
    let hint = suggest::hint(image, &images, "image");
    Some(Diagnostic::error(codes::IMAGE_UNKNOWN, message, hint).at(group.span, "this group"))
}

/// Refuses nodes without an agent, which no provider supports yet.
pub(crate) fn without_agent(group: &GroupSpec, choice: &Placement, options: &Options<'_>) -> Option<Diagnostic> {
    let said = group.agent.as_ref();
    if options.agent.or(said.map(|said| said.value)).unwrap_or(true) {
        return None;
    }
    let message = format!(
        "`{}` has `agent: false`, but `{}` does not support nodes without an agent yet",
        group.name, choice.provider
    );
    let hint =
        "remove the setting: the agent applies the cloud-config, runs the checks and accepts commands only from you";
    Some(Diagnostic::error(codes::UNSUPPORTED, message, hint).at(said.map_or(group.span, |said| said.span), "no agent"))
}

/// Warns of a machine type for nodes on this machine, whose size is set by limits only.
fn without_type(group: &GroupSpec, choice: &Placement, options: &Options<'_>) -> Option<Diagnostic> {
    let name = choice.size.name.as_deref().filter(|name| !is_memory(name))?;
    factory(options, &choice.provider).filter(|factory| factory.machine_kind().is_local)?;
    let message =
        format!("`{}` has no machine types, so the size `{name}` of `{}` has no effect", choice.provider, group.name);
    let hint = "set limits for its nodes, as in `size: { memory: 512M, cpus: 1 }`";
    Some(Diagnostic::warning(codes::UNSUPPORTED, message, hint).at(group.span, "this group"))
}

/// Warns of limits for existing hosts. They are no error, so that the same group can also be built from new machines.
fn without_limits(group: &GroupSpec, choice: &Placement) -> Option<Diagnostic> {
    if group.hosts().next().is_none() || choice.size.is_empty() {
        return None;
    }
    let message = format!("`size` of `{}` has no effect: existing hosts keep their memory and processors", group.name);
    let hint = "remove `size`, or limit single services with systemd's `MemoryMax=` and `CPUQuota=`";
    Some(Diagnostic::warning(codes::UNSUPPORTED, message, hint).at(group.span, "this group"))
}

/// Refuses mounted folders and published ports for nodes that are not on this machine.
fn unreachable(group: &GroupSpec, choice: &Placement, options: &Options<'_>) -> Vec<Diagnostic> {
    let Some(factory) = factory(options, &choice.provider) else { return Vec::new() };
    let reason = if factory.machine_kind().is_local { "virtual machines" } else { "not on this machine" };
    let provider = &choice.provider;
    let refuse = |what: &str, hint: &str, span| {
        let message = format!("nodes of `{provider}` are {reason}, so `{}` can have no {what}", group.name);
        Diagnostic::error(codes::UNSUPPORTED, message, hint).at(span, reason)
    };
    let ports = group.publish.iter().filter(|_| !factory.machine_kind().is_local).map(|port| {
        refuse("published ports", "remove it; `muster forward` forwards a port of this machine to a node", port.span)
    });
    let mounts = group.mounts.iter().filter(|_| !factory.machine_kind().mounts_folders).map(|mount| {
        refuse("folders of this machine", "remove it; use `files` to copy single files to the nodes", mount.target.span)
    });
    ports.chain(mounts).collect()
}
