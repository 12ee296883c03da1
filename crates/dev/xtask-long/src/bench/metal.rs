//! Measures how long many scripted machines take to fetch their boot files, from the boot service and from dnsmasq with nginx.

use std::fmt::Write as _;
use std::io;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use muster_netboot::{Addressing, Boot, BootConfig, BootMachine, InterfaceChoice, Linux, Loader, Mac, files_folder};
use muster_testkit::pxe::{Link, Machine, SERVER, tool};
use xtask::out::say;

use super::measure::{mebibytes, median, milliseconds};

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u8).range(1..=250))]
    machines: u8,
    /// How often each time is measured
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=99))]
    runs: u32,
}

const PORT: u16 = 8080;
/// About the sizes of Debian's files, and of the first stage.
const FILES: [(&str, usize); 5] = [
    ("snponly.efi", 170 << 10),
    ("shimx64.efi", 1 << 20),
    ("grubx64.efi", 4 << 20),
    ("vmlinuz", 8 << 20),
    ("initrd", 18 << 20),
];

const METHOD: &str = "Method: scripted machines start together, on the same computer as the server and connected by a veth pair. \
    With *iPXE* they use DHCP, TFTP for the loader, DHCP, and HTTP for a kernel of 8 MiB and an initramfs of 18 MiB; with *GRUB*, \
    DHCP and TFTP for 31 MiB, the kernel and the initramfs without a window. The time ends when the last one has its files, and is \
    the median. Memory is the sum of the peak resident sizes of the server's processes. dnsmasq has fixed addresses, `no-ping` and \
    `tftp-max=1000`; nginx has `sendfile` and a worker for each processor.\n\nAims: at least as fast, in at most 100 MB.";

/// Ended when this is dropped.
struct Servers(Vec<Child>);

/// Counts what is written to it.
struct Counter(usize);

pub(super) fn run(args: &Args, program: &Path) -> Result<String> {
    let mut table = format!("| {} machines | server | time | memory |\n|---|---|---|---|\n", args.machines);
    for (name, loader) in [("iPXE", Loader::Ipxe), ("GRUB", Loader::Grub)] {
        for contender in ["Muster", "dnsmasq and nginx"] {
            let (link, folder) = (Link::new(args.machines), tempfile::tempdir()?);
            link.plug_in();
            let files = files_folder(folder.path());
            fs_err::create_dir(&files)?;
            for (name, bytes) in FILES {
                fs_err::write(files.join(name), vec![0xa5; bytes])?;
            }
            let config = config(args.machines, &loader)?;
            let inside = link.server.enter();
            let servers = if contender == "Muster" {
                muster(program, folder.path(), &config)?
            } else {
                peers(folder.path(), &config)?
            };
            drop(inside);
            let _inside = link.machines.enter();
            // The first machine repeats its requests until the server has started.
            boot(1, &loader)?;
            let times = (0..args.runs).map(|_| boot(args.machines, &loader)).collect::<Result<Vec<_>>>()?;
            let (time, memory) =
                (milliseconds(median(times).context("there are runs")?), mebibytes(servers.peak_memory()?));
            say(&format!("{name}, {contender}: {time}, {memory}"));
            writeln!(table, "| {name} | {contender} | {time} | {memory} |")?;
        }
    }
    Ok(format!("{table}\n{METHOD}"))
}

fn config(machines: u8, loader: &Loader) -> Result<BootConfig> {
    let addressing = Addressing::Own { subnet: "10.93.0.0/16".parse()?, gateway: None, dns: Vec::new() };
    let mut config = BootConfig::new(InterfaceChoice::Name("boot0".to_owned()), addressing, PORT);
    let linux = Linux { kernel: "vmlinuz".to_owned(), initrds: vec!["initrd".to_owned()], arguments: Vec::new() };
    for machine in (1..=machines).map(Machine) {
        let listed = BootMachine::new(
            Mac::new(machine.mac())?,
            format!("m{}", machine.0),
            machine.address(),
            Boot::Linux(linux.clone()),
        );
        config.machines.push(BootMachine { loader: loader.clone(), ..listed });
    }
    Ok(config)
}

fn muster(program: &Path, folder: &Path, config: &BootConfig) -> Result<Servers> {
    fs_err::write(folder.join("config.json"), serde_json::to_vec(config)?)?;
    let mut service = Command::new(program);
    service.args(["provider-helper", "metal", "boot-service"]).arg(folder).stdin(Stdio::null());
    Ok(Servers(vec![service.spawn()?]))
}

fn peers(folder: &Path, config: &BootConfig) -> Result<Servers> {
    let (files, web) = (files_folder(folder), format!("http://{SERVER}:{PORT}"));
    fs_err::write(files.join("boot.ipxe"), format!("#!ipxe\nkernel {web}/vmlinuz\ninitrd {web}/initrd\nboot\n"))?;
    fs_err::create_dir(files.join("grub"))?;
    fs_err::write(files.join("grub/grub.cfg"), "linux /vmlinuz\ninitrd /initrd\nboot\n")?;
    let loader = if config.machines[0].loader == Loader::Grub { "shimx64.efi" } else { "snponly.efi" };
    let (root, home) = (files.display(), folder.display());
    let mut dnsmasq = format!(
        "port=0\nuser=root\ninterface=boot0\nno-ping\nquiet-dhcp\nquiet-tftp\ndhcp-authoritative\ndhcp-ignore-clid\nleasefile-ro\n\
         dhcp-range=10.93.0.0,static,255.255.0.0\nenable-tftp\ntftp-root={root}\ntftp-max=1000\ndhcp-userclass=set:ipxe,iPXE\n\
         dhcp-boot=tag:ipxe,{web}/boot.ipxe\ndhcp-boot=tag:!ipxe,{loader}\n"
    );
    for machine in &config.machines {
        writeln!(dnsmasq, "dhcp-host={},{}", machine.mac, machine.address)?;
    }
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|name| format!("{name}_temp_path {home}/{name};"))
        .join(" ");
    let nginx = format!(
        "daemon off; user root; worker_processes auto; pid {home}/nginx.pid; events {{ worker_connections 1024; }}\n\
         http {{ {temporary} access_log off; sendfile on; tcp_nopush on; server {{ listen {SERVER}:{PORT} backlog=1024; root {root}; }} }}\n"
    );
    let mut servers = Servers(Vec::new());
    for (name, options, text) in [("nginx", ["-e", "stderr", "-c"], nginx), ("dnsmasq", ["-d", "-R", "-C"], dnsmasq)] {
        let path = folder.join(format!("{name}.conf"));
        fs_err::write(&path, text)?;
        servers.0.push(Command::new(tool(name)).args(options).arg(path).stdin(Stdio::null()).spawn()?);
    }
    Ok(servers)
}

/// Returns the time until all have their files.
fn boot(machines: u8, loader: &Loader) -> Result<Duration> {
    let uses_grub = *loader == Loader::Grub;
    let needed: &[usize] = if uses_grub { &[1, 2, 3, 4] } else { &[0, 3, 4] };
    let expected: usize = needed.iter().map(|index| FILES[*index].1).sum();
    let one = |machine: Machine| {
        let mut received = Counter(0);
        if uses_grub { machine.boot_with_grub(&mut received) } else { machine.boot_with_ipxe(&mut received) }?;
        ensure!(received.0 == expected, "{machine:?} has received {} of {expected} bytes", received.0);
        Ok(())
    };
    let start = Instant::now();
    std::thread::scope(|scope| {
        let threads: Vec<_> = (1..=machines).map(|number| scope.spawn(move || one(Machine(number)))).collect();
        threads.into_iter().try_for_each(|thread| thread.join().ok().context("a machine has got no address")?)
    })?;
    Ok(start.elapsed())
}

impl Servers {
    fn peak_memory(&self) -> Result<u64> {
        let mut kibibytes = 0;
        for id in self.0.iter().map(|server| server.id().to_string()) {
            let workers = fs_err::read_to_string(format!("/proc/{id}/task/{id}/children"))?;
            for process in workers.split_whitespace().chain([id.as_str()]) {
                let status = fs_err::read_to_string(format!("/proc/{process}/status"))?;
                let peak =
                    status.lines().find_map(|line| line.strip_prefix("VmHWM:")).context("the server has ended")?;
                kibibytes += peak.trim().trim_end_matches(" kB").parse::<u64>()?;
            }
        }
        Ok(kibibytes << 10)
    }
}

impl Drop for Servers {
    /// After SIGKILL, the workers of nginx would stay.
    fn drop(&mut self) {
        for server in &mut self.0 {
            nix::sys::signal::kill(nix::unistd::Pid::from_raw(server.id().cast_signed()), nix::sys::signal::SIGTERM)
                .ok();
            server.wait().ok();
        }
    }
}

impl io::Write for Counter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
