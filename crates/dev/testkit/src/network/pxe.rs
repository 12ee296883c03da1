//! Scripted machines that boot from the network as firmware and loaders do, from any boot server.

use std::io::{self, BufRead as _, BufReader, Write};
use std::net::{Ipv4Addr, SocketAddrV4, TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

pub use dhcproto::v4::{DhcpOption, Message, MessageType, OptionCode};
use dhcproto::{Decodable as _, Encodable as _};
use nix::sys::socket::{setsockopt, sockopt};
use socket2::{Domain, Socket, Type};

use crate::servers::TOOLS;
use crate::{Network, require_networks, skipped};

pub const SERVER: Ipv4Addr = Ipv4Addr::new(10, 93, 0, 1);
const RETRY: Duration = Duration::from_secs(1);
const LIMIT: Duration = Duration::from_mins(1);
const BLOCK_BYTES: usize = 1468;

/// Two networks with a cable between them: the server has `boot0` with 10.93.0.1/16, and all machines share `eth0`.
pub struct Link {
    pub server: Network,
    pub machines: Network,
}

/// Machine N, from 1 to 250, has the MAC 52:54:00:93:01:NN and the address 10.93.1.N. Its thread must be in `Link::machines`.
#[derive(Debug, Clone, Copy)]
pub struct Machine(pub u8);

/// What sends a DHCP request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Client {
    Bios,
    Uefi,
    Arm,
    HttpBoot,
    Ipxe,
    Linux,
}

impl Link {
    /// The cable is not plugged in yet.
    pub fn new(machines: u8) -> Self {
        require_networks();
        let link = Self { server: Network::new(), machines: Network::new() };
        let cable = format!("link add boot0 up type veth peer name eth0 netns {}", link.machines.path());
        ip(&link.server, &format!("{cable}\naddress add {SERVER}/16 broadcast + dev boot0"));
        let addresses = (1..=machines).map(|number| format!("address add {}/16 dev eth0", Machine(number).address()));
        ip(&link.machines, &addresses.collect::<Vec<_>>().join("\n"));
        link
    }

    pub fn plug_in(&self) {
        ip(&self.machines, "link set eth0 up");
        for (network, name) in [(&self.server, "boot0"), (&self.machines, "eth0")] {
            let _inside = network.enter();
            crate::wait_for("the link", LIMIT, || {
                let mut all = nix::ifaddrs::getifaddrs().expect("interfaces can be listed");
                all.find(|it| {
                    it.interface_name == name && it.flags.contains(nix::net::if_::InterfaceFlags::IFF_RUNNING)
                })
            });
        }
    }
}

/// Runs commands of `ip`, one on each line.
pub fn ip(network: &Network, lines: &str) {
    let _inside = network.enter();
    let mut ip = Command::new("ip").args(["-batch", "-"]).stdin(Stdio::piped()).spawn().expect("`ip` is installed");
    writeln!(ip.stdin.take().expect("it is a pipe"), "{lines}").expect("`ip` reads its input");
    assert!(ip.wait().expect("`ip` ends").success(), "{lines}");
}

/// A program that `cargo xtask setup` has installed or unpacked.
pub fn tool(name: &str) -> PathBuf {
    let unpacked = ["bin", "usr/bin", "usr/sbin"].map(|folder| Path::new(TOOLS).join(folder).join(name));
    let found = muster_sys::find_program(name).or_else(|| unpacked.into_iter().find(|path| path.exists()));
    found.unwrap_or_else(|| skipped(&format!("{name} is missing; `cargo xtask setup` installs it")))
}

/// Sends requests, again each second, until a reply to the last one is as wanted. Returns the replies to all of them.
pub fn exchange(to: SocketAddrV4, requests: &[Message], is_wanted: impl Fn(&Message) -> bool) -> Vec<Message> {
    let socket = dhcp_socket().expect("the port of DHCP clients is free");
    let (start, mut replies, mut buffer) = (Instant::now(), Vec::new(), [0; 1500]);
    while start.elapsed() < LIMIT {
        for request in requests {
            socket.send_to(&request.to_vec().expect("it can be encoded"), to).expect("a request can be sent");
        }
        let sent = Instant::now();
        while let Some(length) = socket.recv(&mut buffer).ok().filter(|_| sent.elapsed() < RETRY) {
            let Some(index) = requests.iter().position(|request| request.xid().to_be_bytes() == buffer[4..8]) else {
                continue;
            };
            replies.push(Message::from_bytes(&buffer[..length]).expect("the reply is DHCP"));
            if index + 1 == requests.len() && replies.last().is_some_and(&is_wanted) {
                return replies;
            }
        }
    }
    panic!("no fitting reply to {requests:?}: {replies:?}");
}

pub fn broadcast(requests: &[Message], is_wanted: impl Fn(&Message) -> bool) -> Vec<Message> {
    exchange(SocketAddrV4::new(Ipv4Addr::BROADCAST, 67), requests, is_wanted)
}

/// Broadcasts a request that needs no reply.
pub fn send(request: &Message) {
    let bytes = request.to_vec().expect("it can be encoded");
    dhcp_socket().and_then(|socket| socket.send_to(&bytes, (Ipv4Addr::BROADCAST, 67))).expect("a request can be sent");
}

/// Empty if the reply names none.
pub fn boot_file(reply: &Message) -> String {
    let name = match reply.opts().get(OptionCode::BootfileName) {
        Some(DhcpOption::BootfileName(name)) => name,
        _ => reply.fname().unwrap_or_default(),
    };
    String::from_utf8_lossy(name).trim_end_matches('\0').to_owned()
}

fn dhcp_socket() -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::IPV4, Type::DGRAM, None)?;
    socket.set_reuse_address(true)?;
    socket.set_broadcast(true)?;
    socket.bind_device(Some(b"eth0"))?;
    // Each machine receives the replies to all others.
    setsockopt(&socket, sockopt::RcvBufForce, &(4 << 20))?;
    socket.set_read_timeout(Some(RETRY))?;
    socket.bind(&SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 68).into())?;
    Ok(socket.into())
}

impl Machine {
    pub fn mac(self) -> [u8; 6] {
        [0x52, 0x54, 0, 0x93, 1, self.0]
    }

    pub fn address(self) -> Ipv4Addr {
        Ipv4Addr::new(10, 93, 1, self.0)
    }

    /// With a client id that differs between the clients of one machine.
    pub fn request(self, kind: MessageType, client: Client) -> Message {
        let mut request = Message::default();
        request.set_chaddr(&self.mac()).set_flags(dhcproto::v4::Flags::default().set_broadcast());
        let options = request.opts_mut();
        options.insert(DhcpOption::MessageType(kind));
        options.insert(DhcpOption::ClientIdentifier(vec![0, client as u8, self.0]));
        let (class, architecture): (_, u16) = match client {
            Client::Bios => ("PXEClient", 0),
            Client::Uefi | Client::Ipxe => ("PXEClient", 7),
            Client::Arm => ("PXEClient", 11),
            Client::HttpBoot => ("HTTPClient", 16),
            Client::Linux => return request,
        };
        options.insert(DhcpOption::ClassIdentifier(format!("{class}:Arch:{architecture:05}:UNDI:003016").into()));
        options.insert(DhcpOption::ClientSystemArchitecture(architecture.into()));
        if client == Client::Ipxe {
            options.insert(DhcpOption::UserClass(b"iPXE".into()));
        }
        request
    }

    /// Takes the first offer of an address, and returns its acknowledgement.
    pub fn lease(self, client: Client) -> Message {
        let last =
            |request, is_wanted: fn(&Message) -> bool| broadcast(&[request], is_wanted).pop().expect("there is one");
        let offer = last(self.request(MessageType::Discover, client), |offer| !offer.yiaddr().is_unspecified());
        let mut request = self.request(MessageType::Request, client);
        request.opts_mut().insert(DhcpOption::RequestedIpAddress(offer.yiaddr()));
        request.opts_mut().insert(offer.opts().get(OptionCode::ServerIdentifier).expect("offers have it").clone());
        last(request, |reply| reply.opts().has_msg_type(MessageType::Ack))
    }

    /// Writes the loader, the kernel and the initrds.
    pub fn boot_with_ipxe(self, files: &mut impl Write) -> io::Result<()> {
        self.tftp(&boot_file(&self.lease(Client::Uefi)), 4, files)?;
        let mut script = Vec::new();
        self.download(&boot_file(&self.lease(Client::Ipxe)), &mut script)?;
        let script = String::from_utf8_lossy(&script);
        let mut urls = script.lines().filter_map(|line| line.strip_prefix("kernel ").or(line.strip_prefix("initrd ")));
        urls.try_for_each(|rest| self.download(rest.split(' ').next().unwrap_or_default(), files))
    }

    /// Writes shim, GRUB, the kernel and the initrds. GRUB uses no window.
    pub fn boot_with_grub(self, files: &mut impl Write) -> io::Result<()> {
        self.tftp(&boot_file(&self.lease(Client::Uefi)), 4, files)?;
        self.tftp("grubx64.efi", 4, files)?;
        let mut config = Vec::new();
        self.tftp("/grub/grub.cfg", 1, &mut config)?;
        let config = String::from_utf8_lossy(&config);
        config
            .split([' ', ';', '\n'])
            .filter(|word| word.starts_with('/'))
            .try_for_each(|path| self.tftp(path, 1, files))
    }

    pub fn udp_socket(self) -> io::Result<UdpSocket> {
        let socket = UdpSocket::bind((self.address(), 0))?;
        socket.set_read_timeout(Some(RETRY))?;
        Ok(socket)
    }

    /// Uses the window only if the server confirms it.
    pub fn tftp(self, name: &str, window: u16, file: &mut impl Write) -> io::Result<()> {
        let socket = self.udp_socket()?;
        let mut last = format!("\0\x01{name}\0octet\0blksize\0{BLOCK_BYTES}\0windowsize\0{window}\0").into_bytes();
        let (mut peer, mut window, mut heard) = (None, window, Instant::now());
        let (mut block, mut unconfirmed, mut buffer) = (0_u16, 0, [0; 4 + BLOCK_BYTES]);
        socket.send_to(&last, (SERVER, 69))?;
        while heard.elapsed() < LIMIT {
            let Ok((length, source)) = socket.recv_from(&mut buffer) else {
                socket.send_to(&last, peer.unwrap_or((SERVER, 69).into()))?;
                unconfirmed = 0;
                continue;
            };
            let is_last = match &buffer[..length] {
                _ if *peer.get_or_insert(source) != source => continue,
                [0, 5, _, _, message @ ..] => return Err(io::Error::other(String::from_utf8_lossy(message))),
                [0, 6, options @ ..] if block == 0 => {
                    window = if String::from_utf8_lossy(options).contains("windowsize") { window } else { 1 };
                    unconfirmed = window;
                    false
                }
                [0, 3, high, low, data @ ..] if u16::from_be_bytes([*high, *low]) == block.wrapping_add(1) => {
                    file.write_all(data)?;
                    (block, unconfirmed) = (block.wrapping_add(1), unconfirmed + 1);
                    data.len() < BLOCK_BYTES
                }
                _ => continue,
            };
            (last, heard) = ([[0, 4], block.to_be_bytes()].concat(), Instant::now());
            if is_last || unconfirmed == window {
                socket.send_to(&last, source)?;
                unconfirmed = 0;
            }
            if is_last {
                return Ok(());
            }
        }
        Err(io::ErrorKind::TimedOut.into())
    }

    pub fn connect(self, server: SocketAddrV4) -> io::Result<TcpStream> {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.bind(&SocketAddrV4::new(self.address(), 0).into())?;
        socket.set_read_timeout(Some(LIMIT))?;
        socket.connect(&server.into())?;
        Ok(socket.into())
    }

    /// Returns the status, and writes the body. The URL is `http://IP:PORT/PATH`.
    pub fn http(self, method: &str, url: &str, content: &[u8], body: &mut impl Write) -> io::Result<u16> {
        let wrong = || io::Error::other(format!("no HTTP at {url}"));
        let (server, path) = url.strip_prefix("http://").and_then(|rest| rest.split_once('/')).ok_or_else(wrong)?;
        let mut stream = self.connect(server.parse().map_err(io::Error::other)?)?;
        let head = format!(
            "{method} /{path} HTTP/1.1\r\nHost: {server}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n",
            content.len()
        );
        stream.write_all(&[head.as_bytes(), content].concat())?;
        let (mut stream, mut head) = (BufReader::with_capacity(128 << 10, stream), String::new());
        while stream.read_line(&mut head)? > 2 {}
        io::copy(&mut stream, body)?;
        head.split(' ').nth(1).and_then(|status| status.parse().ok()).ok_or_else(wrong)
    }

    fn download(self, url: &str, file: &mut impl Write) -> io::Result<()> {
        match self.http("GET", url, &[], file)? {
            200 => Ok(()),
            status => Err(io::Error::other(format!("{url}: status {status}"))),
        }
    }
}
