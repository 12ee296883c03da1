//! Sends requests to the kernel's nftables by netlink, so that nodes need no program `nft`.
//!
//! The formats are those of `linux/netlink.h` and `linux/netfilter/nfnetlink.h`.

use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};

use nix::errno::Errno;
use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket};

const SUBSYSTEM_NFTABLES: u16 = 10;
const BATCH_BEGIN: u16 = 16;
const BATCH_END: u16 = 17;
/// The family of tables for both IPv4 and IPv6.
const FAMILY_INET: u8 = 1;

const REPLY_ERROR: u16 = 2;
const REPLY_DONE: u16 = 3;

const FLAG_REQUEST: u16 = 0x1;
const FLAG_ACKNOWLEDGE: u16 = 0x4;
const FLAG_DUMP_INTERRUPTED: u16 = 0x10;
const FLAG_DUMP: u16 = 0x300;
pub(super) const FLAG_CREATE: u16 = 0x400;
pub(super) const FLAG_APPEND: u16 = 0x800;

const ATTRIBUTE_NESTED: u16 = 0x8000;
const HEADER_BYTES: usize = 16;
/// The kernel puts at most 32 KiB of a dump into one datagram.
const DATAGRAM_BYTES: usize = 64 << 10;
const DUMP_ATTEMPTS_MAX: usize = 5;

/// A list of encoded attributes.
#[derive(Debug, Clone, Default)]
pub(super) struct Attributes(Vec<u8>);

/// One request to nftables.
#[derive(Debug, Clone)]
pub(super) struct Request {
    pub(super) kind: u16,
    pub(super) flags: u16,
    pub(super) attributes: Attributes,
}

struct Reply {
    kind: u16,
    flags: u16,
    body: Vec<u8>,
}

impl Attributes {
    pub(super) fn bytes(mut self, kind: u16, value: &[u8]) -> Self {
        let length = u16::try_from(value.len() + 4).expect("callers split long lists");
        self.0.extend(length.to_ne_bytes());
        self.0.extend(kind.to_ne_bytes());
        self.0.extend(value);
        self.0.resize(self.0.len().next_multiple_of(4), 0);
        self
    }

    pub(super) fn text(self, kind: u16, value: &str) -> Self {
        self.bytes(kind, &[value.as_bytes(), &[0]].concat())
    }

    pub(super) fn number(self, kind: u16, value: u32) -> Self {
        self.bytes(kind, &value.to_be_bytes())
    }

    pub(super) fn nested(self, kind: u16, inner: &Self) -> Self {
        self.bytes(kind | ATTRIBUTE_NESTED, &inner.0)
    }
}

/// Carries out all requests, or none of them.
pub(super) fn transaction(requests: &[Request]) -> io::Result<()> {
    let mut batch = message(BATCH_BEGIN, 0, &[]);
    for (at, request) in requests.iter().enumerate() {
        let is_last = at + 1 == requests.len();
        let flags = if is_last { request.flags | FLAG_ACKNOWLEDGE } else { request.flags };
        batch.extend(message(SUBSYSTEM_NFTABLES << 8 | request.kind, flags, &request.attributes.0));
    }
    batch.extend(message(BATCH_END, 0, &[]));

    let kernel = submit(&batch)?;
    // The kernel has answered when `send` returns: with all errors, and then with the acknowledgement.
    let replies = receive(&kernel)?;
    replies.iter().try_for_each(Reply::result)
}

/// Returns the bodies of the objects that a request lists.
pub(super) fn dump(kind: u16, attributes: &Attributes) -> io::Result<Vec<Vec<u8>>> {
    for _ in 0..DUMP_ATTEMPTS_MAX {
        let kernel = submit(&message(SUBSYSTEM_NFTABLES << 8 | kind, FLAG_DUMP, &attributes.0))?;
        let mut replies: Vec<Reply> = Vec::new();
        while replies.last().is_none_or(|last| !last.is_end()) {
            replies.extend(receive(&kernel)?);
        }
        replies.iter().try_for_each(Reply::result)?;
        if replies.iter().all(|reply| reply.flags & FLAG_DUMP_INTERRUPTED == 0) {
            return Ok(replies.into_iter().filter(|reply| !reply.is_end()).map(|reply| reply.body).collect());
        }
    }
    Err(io::Error::other("other programs keep changing the rules of nftables"))
}

impl Reply {
    fn is_end(&self) -> bool {
        matches!(self.kind, REPLY_ERROR | REPLY_DONE)
    }

    fn result(&self) -> io::Result<()> {
        let code = self.body.first_chunk().filter(|_| self.is_end()).map_or(0, |bytes| i32::from_ne_bytes(*bytes));
        if code < 0 { Err(failed(Errno::from_raw(-code))) } else { Ok(()) }
    }
}

/// `nlmsghdr` and `nfgenmsg`, followed by the attributes.
fn message(kind: u16, flags: u16, attributes: &[u8]) -> Vec<u8> {
    let length = u32::try_from(HEADER_BYTES + 4 + attributes.len()).expect("attributes have lengths of 16 bits");
    let mut bytes = Vec::from(length.to_ne_bytes());
    bytes.extend(kind.to_ne_bytes());
    bytes.extend((flags | FLAG_REQUEST).to_ne_bytes());
    // Each socket has one request, so it needs neither a sequence number nor a port.
    bytes.extend([0; 8]);
    bytes.extend([FAMILY_INET, 0]);
    bytes.extend(SUBSYSTEM_NFTABLES.to_be_bytes());
    bytes.extend(attributes);
    bytes
}

fn submit(bytes: &[u8]) -> io::Result<OwnedFd> {
    let protocol = SockProtocol::NetlinkNetFilter;
    let kernel = socket(AddressFamily::Netlink, SockType::Raw, SockFlag::SOCK_CLOEXEC, protocol).map_err(failed)?;
    send(kernel.as_raw_fd(), bytes, MsgFlags::empty()).map_err(failed)?;
    Ok(kernel)
}

/// Reads the replies in the next datagram.
fn receive(kernel: &OwnedFd) -> io::Result<Vec<Reply>> {
    let mut buffer = vec![0; DATAGRAM_BYTES];
    let received = recv(kernel.as_raw_fd(), &mut buffer, MsgFlags::MSG_DONTWAIT).map_err(failed)?;

    let mut rest = &buffer[..received];
    let mut replies = Vec::new();
    while let Some(header) = rest.first_chunk::<HEADER_BYTES>() {
        let length = u32::from_ne_bytes([header[0], header[1], header[2], header[3]]) as usize;
        let length = length.clamp(HEADER_BYTES, rest.len());
        replies.push(Reply {
            kind: u16::from_ne_bytes([header[4], header[5]]),
            flags: u16::from_ne_bytes([header[6], header[7]]),
            body: rest[HEADER_BYTES..length].to_vec(),
        });
        rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
    }
    Ok(replies)
}

fn failed(code: Errno) -> io::Error {
    let error = io::Error::from(code);
    io::Error::new(error.kind(), format!("nftables of the kernel has answered: {error}"))
}
