//! Reads the settings `metal:` of the cluster, of a group and of a machine.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use ipnet::Ipv4Net;
use muster_bmc::BmcAddress;
use muster_doc::read::{Field, Findings, MapReader};
use muster_doc::{Diagnostic, Span, Tree, codes};
use muster_provider::SettingKind::{Choice, Flag, Mapping, Number, Text, Texts};
use muster_provider::{MACHINE_KEY, Setting, SettingKeys};
use muster_types::Mac;
use serde::{Deserialize, Serialize};

use super::cards::{self, CardSettings};

pub(crate) const KEYS: SettingKeys = SettingKeys {
    documented: &[
        Setting::new("interface", Text, r#""eno2""#, "The network card of this machine that is on the boot network"),
        Setting::new("subnet", Text, r#""10.1.1.0/24""#, "The addresses of the boot network"),
        Setting::new("gateway", Text, r#""10.1.1.1""#, "The router of the machines"),
        Setting::new("dns", Texts, r#""10.1.1.1""#, "Their name servers"),
        Setting::new("proxy", Flag, "false", "Whether the site's DHCP server gives the addresses"),
        Setting::new("http_port", Number, "7382", "The port from which machines download their files"),
        Setting::new("mirror", Text, r#""http://mirror.example.org/debian""#, "The package server for images"),
        Setting::new("drivers", Texts, r#""firmware-bnx2""#, "Packages that network cards or disk controllers need"),
        Setting::new("bmc_user", Text, r#""admin""#, "The account at the BMCs"),
        Setting::new("bmc_password", Text, r#""bmc""#, "The name of the secret with its password"),
        Setting::new("bmc_passwords", Mapping, r#"{"10.0.0.7": "bmc7"}"#, "Other secrets for single BMCs"),
        Setting::new("boot_timeout", Text, r#""30m""#, "How long a boot or an installation may take"),
        Setting::new(
            "restart_time",
            Text,
            r#""10m""#,
            "How long healing leaves a machine alone that may be restarting",
        ),
        Setting::new("diskless", Flag, "false", "Whether the machines run from memory"),
        Setting::new("boot_from", Text, r#""head""#, "The group whose first node serves the boot files"),
        Setting::new("boot_interface", Text, r#""eno1""#, "The network card on which that node serves them"),
        Setting::new(
            "power_from_head",
            Flag,
            "false",
            "Whether that node gets the BMC passwords, to start the machines after a power cut",
        ),
        Setting::new("loader", Text, r#""ipxe""#, "`auto`, `ipxe`, `grub`, or the path of your own build of iPXE"),
        Setting::new("boot_mode", Choice(&["auto", "uefi", "bios"]), r#""uefi""#, "The mode that the BMC is asked for"),
        Setting::new("disk", Choice(&["smallest", "largest"]), r#""smallest""#, "The disk of hosts that name none"),
        Setting::new(
            "confirmed_bmcs",
            Mapping,
            r#"{"52:54:00:00:00:07": "redfish://10.0.0.7"}"#,
            "The BMC of each machine whose card it does not list",
        ),
        Setting::new("mtu", Number, "9000", "The MTU of the card in the boot network"),
        Setting::new(
            "cards",
            Mapping,
            r#"{"storage": {"card": "eno2", "vlan": 20, "address": "10.2.0.0/16"}}"#,
            "Further network cards, bonds and VLANs",
        ),
        Setting::new("router", Flag, "false", "Whether the machines are the way out of the boot network"),
        Setting::new("console", Text, r#""ttyS1,115200""#, "The serial port that the BMC shows"),
        Setting::new("verify_console", Flag, "true", "Whether a machine is refused unless its console shows its key"),
        Setting::new("arguments", Text, r#""iommu=pt""#, "More arguments of the kernel"),
        Setting::new(
            "preseed",
            Text,
            r#""preseed.cfg""#,
            "A template for Debian's installer, which replaces the image",
        ),
        Setting::new("kickstart", Text, r#""rocky.ks""#, "A template for Anaconda, which replaces the image"),
        Setting::new("kernel", Text, r#""installer/linux""#, "The kernel of the installer"),
        Setting::new("initrd", Text, r#""installer/initrd.gz""#, "Its initramfs"),
    ],
    hidden: &[MACHINE_KEY],
};

pub(crate) const FILE_KEYS: &[&str] = &["preseed", "kickstart", "kernel", "initrd"];
/// A group cannot change these.
const OF_CLUSTER: [&str; 13] = [
    "confirmed_bmcs",
    "interface",
    "subnet",
    "gateway",
    "dns",
    "proxy",
    "http_port",
    "mirror",
    "drivers",
    "bmc_password",
    "bmc_passwords",
    "boot_timeout",
    "restart_time",
];
const ADDRESS_HINT: &str = "write an IPv4 address, as in `10.1.1.7`";
const BMC_HINT: &str = "write `redfish://HOST` or `ipmi://HOST`; the password belongs under `secrets`";
const DEFAULT_SECRET: &str = "bmc_password";

/// All keys; those that a block does not have are `None` or empty.
#[derive(Debug, Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are keys of the file")]
pub(crate) struct Settings {
    pub(crate) interface: Option<String>,
    pub(crate) subnet: Option<Ipv4Net>,
    pub(crate) gateway: Option<Ipv4Addr>,
    pub(crate) dns: Vec<Ipv4Addr>,
    pub(crate) proxy: bool,
    pub(crate) http_port: Option<u16>,
    pub(crate) mirror: Option<String>,
    pub(crate) bmc_user: Option<String>,
    bmc_password: Option<String>,
    bmc_passwords: BTreeMap<String, String>,
    pub(crate) boot_timeout: Option<Duration>,
    pub(crate) restart_time: Option<Duration>,
    pub(crate) diskless: bool,
    pub(crate) boot_from: Option<Tree>,
    pub(crate) boot_interface: Option<String>,
    pub(crate) power_from_head: bool,
    pub(crate) loader: Option<String>,
    pub(crate) console: Option<String>,
    pub(crate) verify_console: bool,
    pub(crate) arguments: Option<String>,
    pub(crate) preseed: Option<PathBuf>,
    pub(crate) kickstart: Option<PathBuf>,
    pub(crate) kernel: Option<PathBuf>,
    pub(crate) initrd: Option<PathBuf>,
    pub(crate) drivers: Vec<String>,
    pub(crate) boot_mode: Option<BootMode>,
    /// A rule.
    pub(crate) disk: Option<&'static str>,
    pub(crate) confirmed_bmcs: Vec<(Mac, BmcAddress)>,
    pub(crate) mtu: Option<u16>,
    pub(crate) cards: Vec<CardSettings>,
    pub(crate) router: bool,
    pub(crate) machine: Option<Entry>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum BootMode {
    Uefi,
    Bios,
}

/// An entry of `hosts`.
#[derive(Debug, Clone)]
pub(crate) struct Entry {
    pub(crate) mac: Mac,
    pub(crate) address: Option<Ipv4Addr>,
    pub(crate) bmc: Option<BmcAddress>,
    pub(crate) disk: Option<String>,
    pub(crate) loader: Option<String>,
}

impl Settings {
    /// The settings of a machine, with those of the cluster as defaults. Mistakes were reported by `read` for each block.
    pub(crate) fn merged(cluster: Option<&Tree>, own: Option<&Tree>) -> Self {
        let blocks = [cluster, own].into_iter().flatten().filter(|block| !block.is_null()).cloned();
        let merged = blocks.reduce(|cluster, own| cluster.merged(&own));
        merged.and_then(|block| read_block(&block, &mut Findings::default())).unwrap_or_default()
    }

    /// The name of the secret with the password of a BMC.
    pub(crate) fn secret_of(&self, bmc: &BmcAddress) -> &str {
        let own = self.bmc_passwords.iter().find(|(host, _)| host.eq_ignore_ascii_case(&bmc.host));
        own.map(|(_, secret)| secret).or(self.bmc_password.as_ref()).map_or(DEFAULT_SECRET, String::as_str)
    }

    pub(crate) fn secrets(self) -> Vec<String> {
        let usual = self.bmc_password.unwrap_or_else(|| DEFAULT_SECRET.to_owned());
        self.bmc_passwords.into_values().chain([usual]).collect()
    }
}

/// Reads one block, and reports all errors.
pub(crate) fn read(block: Option<&Tree>) -> (Settings, Vec<Diagnostic>) {
    let mut out = Findings::default();
    let Some(block) = block.filter(|block| !block.is_null()) else { return (Settings::default(), Vec::new()) };
    let settings = read_block(block, &mut out).unwrap_or_default();
    let mut refuse = |key: &str, message: &str, hint: &str| {
        if let Some(tree) = block.get(key).filter(|tree| !tree.is_null()) {
            out.push(error(format!("`{key}` {message}"), hint, tree.span));
        }
    };
    for key in OF_CLUSTER.iter().filter(|_| block.get(MACHINE_KEY).is_some()) {
        refuse(key, "applies to the whole cluster", "move it to `metal` at the top level of the file");
    }
    if settings.preseed.is_some() {
        refuse("kickstart", "and `preseed` exclude each other", "keep the one that the installer reads");
    }
    for key in ["preseed", "kickstart"].iter().filter(|_| settings.diskless) {
        refuse(key, "installs on a disk, but the machines are `diskless`", "remove one of the two");
    }
    if settings.gateway.zip(settings.subnet).is_some_and(|(gateway, subnet)| !subnet.contains(&gateway)) {
        refuse("gateway", "is outside `subnet`", "write the router's address in the boot network");
    }
    for key in ["gateway", "dns"].iter().filter(|_| settings.proxy) {
        refuse(key, "has no effect with `proxy`", "remove it: the site's DHCP server provides it");
    }
    (settings, out.diagnostics)
}

fn error(message: String, hint: &str, span: Span) -> Diagnostic {
    Diagnostic::error(codes::HOST, message, hint).at(span, "here")
}

fn read_block(block: &Tree, out: &mut Findings) -> Option<Settings> {
    let mut map = MapReader::new(block, "the provider `metal`", out)?;
    let dns = given(&mut map, "dns").map(|field| field.items(true, out)).unwrap_or_default();
    let subnet =
        given(&mut map, "subnet").and_then(|field| field.parsed(codes::HOST, "write it as in `10.1.1.0/24`", out));
    let modes = [("auto", None), ("uefi", Some(BootMode::Uefi)), ("bios", Some(BootMode::Bios))];
    let mut path = |key| map.optional::<String>(key, out).map(PathBuf::from);
    let [preseed, kickstart, kernel, initrd] = ["preseed", "kickstart", "kernel", "initrd"].map(&mut path);
    let mut flag = |key| map.optional(key, out).unwrap_or(false);
    let [proxy, diskless, power_from_head, verify_console] =
        ["proxy", "diskless", "power_from_head", "verify_console"].map(&mut flag);
    let settings = Settings {
        interface: map.optional("interface", out),
        drivers: map.list("drivers", true, out),
        boot_mode: given(&mut map, "boot_mode").and_then(|field| field.choice(&modes, out)).flatten(),
        disk: given(&mut map, "disk")
            .and_then(|field| field.choice(&crate::hardware::RULES.map(|rule| (rule, rule)), out)),
        confirmed_bmcs: given(&mut map, "confirmed_bmcs").and_then(|field| pairs(&field, out)).unwrap_or_default(),
        mtu: cards::mtu(&mut map, out),
        cards: given(&mut map, "cards").and_then(|field| cards::read(field.tree, out)).unwrap_or_default(),
        router: map.optional("router", out).unwrap_or(false),
        subnet: subnet.as_ref().map(Ipv4Net::trunc),
        gateway: given(&mut map, "gateway").and_then(|field| field.parsed(codes::HOST, ADDRESS_HINT, out)),
        dns: dns.iter().filter_map(|field| field.parsed(codes::HOST, ADDRESS_HINT, out)).collect(),
        http_port: map.optional("http_port", out),
        mirror: map.optional("mirror", out),
        bmc_user: map.optional("bmc_user", out),
        bmc_password: map.optional("bmc_password", out),
        bmc_passwords: given(&mut map, "bmc_passwords").and_then(|field| passwords(&field, out)).unwrap_or_default(),
        boot_timeout: map.optional("boot_timeout", out),
        restart_time: map.optional("restart_time", out),
        boot_from: map.optional::<String>("boot_from", out).and(map.get("boot_from").cloned()),
        boot_interface: map.optional("boot_interface", out),
        loader: loader(&mut map, out),
        console: kernel_words(&mut map, "console", out),
        arguments: kernel_words(&mut map, "arguments", out),
        machine: map.get(MACHINE_KEY).and_then(|entry| read_entry(entry, out)),
        proxy,
        diskless,
        power_from_head,
        verify_console,
        preseed,
        kickstart,
        kernel,
        initrd,
    };
    map.finish(out);
    Some(settings)
}

fn given<'t>(map: &mut MapReader<'t>, key: &'t str) -> Option<Field<'t>> {
    map.field(key).filter(|field| !field.tree.is_null())
}

fn passwords(field: &Field<'_>, out: &mut Findings) -> Option<BTreeMap<String, String>> {
    let entries = MapReader::new(field.tree, "`bmc_passwords`", out)?.entries();
    let secret = |(host, name): &(muster_doc::Key, Tree)| {
        let name = Field::new(&host.text, name).scalar("the name of a secret", "write a key of `secrets`", out)?;
        Some((host.text.clone(), name.text.clone()))
    };
    Some(entries.iter().filter_map(secret).collect())
}

fn pairs(field: &Field<'_>, out: &mut Findings) -> Option<Vec<(Mac, BmcAddress)>> {
    let entries = MapReader::new(field.tree, "`confirmed_bmcs`", out)?.entries();
    let pair = |(key, bmc): &(muster_doc::Key, Tree)| {
        let mac = Field::new("mac", &Tree::text(key.text.clone(), key.span)).parsed(codes::HOST, Mac::HINT, out);
        mac.zip(Field::new("bmc", bmc).parsed(codes::HOST, BMC_HINT, out))
    };
    Some(entries.iter().filter_map(pair).collect())
}

fn loader(map: &mut MapReader<'_>, out: &mut Findings) -> Option<String> {
    let text: String = map.optional("loader", out)?;
    let known = ["auto", "ipxe", "grub"].into_iter().find(|known| known.eq_ignore_ascii_case(&text));
    if known.is_none() && !text.starts_with('/') {
        let hint = "write `auto`, `ipxe`, `grub`, or the absolute path of your own build of iPXE";
        out.push(error(format!("there is no loader `{text}`"), hint, map.get("loader")?.span));
    }
    Some(known.map_or(text, str::to_owned))
}

/// The text becomes a part of the scripts of three loaders, each with its own quoting.
fn kernel_words<'t>(map: &mut MapReader<'t>, key: &'t str, out: &mut Findings) -> Option<String> {
    let text: String = map.optional(key, out)?;
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    if let Some(other) = text.chars().find(|letter| !letter.is_ascii_alphanumeric() && !" =,.:/_-+@%".contains(*letter))
    {
        let hint = "use letters, digits, spaces and `=,.:/_-+@%`";
        out.push(error(format!("`{key}` contains `{other}`, which loaders would interpret"), hint, map.get(key)?.span));
    }
    Some(text)
}

fn read_entry(entry: &Tree, out: &mut Findings) -> Option<Entry> {
    let mut map = MapReader::new(entry, "a machine of the provider `metal`", out)?;
    map.get("capabilities");
    let mac = map.field("mac").map(|field| field.parsed(codes::HOST, Mac::HINT, out));
    if mac.is_none() {
        map.missing(
            "mac",
            "write the MAC address of the card that it boots from; `muster metal discover` shows it",
            out,
        );
    }
    let address = map.field("address").and_then(|field| field.parsed(codes::HOST, ADDRESS_HINT, out));
    let bmc = given(&mut map, "bmc").and_then(|field| field.parsed(codes::HOST, BMC_HINT, out));
    let (disk, loader) = (map.optional("disk", out), loader(&mut map, out));
    map.finish(out);
    Some(Entry { mac: mac??, address, bmc, disk, loader })
}

#[cfg(test)]
pub(crate) fn tree(text: &str) -> Tree {
    muster_doc::parse(&mut muster_doc::SourceMap::default(), "test", text).0.unwrap()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn messages(text: &str) -> Vec<String> {
        read(Some(&tree(text))).1.into_iter().map(|found| found.message).collect()
    }

    #[test]
    fn a_machine_has_the_settings_of_its_group_and_its_cluster() {
        let cluster = tree("{ subnet: 10.1.1.9/24, console: ttyS1, loader: grub, bmc_passwords: { B7: seven } }");
        let own = tree("{ loader: iPXE, machine: { mac: 5254.0000.0001, bmc: 'ipmi://b7' } }");
        let settings = Settings::merged(Some(&cluster), Some(&own));
        assert_eq!(settings.subnet.unwrap().to_string(), "10.1.1.0/24");
        assert_eq!((settings.console.as_deref(), settings.loader.as_deref()), (Some("ttyS1"), Some("ipxe")));
        assert_eq!(settings.secret_of(settings.machine.as_ref().unwrap().bmc.as_ref().unwrap()), "seven");
        assert_eq!(settings.secret_of(&"redfish://b8".parse().unwrap()), "bmc_password");
    }

    #[test]
    fn mistakes_are_reported() {
        for (text, expected) in [
            ("{ subnet: 10.1.1.0/24, machine: { mac: '52:54:00:00:00:01' } }", "`subnet` applies to the whole cluster"),
            ("{ subnet: 10.1.1.0/24, gateway: 10.1.2.1 }", "`gateway` is outside `subnet`"),
            ("{ diskless: true, preseed: /p }", "`preseed` installs on a disk"),
            ("{ arguments: 'a; reboot' }", "`arguments` contains `;`"),
            ("{ cards: { a: { card: eno2, vlan: 5000 } } }", "`vlan`"),
            ("{ cards: { a: { card: 'eno 2' } } }", "name of a card"),
            ("{ cards: { a: { card: [boot, eno2] } } }", "only a VLAN"),
            ("{ cards: { a: { card: eno2 }, b: { card: [eno2, eno3] } } }", "`eno2` is used twice"),
            ("{ cards: { a: { card: eno2, address: 10.2.0.7 } } }", "`address`"),
            ("{ loader: pxelinux }", "there is no loader `pxelinux`"),
            ("{ machine: { address: 10.1.1.7 } }", "`mac`"),
            ("{ machine: { mac: '52:54:00:00:00:01', address: node7 } }", "`address`"),
        ] {
            let found = messages(text);
            assert!(found.len() == 1 && found[0].contains(expected), "{text}: {found:?}");
        }
    }
}
