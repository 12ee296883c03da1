//! Turns a file with hosts into one for sandbox nodes that can affect nothing outside of themselves.

use muster_doc::{Diagnostic, Key, Node, Tree, codes};
use muster_pki::{SecretForm, SecretShape};
use muster_spec::{ClusterSpec, DEFAULT_PROVIDER as LOCAL, GroupSpec, ScaleBy, Section as _, SizeSpec};
use muster_store::ProviderChoice;
use muster_volume::{Definition, Volumes};

use crate::sections::networks::Networks;
use crate::sections::notify::Notify;
use crate::sections::schedules::Schedules;
use crate::sections::vpn::VpnSection;
use crate::{Compiled, Options};

/// Stands for systems that sandbox nodes cannot have, or that the file does not name.
const IMAGE: &str = "debian-12";
/// The only interface of a sandbox node.
const INTERFACE: &str = "eth0";

impl Compiled {
    /// Whether sandbox nodes stand for its hosts.
    pub fn is_sandbox_copy(&self) -> bool {
        matches!(&self.reading.provider, ProviderChoice::Given(name) if name == LOCAL) && has_hosts(&self.spec)
    }
}

fn has_hosts(spec: &ClusterSpec) -> bool {
    spec.groups.iter().any(|group| group.hosts().next().is_some())
}

pub(crate) fn is_wanted(spec: &ClusterSpec, options: &Options<'_>) -> bool {
    options.provider == Some(LOCAL) && has_hosts(spec)
}

/// Refuses a copy with the name that the file has.
pub(crate) fn check_name(spec: &ClusterSpec, options: &Options<'_>) -> Option<Diagnostic> {
    let own = &spec.name.value;
    (is_wanted(spec, options) && options.name.is_none_or(|name| name == own)).then(|| {
        let message = "a sandbox copy of a file with `hosts` needs a name of its own";
        Diagnostic::error(codes::UNSUPPORTED, message, format!("add `--name {own}-copy`"))
            .at(spec.name.span, "the name of the real cluster")
    })
}

/// Changes the file if a copy is wanted. Returns the volumes that remain.
pub(crate) fn isolate(spec: &mut ClusterSpec, volumes: Vec<Definition>, options: &Options<'_>) -> Vec<Definition> {
    if !is_wanted(spec, options) {
        return volumes;
    }

    // Tasks of schedules would run on the workers of real clusters.
    for key in [Schedules::KEY, Notify::KEY, muster_backup::BackupSection::KEY, Volumes::KEY, VpnSection::KEY] {
        spec.blocks.remove(key);
    }
    spec.blocks.entry(LOCAL.to_owned()).and_modify(remove_uplink);
    if let Some(Tree { node: Node::Map(networks), .. }) = spec.blocks.get_mut(Networks::KEY) {
        for (_, selector) in networks {
            *selector = Tree::text(INTERFACE, selector.span);
        }
    }

    let factory = options.factories.iter().find(|factory| factory.name() == LOCAL);
    let images = factory.and_then(|factory| factory.images()).unwrap_or_default();
    for group in &mut spec.groups {
        isolate_group(group);
        group.image = group.image.take().filter(|image| images.contains(image)).or_else(|| Some(IMAGE.to_owned()));

        let span = group.span;
        let used = volumes.iter().filter(|volume| volume.group == group.name || volume.export.contains(&group.name));
        let folders = used.map(|it| (it.mount.clone(), Tree::map([("folder", Tree::plain("true", span))], span)));
        group.node_settings.insert(0, Tree::map([("files", Tree::map(folders, span))], span));
    }
    Vec::new()
}

fn isolate_group(group: &mut GroupSpec) {
    for blocks in group.variants.iter_mut().map(|variant| &mut variant.blocks).chain([&mut group.blocks]) {
        blocks.entry(LOCAL.to_owned()).and_modify(remove_uplink);
    }
    // Its nodes would take tasks from the real queue.
    group.worker = None;
    group.scale = group.scale.filter(|scale| scale.by != ScaleBy::Queue);

    group.publish.clear();
    for mount in &mut group.mounts {
        mount.writable = false;
    }
    if group.hosts().next().is_some() {
        group.size = SizeSpec::default();
    }
}

fn remove_uplink(settings: &mut Tree) {
    if let Node::Map(entries) = &mut settings.node {
        entries.retain(|(key, _)| key.text != "uplink");
    }
}

/// The secrets of the file that a copy generates. Those of recipes have their shapes already.
pub(crate) fn placeholders(spec: &ClusterSpec, options: &Options<'_>) -> Vec<(String, SecretShape)> {
    let own = spec.secrets.iter().filter(|secret| is_wanted(spec, options) && !secret.name.value.contains('/'));
    own.map(|secret| (secret.name.value.clone(), SecretShape { bytes: 24, form: SecretForm::Text })).collect()
}

/// Replaces the mounts of disks and servers in a rendered cloud-config by empty folders.
pub(crate) fn replace_mounts(config: &mut Tree) {
    let span = config.span;
    let Node::Map(entries) = &mut config.node else { return };
    let Some(mounts) = list(entries, "mounts") else { return };

    let is_virtual = |mount: &Tree| {
        matches!(field(mount, 2), "tmpfs" | "ramfs")
            || field(mount, 3).split(',').any(|it| matches!(it, "bind" | "rbind"))
    };
    let replaced: Vec<Tree> = mounts.extract_if(.., |mount| !is_virtual(mount)).collect();
    let folders = replaced.iter().map(|mount| field(mount, 1)).filter(|point| point.starts_with('/'));
    let commands = folders.map(|path| Tree::seq(["mkdir", "-p", path].map(|word| Tree::text(word, span)).into(), span));

    let own = list(entries, "bootcmd").map(std::mem::take).unwrap_or_default();
    entries.retain(|(key, _)| key.text != "bootcmd");
    entries.push((Key { text: "bootcmd".to_owned(), span }, Tree::seq(commands.chain(own).collect(), span)));
}

fn list<'a>(entries: &'a mut [(Key, Tree)], name: &str) -> Option<&'a mut Vec<Tree>> {
    let (_, tree) = entries.iter_mut().find(|(key, _)| key.text == name)?;
    if let Node::Seq(items) = &mut tree.node { Some(items) } else { None }
}

/// A column of the mount's line in fstab.
fn field(mount: &Tree, position: usize) -> &str {
    let fields = mount.get("deferred").unwrap_or(mount).as_seq().unwrap_or_default();
    fields.get(position).and_then(Tree::as_str).unwrap_or_default()
}
