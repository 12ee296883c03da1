//! Makes the tokens by which a repeated request is recognised.

use muster_types::ClientToken;

/// Returns a unique token of 128 random bits.
pub(crate) fn new_token() -> ClientToken {
    ClientToken::new(format!("{:032x}", rand::random::<u128>()))
}
