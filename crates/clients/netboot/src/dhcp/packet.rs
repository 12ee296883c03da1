//! Parses and writes packets of DHCP for Ethernet. Options stay bytes, so a malformed one cannot hide others.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use muster_types::Mac;

/// Codes of options (RFC 2132, RFC 3004, RFC 4578).
pub mod option {
    pub const SUBNET_MASK: u8 = 1;
    pub const ROUTER: u8 = 3;
    pub const NAME_SERVERS: u8 = 6;
    pub const HOST_NAME: u8 = 12;
    pub const VENDOR: u8 = 43;
    pub const REQUESTED_ADDRESS: u8 = 50;
    pub const LEASE_TIME: u8 = 51;
    pub const OVERLOAD: u8 = 52;
    pub const KIND: u8 = 53;
    pub const SERVER_ID: u8 = 54;
    pub const PARAMETERS: u8 = 55;
    pub const VENDOR_CLASS: u8 = 60;
    pub const BOOT_FILE: u8 = 67;
    pub const USER_CLASS: u8 = 77;
    pub const ARCHITECTURE: u8 = 93;
    pub const INTERFACE_VERSION: u8 = 94;
    pub const MACHINE_ID: u8 = 97;
    pub const IPXE: u8 = 175;
    /// From the range for private use: marks Muster's packets.
    pub const MARK: u8 = 224;
}

const COOKIE: [u8; 4] = [99, 130, 83, 99];
const SERVER_NAME: std::ops::Range<usize> = 44..108;
const FILE: std::ops::Range<usize> = 108..236;
const OPTIONS_START: usize = 240;
/// Some clients drop packets that are shorter than those of BOOTP.
const BYTES_MIN: usize = 300;
const PAD: u8 = 0;
const END: u8 = 255;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Discover = 1,
    Offer,
    Request,
    Decline,
    Ack,
    Nak,
    Release,
    Inform,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Packet {
    pub kind: Kind,
    pub transaction: [u8; 4],
    pub wants_broadcast: bool,
    pub client_address: Ipv4Addr,
    pub your_address: Ipv4Addr,
    pub next_server: Ipv4Addr,
    pub relay: Ipv4Addr,
    pub mac: Mac,
    /// Only its first 127 bytes are written.
    pub file: Vec<u8>,
    /// Without `KIND` and `OVERLOAD`. The parts of a repeated option are joined (RFC 3396).
    pub options: BTreeMap<u8, Vec<u8>>,
}

impl Kind {
    const ALL: [Self; 8] =
        [Self::Discover, Self::Offer, Self::Request, Self::Decline, Self::Ack, Self::Nak, Self::Release, Self::Inform];

    fn operation(self) -> u8 {
        if matches!(self, Self::Offer | Self::Ack | Self::Nak) { 2 } else { 1 }
    }
}

impl Packet {
    pub fn new(kind: Kind, mac: Mac, transaction: [u8; 4]) -> Self {
        Self {
            kind,
            transaction,
            wants_broadcast: true,
            client_address: Ipv4Addr::UNSPECIFIED,
            your_address: Ipv4Addr::UNSPECIFIED,
            next_server: Ipv4Addr::UNSPECIFIED,
            relay: Ipv4Addr::UNSPECIFIED,
            mac,
            file: Vec::new(),
            options: BTreeMap::new(),
        }
    }

    /// `None` for anything else, including plain BOOTP.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let (head, rest) = bytes.split_first_chunk::<OPTIONS_START>()?;
        if head[1..3] != [1, 6] || head[FILE.end..] != COOKIE {
            return None;
        }
        let mut options = BTreeMap::new();
        read_options(rest, &mut options);
        let overload = options.get(&option::OVERLOAD).and_then(|value| value.first().copied()).unwrap_or(0);
        let mut file = head[FILE].split(|byte| *byte == 0).next().unwrap_or_default().to_vec();
        file.truncate(FILE.len() - 1);
        if overload & 1 != 0 {
            file.clear();
            read_options(&head[FILE], &mut options);
        }
        if overload & 2 != 0 {
            read_options(&head[SERVER_NAME], &mut options);
        }
        options.remove(&option::OVERLOAD);
        let number = *options.remove(&option::KIND)?.first()?;
        let kind = Kind::ALL.into_iter().find(|kind| *kind as u8 == number && kind.operation() == head[0])?;
        let four = |at: usize| [head[at], head[at + 1], head[at + 2], head[at + 3]];
        Some(Self {
            kind,
            transaction: four(4),
            wants_broadcast: head[10] & 0x80 != 0,
            client_address: four(12).into(),
            your_address: four(16).into(),
            next_server: four(20).into(),
            relay: four(24).into(),
            mac: Mac::new(*head[28..].first_chunk()?).ok()?,
            file,
            options,
        })
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = vec![self.kind.operation(), 1, 6, 0];
        bytes.extend(self.transaction);
        bytes.extend([0, 0, if self.wants_broadcast { 0x80 } else { 0 }, 0]);
        bytes.extend(
            [self.client_address, self.your_address, self.next_server, self.relay].iter().flat_map(Ipv4Addr::octets),
        );
        bytes.extend(self.mac.bytes());
        bytes.resize(FILE.start, 0);
        bytes.extend(self.file.iter().take(FILE.len() - 1));
        bytes.resize(FILE.end, 0);
        bytes.extend(COOKIE);
        bytes.extend([option::KIND, 1, self.kind as u8]);
        for (code, value) in &self.options {
            for part in value.chunks(255).chain(value.is_empty().then_some(&[][..])) {
                bytes.extend([*code, u8::try_from(part.len()).unwrap_or(u8::MAX)]);
                bytes.extend(part);
            }
        }
        bytes.push(END);
        bytes.resize(bytes.len().max(BYTES_MIN), PAD);
        bytes
    }

    pub fn option(&self, code: u8) -> Option<&[u8]> {
        self.options.get(&code).map(Vec::as_slice)
    }

    /// The first address in an option.
    pub fn address(&self, code: u8) -> Option<Ipv4Addr> {
        self.option(code)?.first_chunk::<4>().copied().map(Ipv4Addr::from)
    }

    pub fn set(&mut self, code: u8, value: impl AsRef<[u8]>) {
        self.options.insert(code, value.as_ref().to_vec());
    }
}

/// Stops at an option that is cut off: some firmware sends no end mark.
fn read_options(mut bytes: &[u8], options: &mut BTreeMap<u8, Vec<u8>>) {
    loop {
        bytes = match bytes {
            [PAD, rest @ ..] => rest,
            [code, length, rest @ ..] if *code != END => {
                let Some((value, rest)) = rest.split_at_checked(usize::from(*length)) else { return };
                options.entry(*code).or_default().extend(value);
                rest
            }
            _ => return,
        };
    }
}
