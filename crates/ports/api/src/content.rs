//! Defines how an owner sends a node the content that its next document names. Hashes are SHA-256 in lower-case hex.

use bytes::{Buf as _, BufMut as _};
use serde::{Deserialize, Serialize};

use crate::AgentRoute;

/// A missing manifest hides the files of its tree. So the owner asks, sends, and asks again until nothing is missing.
pub const MISSING_CONTENT: AgentRoute<MissingRequest, Missing> =
    AgentRoute::post("the files that it lacks", "/config/content/missing").slow();

/// The body is no JSON, but encoded [`Piece`]s.
pub const PUT_CONTENT: AgentRoute<[u8], ()> = AgentRoute::post("the files for its configuration", "/config/content");

/// The most bytes of content in one request.
pub const BATCH_BYTES_MAX: usize = 4 << 20;
/// The largest request, with the headers of its pieces.
pub const BODY_BYTES_MAX: usize = 2 * BATCH_BYTES_MAX;

/// The most hashes in one answer.
pub const MISSING_MAX: usize = 20_000;

const HASH_BYTES: usize = 64;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingRequest {
    pub files: Vec<String>,
    /// The hashes of their manifests.
    pub trees: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Missing {
    /// The files and manifests that the node lacks, each once, up to [`MISSING_MAX`].
    pub missing: Vec<String>,
}

/// A file or manifest, or a part of it. The parts are sent in their order, and the offset 0 begins anew.
#[derive(Clone, PartialEq, Eq)]
pub struct Piece {
    /// Of the whole content.
    pub hash: String,
    /// Of the whole content.
    pub size: u64,
    pub offset: u64,
    pub bytes: Vec<u8>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a piece of content is cut off, or has an invalid header")]
pub struct InvalidPiece;

impl Piece {
    /// The hash as text, followed by size, offset and length, each with 8 bytes in big endian.
    pub const HEADER_BYTES: usize = HASH_BYTES + 3 * 8;

    /// Appends the piece to the body of a request.
    pub fn encode(&self, body: &mut Vec<u8>) {
        assert_eq!(self.hash.len(), HASH_BYTES, "a hash is SHA-256 in hex");
        body.put_slice(self.hash.as_bytes());
        body.put_u64(self.size);
        body.put_u64(self.offset);
        body.put_u64(self.bytes.len() as u64);
        body.put_slice(&self.bytes);
    }

    /// Reads all pieces of a request.
    pub fn decode(mut body: &[u8]) -> Result<Vec<Self>, InvalidPiece> {
        let mut pieces = Vec::new();
        while !body.is_empty() {
            let (header, rest) = body.split_at_checked(Self::HEADER_BYTES).ok_or(InvalidPiece)?;
            let (hash, mut numbers) = header.split_at(HASH_BYTES);
            let size = numbers.get_u64();
            let offset = numbers.get_u64();
            let length = numbers.get_u64();

            let is_hex = hash.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
            if !is_hex || offset.checked_add(length).is_none_or(|end| end > size) {
                return Err(InvalidPiece);
            }
            let parts = usize::try_from(length).ok().and_then(|length| rest.split_at_checked(length));
            let (bytes, rest) = parts.ok_or(InvalidPiece)?;
            pieces.push(Self { hash: String::from_utf8_lossy(hash).into_owned(), size, offset, bytes: bytes.to_vec() });
            body = rest;
        }
        Ok(pieces)
    }
}

impl std::fmt::Debug for Piece {
    /// Omits the bytes, which may be private.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Piece").field("hash", &self.hash).field("offset", &self.offset).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn body(pieces: &[Piece]) -> Vec<u8> {
        let mut body = Vec::new();
        for piece in pieces {
            piece.encode(&mut body);
        }
        body
    }

    #[test]
    fn pieces_share_a_request_and_invalid_ones_are_refused() {
        let part = Piece { hash: "a".repeat(64), size: 9, offset: 4, bytes: b"hello".to_vec() };
        let empty = Piece { hash: "0".repeat(64), size: 0, offset: 0, bytes: Vec::new() };
        let both = [empty, part.clone()];
        let sent = body(&both);
        assert_eq!(Piece::decode(&sent).unwrap(), both);

        assert_eq!(Piece::decode(&sent[..sent.len() - 1]), Err(InvalidPiece));
        assert_eq!(Piece::decode(&body(&[Piece { size: 8, ..part.clone() }])), Err(InvalidPiece));
        assert_eq!(Piece::decode(&body(&[Piece { hash: "../a".repeat(16), ..part }])), Err(InvalidPiece));
    }
}
