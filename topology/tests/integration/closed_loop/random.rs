//! A seeded generator (SplitMix64) and the distributions that the simulation draws from.

pub struct Random(pub u64);

impl Random {
    /// Uniform in (0, 1).
    pub fn unit(&mut self) -> f64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (((z ^ (z >> 31)) >> 11) as f64 + 0.5) / (1u64 << 53) as f64
    }

    pub fn between(&mut self, low: f64, high: f64) -> f64 {
        low + (high - low) * self.unit()
    }

    /// Uniform on a logarithmic scale.
    pub fn magnitude(&mut self, low: f64, high: f64) -> f64 {
        self.between(low.ln(), high.ln()).exp()
    }

    pub fn below(&mut self, end: usize) -> usize {
        (self.unit() * end as f64) as usize
    }

    /// The seconds that 10% packet loss adds to the calls of one report. At 100 calls a second, grpcio then has 3 calls open at
    /// the median, and 12 or more in one report of eight.
    pub fn retransmissions(&mut self) -> f64 {
        0.028 * (-self.unit().ln()).powf(1.7)
    }

    fn normal(&mut self, mean: f64, variance: f64) -> u64 {
        let z = (-2.0 * self.unit().ln()).sqrt() * (std::f64::consts::TAU * self.unit()).cos();
        (mean + z * variance.sqrt()).round().max(0.0) as u64
    }

    /// Counts exponential waits, which is exact in the tails, where false alarms arise.
    fn arrivals(&mut self, rate: f64, end: f64, step: impl Fn(f64) -> f64) -> u64 {
        let (mut count, mut at) = (0, 0.0);
        loop {
            at += step(-self.unit().ln() / rate);
            if at > end {
                return count;
            }
            count += 1;
        }
    }

    pub fn poisson(&mut self, mean: f64) -> u64 {
        match mean {
            ..=0.0 => 0,
            ..30.0 => self.arrivals(mean, 1.0, |wait| wait),
            _ => self.normal(mean, mean),
        }
    }

    pub fn binomial(&mut self, tries: u64, chance: f64) -> u64 {
        let mean = tries as f64 * chance;
        match chance {
            _ if mean <= 0.0 => 0,
            0.5.. if chance > 0.5 => tries - self.binomial(tries, 1.0 - chance),
            _ if mean < 30.0 => self.arrivals(-(1.0 - chance).ln(), tries as f64, f64::ceil),
            _ => self.normal(mean, mean * (1.0 - chance)).min(tries),
        }
    }
}
