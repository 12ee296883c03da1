//! Defines how content is read by its hash, and verifies it meanwhile.

use std::io::{self, Read};
use std::sync::Arc;

use muster_cloudinit::content::{Content, Manifest};
use sha2::{Digest as _, Sha256};

/// A place that has content. Its errors name no hash, since the content may be secret.
pub trait ContentSource: Send + Sync {
    /// The reader fails before its last bytes unless they have the hash. Absent content is `NotFound`.
    fn open(&self, content: Content) -> io::Result<Box<dyn Read + Send>>;

    /// For content that fits into memory.
    fn bytes(&self, content: Content) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.open(content)?.read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    fn manifest(&self, content: Content) -> io::Result<Arc<Manifest>> {
        let manifest = Manifest::decode(&self.bytes(content)?);
        manifest.map(Arc::new).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
    }
}

/// Reads exactly one content, and fails with `InvalidData` in place of its last bytes if they do not have the hash.
pub struct Verified<R> {
    input: R,
    content: Content,
    left: u64,
    hash: Sha256,
    complaint: String,
}

impl<R: Read + Send + 'static> Verified<R> {
    /// `complaint` is the message for other bytes.
    pub fn boxed(input: R, content: Content, complaint: String) -> Box<dyn Read + Send> {
        Box::new(Self { input, content, left: content.size, hash: Sha256::new(), complaint })
    }
}

impl<R: Read> Read for Verified<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let wanted = buffer.len().min(usize::try_from(self.left).unwrap_or(usize::MAX));
        let length = if wanted == 0 { 0 } else { self.input.read(&mut buffer[..wanted])? };
        self.hash.update(&buffer[..length]);
        self.left -= length as u64;

        let is_short = length == 0 && wanted > 0;
        if is_short || self.left == 0 && <[u8; 32]>::from(self.hash.clone().finalize()) != self.content.hash.0 {
            return Err(io::Error::new(io::ErrorKind::InvalidData, self.complaint.clone()));
        }
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_bytes_are_never_read_to_their_end() {
        let read = |input: &'static [u8]| {
            let mut bytes = Vec::new();
            let result = Verified::boxed(input, Content::of(b"right"), "changed".to_owned()).read_to_end(&mut bytes);
            (result.is_ok(), bytes)
        };
        assert_eq!(read(b"right"), (true, b"right".to_vec()));
        assert_eq!(read(b"right, and more"), (true, b"right".to_vec()));
        assert_eq!(read(b"wrong"), (false, Vec::new()));
        assert_eq!(read(b"rig"), (false, b"rig".to_vec()));
    }
}
