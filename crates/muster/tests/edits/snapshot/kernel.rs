//! Reads what runs on a machine: its mounts, ports, processes, units and interfaces.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use super::accounts::Names;
use super::machine::status_field;
use super::{Facts, Machine, STAMP};

/// The kernel chooses the ports from here on.
const FIRST_EPHEMERAL_PORT: u16 = 32768;
/// The sshd of an image may start after its node is ready.
const SSH_PORT: u16 = 22;

pub(super) fn read(machine: &Machine, names: &Names, facts: &mut Facts) -> io::Result<()> {
    facts.add("hostname".to_owned(), [("value", ask(machine, &["--uts", "uname", "-n"])?)]);

    for protocol in ["tcp", "udp"] {
        for port in listening_ports(&machine.proc(), protocol)? {
            facts.add(format!("port {protocol} {port}"), []);
        }
    }

    if machine.path("/run/systemd/system").exists() {
        let list = "--mount --pid --root systemctl list-units --state=active --plain --no-legend model-*";
        let units = ask(machine, &list.split(' ').collect::<Vec<_>>())?;
        for unit in units.lines().filter_map(|line| line.split(' ').next()) {
            facts.add(format!("unit {unit}"), []);
        }
    }

    read_mounts(machine, facts)?;
    read_processes(machine, names, facts)
}

/// Returns a name for the first address of each interface. Further addresses are those of services.
pub(super) fn read_interfaces(machine: &Machine, facts: &mut Facts) -> io::Result<BTreeMap<String, String>> {
    let listed = ask(machine, &["--net", "ip", "-json", "-4", "address"])?;
    let interfaces: Vec<serde_json::Value> = serde_json::from_str(&listed)?;
    let mut names = BTreeMap::new();
    for interface in interfaces.iter().filter(|interface| interface["ifname"] != "lo") {
        let name = interface["ifname"].as_str().unwrap();
        let mut addresses = interface["addr_info"].as_array().unwrap().iter().filter_map(|info| info["local"].as_str());
        let Some(first) = addresses.next() else { continue };

        let network = first.rsplit_once('.').unwrap().0;
        facts
            .add(format!("interface {name}"), [("mtu", interface["mtu"].to_string()), ("network", network.to_owned())]);
        names.insert(first.to_owned(), format!("<{name} of {}>", machine.node));
        for address in addresses {
            facts.add(format!("address {address}"), []);
        }
    }
    Ok(names)
}

/// The ports on which programs listen in the network of a process, which is given by its folder in `/proc`.
pub(super) fn listening_ports(process: &Path, protocol: &str) -> io::Result<Vec<u16>> {
    let mut table = fs_err::read_to_string(process.join(format!("net/{protocol}")))?;
    // The kernel may lack IPv6.
    table += &fs_err::read_to_string(process.join(format!("net/{protocol}6"))).unwrap_or_default();

    let rows = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let unconnected = rows.filter(|row| row[2].ends_with(":0000"));
    let ports = unconnected.map(|row| u16::from_str_radix(row[1].rsplit_once(':').unwrap().1, 16).unwrap());
    Ok(ports.filter(|port| *port < FIRST_EPHEMERAL_PORT && *port != SSH_PORT).collect())
}

/// Of the system's own mounts, only `/dev/shm` is compared: its size shows the limit of memory.
fn read_mounts(machine: &Machine, facts: &mut Facts) -> io::Result<()> {
    let table = fs_err::read_to_string(machine.proc().join("mounts"))?;
    let mut mounts: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for row in table.lines().map(|line| line.split(' ').collect::<Vec<_>>()) {
        let point = row[1];
        let is_system = point == "/"
            || ["/proc", "/sys", "/dev", "/run", "/var/lib/docker"].iter().any(|top| point.starts_with(top));
        if !is_system || point == "/dev/shm" {
            let options: Vec<&str> =
                row[3].split(',').filter(|option| !option.contains("dir=") && !option.starts_with("uuid=")).collect();
            mounts.entry(point).or_default().push(format!("{} {} {}", row[0], row[2], options.join(",")));
        }
    }
    for (point, stacked) in mounts {
        facts.add(format!("mount {point}"), [("options", stacked.join("; "))]);
    }
    Ok(())
}

/// Records the programs of features, and the workers and tunnels of Muster. All others come and go.
fn read_processes(machine: &Machine, names: &Names, facts: &mut Facts) -> io::Result<()> {
    for (folder, command) in machine.processes()? {
        if let Some(helper) = command.split(' ').nth(1).filter(|word| ["worker", "vpn-tunnel"].contains(word)) {
            facts.add(format!("process muster {helper}"), []);
        }
        let Some(arguments) = command.strip_prefix("/usr/bin/perl /opt/listen ") else { continue };

        let read = |name: &str| fs_err::read_to_string(folder.join(name));
        let first_word = |text: String, name: &str| {
            let word = status_field(&text, name).and_then(|rest| rest.split_whitespace().next());
            word.map(str::to_owned).ok_or_else(|| io::Error::other("the process has ended"))
        };
        let environment = read("environ")?;
        let mut variables: Vec<&str> = environment.split('\0').filter(|entry| entry.starts_with("MODEL_")).collect();
        variables.sort_unstable();
        let open_files = first_word(read("limits")?, "Max open files")?;
        let working_folder = fs_err::read_link(folder.join("cwd"))?.display().to_string();

        let fields = [
            ("user", names.user(first_word(read("status")?, "Uid:")?.parse().unwrap())),
            ("environment", variables.join(" ")),
            // On a test host, the path begins with that of its root.
            ("cwd", working_folder.rsplit("/root").next().unwrap().to_owned()),
            // Features choose less than 1,000. A higher limit is inherited from the log-in that has started the agent.
            ("open_files", if open_files.len() <= 3 { open_files } else { "inherited".to_owned() }),
            ("memory", first_word(read("limits")?, "Max data size")?),
            (STAMP, folder.display().to_string()),
        ];
        facts.add(format!("process {arguments}"), fields);
    }
    Ok(())
}

fn ask(machine: &Machine, arguments: &[&str]) -> io::Result<String> {
    let output = machine.enter(arguments);
    if output.code != 0 {
        return Err(io::Error::other(output.to_string()));
    }
    Ok(output.stdout.trim().to_owned())
}
