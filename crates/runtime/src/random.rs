//! Random numbers that are reproducible from a seed.

/// A seeded random number generator. Each place in the code that draws random numbers has its own
/// generator.
///
/// The algorithm is `SplitMix64` (Steele, Lea, Flood 2014). Its numbers are predictable: do not use
/// them for secrets.
#[derive(Clone, Debug)]
pub struct Rng {
    state: u64,
}

impl Rng {
    /// Creates a generator from the seed and the name of the place in the code that uses it. If one
    /// place draws more or fewer numbers, those of other places do not change.
    #[must_use]
    pub fn new(seed: u64, place: &str) -> Self {
        // FNV-1a of the name. Any hash function that never changes would do.
        let hash = place.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
        });
        // Mixes the seed into the state a second time. Otherwise two generators would draw the same
        // numbers if they had the same value of `seed ^ hash`.
        let mut rng = Self { state: seed ^ hash };
        rng.state = rng.next_u64() ^ seed.rotate_left(32);
        rng
    }

    /// A random number of 64 bits.
    pub fn next_u64(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.state;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// A random `i32`.
    #[allow(clippy::cast_possible_truncation)] // The low half is as random as the rest.
    pub fn next_i32(&mut self) -> i32 {
        self.next_u64() as i32
    }

    /// A random `i64`.
    pub fn next_i64(&mut self) -> i64 {
        self.next_u64().cast_signed()
    }

    /// A random number below `bound`, or 0 if `bound` is 0.
    #[allow(clippy::cast_possible_truncation)] // The product's high half is below `bound`.
    pub fn below(&mut self, bound: u64) -> u64 {
        ((u128::from(self.next_u64()) * u128::from(bound)) >> 64) as u64
    }

    /// A random number from 0 to 1, without 1 itself.
    pub fn next_f64(&mut self) -> f64 {
        (self.next_u64() >> 11) as f64 / (1u64 << 53) as f64
    }

    /// True with the given probability.
    pub fn chance(&mut self, probability: f64) -> bool {
        self.next_f64() < probability
    }

    /// Puts a list into random order.
    #[allow(clippy::cast_possible_truncation)] // Indices of a slice.
    pub fn shuffle<T>(&mut self, list: &mut [T]) {
        for last in (1..list.len()).rev() {
            list.swap(last, self.below(last as u64 + 1) as usize);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_depend_only_on_the_seed_and_the_place() {
        let draw = |seed, place| {
            let mut rng = Rng::new(seed, place);
            [rng.next_u64(), rng.next_u64()]
        };
        assert_eq!(draw(7, "loss"), draw(7, "loss"));
        assert_ne!(draw(7, "loss"), draw(7, "delay"));
        assert_ne!(draw(7, "loss"), draw(8, "loss"));
    }

    #[test]
    fn numbers_below_a_bound_cover_its_whole_range() {
        let mut rng = Rng::new(1, "test");
        let mut counts = [0u32; 5];
        for _ in 0..1_000 {
            counts[usize::try_from(rng.below(5)).unwrap()] += 1;
        }
        assert!(counts.iter().all(|&count| count > 100), "{counts:?}");
        assert_eq!(rng.below(0), 0);
    }
}
