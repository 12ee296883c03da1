//! Parses what TFTP clients send, and negotiates options (RFC 1350, 2347, 2348, 2349 and 7440).

use std::time::Duration;

/// Fills an Ethernet frame: firmware does not reassemble fragments.
pub const BLOCK_BYTES_MAX: usize = 1468;
pub const WINDOW_MAX: usize = 32;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Packet {
    Read(ReadRequest),
    Write,
    Ack(u16),
    Error { code: u16, message: String },
}

/// Options that are unknown or out of range are ignored, and large sizes are reduced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadRequest {
    /// The last part of the path: loaders ask in folders of their own.
    pub name: String,
    pub block_bytes: Option<usize>,
    pub window: Option<usize>,
    pub timeout: Option<Duration>,
    pub wants_size: bool,
}

impl Packet {
    /// Text mode is served like binary mode.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        match bytes {
            [0, 1, rest @ ..] => ReadRequest::parse(rest).map(Self::Read),
            [0, 2, ..] => Some(Self::Write),
            [0, 4, high, low, ..] => Some(Self::Ack(u16::from_be_bytes([*high, *low]))),
            [0, 5, high, low, rest @ ..] => {
                let message = rest.split(|byte| *byte == 0).next().unwrap_or_default();
                let message = String::from_utf8_lossy(&message[..message.len().min(100)]).into_owned();
                Some(Self::Error { code: u16::from_be_bytes([*high, *low]), message })
            }
            _ => None,
        }
    }
}

impl ReadRequest {
    fn parse(bytes: &[u8]) -> Option<Self> {
        let mut fields = bytes.split(|byte| *byte == 0);
        let (path, mode) = (fields.next()?, fields.next()?);
        if !mode.eq_ignore_ascii_case(b"octet") && !mode.eq_ignore_ascii_case(b"netascii") {
            return None;
        }
        // Some firmware takes the end mark of the DHCP options for a part of the name.
        let path = path.strip_suffix(&[0xff]).unwrap_or(path);
        let name = String::from_utf8_lossy(path.rsplit(|byte| b"/\\".contains(byte)).next()?).into_owned();
        let mut request = Self { name, block_bytes: None, window: None, timeout: None, wants_size: false };
        while let Some((option, value)) = fields.next().zip(fields.next()) {
            let number: Option<usize> = std::str::from_utf8(value).ok().and_then(|value| value.parse().ok());
            match (option.to_ascii_lowercase().as_slice(), number) {
                (b"blksize", Some(bytes @ 8..)) => request.block_bytes = Some(bytes.min(BLOCK_BYTES_MAX)),
                (b"windowsize", Some(blocks @ 1..)) => request.window = Some(blocks.min(WINDOW_MAX)),
                (b"timeout", Some(seconds @ 1..=255)) => request.timeout = Some(Duration::from_secs(seconds as u64)),
                (b"tsize", Some(_)) => request.wants_size = true,
                _ => {}
            }
        }
        Some(request)
    }

    /// The packet that confirms the options; `None` if there are none.
    pub fn confirmation(&self, file_bytes: u64) -> Option<Vec<u8>> {
        let options = [
            ("blksize", self.block_bytes.map(|bytes| bytes as u64)),
            ("tsize", self.wants_size.then_some(file_bytes)),
            ("timeout", self.timeout.map(|timeout| timeout.as_secs())),
            ("windowsize", self.window.map(|blocks| blocks as u64)),
        ];
        let text: String =
            options.iter().filter_map(|(name, value)| Some(format!("{name}\0{}\0", (*value)?))).collect();
        (!text.is_empty()).then(|| [&[0, 6], text.as_bytes()].concat())
    }
}

pub(super) fn error(code: u8, message: &str) -> Vec<u8> {
    [&[0, 5, 0, code], message.as_bytes(), &[0]].concat()
}
