//! LZW as in Go's `compress/lzw` (the variant of GIF: LSB first, 8 bits), with a limit on the decompressed size.

use weezl::{BitOrder, LzwStatus, decode, encode};

const LITERAL_BITS: u8 = 8;
pub const ALGORITHM_LZW: u8 = 0;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CompressError {
    #[error("unknown compression {0}; only LZW (0) is supported")]
    Algorithm(u8),
    #[error("the message decompresses to more than {max} bytes")]
    TooLong { max: usize },
    #[error("the {len} compressed bytes are damaged: {left} cannot be decoded after {inflated} bytes of output")]
    Damaged { len: usize, left: usize, inflated: usize },
}

pub fn deflate(bytes: &[u8]) -> Vec<u8> {
    // Writing to memory cannot fail, and LZW accepts any bytes with 8 bits.
    encode::Encoder::new(BitOrder::Lsb, LITERAL_BITS).encode(bytes).unwrap_or_default()
}

pub fn inflate(algorithm: u8, mut bytes: &[u8], max: usize) -> Result<Vec<u8>, CompressError> {
    if algorithm != ALGORITHM_LZW {
        return Err(CompressError::Algorithm(algorithm));
    }
    let len = bytes.len();
    let mut decoder = decode::Decoder::new(BitOrder::Lsb, LITERAL_BITS);
    let mut inflated = Vec::new();
    let mut chunk = [0; 4096];
    loop {
        let step = decoder.decode_bytes(bytes, &mut chunk);
        bytes = bytes.get(step.consumed_in..).unwrap_or_default();
        if inflated.len() + step.consumed_out > max {
            return Err(CompressError::TooLong { max });
        }
        inflated.extend_from_slice(&chunk[..step.consumed_out]);
        match step.status {
            Ok(LzwStatus::Done) => return Ok(inflated),
            // Also if nothing was read or written: this may have been the code that clears the table, read earlier.
            Ok(LzwStatus::Ok) => {}
            Ok(LzwStatus::NoProgress) | Err(_) => {
                return Err(CompressError::Damaged { len, left: bytes.len(), inflated: inflated.len() });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_deflated_inflates_to_the_same() {
        for len in [0_usize, 1, 300, 5000, 100_000] {
            let bytes: Vec<u8> = (0..len).map(|at| (at * at % 251).to_le_bytes()[0]).collect();
            assert_eq!(inflate(ALGORITHM_LZW, &deflate(&bytes), len), Ok(bytes), "{len}");
        }
    }

    /// The table is cleared right after the 4096th byte, where a chunk of output ends, and the input has been read completely.
    #[test]
    fn a_step_without_bytes_is_no_damage() {
        let mut state = 531_u32;
        let bytes = std::iter::repeat_with(|| {
            state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            ((state >> 16) % 165).to_le_bytes()[0]
        });
        let bytes: Vec<u8> = bytes.take(4097).collect();
        assert_eq!(inflate(ALGORITHM_LZW, &deflate(&bytes), bytes.len()), Ok(bytes));
    }

    #[test]
    fn a_bomb_is_refused_when_it_grows_too_large() {
        let bomb = deflate(&vec![0; 10_000_000]);
        assert!(bomb.len() < 20_000, "{} bytes", bomb.len());
        assert_eq!(inflate(ALGORITHM_LZW, &bomb, 65_536), Err(CompressError::TooLong { max: 65_536 }));
    }

    #[test]
    fn damage_is_noticed() {
        let mut deflated = deflate(b"hello hello hello hello");
        deflated.pop();
        deflated.pop();
        let damaged = inflate(ALGORITHM_LZW, &deflated, 100);
        assert!(matches!(damaged, Err(CompressError::Damaged { left: 0, .. })), "{damaged:?}");
        assert_eq!(inflate(1, &deflated, 100), Err(CompressError::Algorithm(1)));
    }
}
