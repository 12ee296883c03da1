//! Generates repeatable pseudo-random numbers, for election timeouts and simulations.

/// The generator `SplitMix64`. Not for keys.
#[derive(Debug, Clone)]
pub struct Random(pub u64);

impl Random {
    /// A number from zero to `limit - 1`.
    pub fn below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % limit.max(1)
    }
}
