//! The generator SplitMix64, drawn from as by Java's `SplittableRandom`, so that a seed gives the same numbers as in
//! Kafka's tools.

/// A reproducible sequence of numbers. The default has the seed 0.
#[derive(Default)]
pub(crate) struct SplittableRandom(u64);

impl SplittableRandom {
    pub(crate) fn new(seed: i64) -> Self {
        Self(seed.cast_unsigned())
    }

    /// The next number below `bound`, which is from 1 to `i32::MAX`.
    pub(crate) fn below(&mut self, bound: u32) -> u32 {
        if bound.is_power_of_two() {
            return self.draw() & (bound - 1);
        }

        loop {
            let drawn = self.draw() >> 1;
            // The last, incomplete round of remainders would favour the small ones.
            if drawn - drawn % bound + bound <= 1 << 31 {
                return drawn % bound;
            }
        }
    }

    fn draw(&mut self) -> u32 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 33)).wrapping_mul(0x62a9_d9ed_7997_05f5);
        ((mixed ^ (mixed >> 28)).wrapping_mul(0xcb24_d0a5_c88c_35b3) >> 32) as u32
    }
}
