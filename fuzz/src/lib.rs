//! Gives a fuzz target its first inputs.

use std::path::Path;

/// Writes `samples` into the corpus of `target`. libFuzzer reads the corpus afterwards.
pub fn seed(target: &str, samples: &[Vec<u8>]) {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus").join(target);
    std::fs::create_dir_all(&corpus).expect("the corpus directory is writable");
    for (index, sample) in samples.iter().enumerate() {
        std::fs::write(corpus.join(format!("sample-{index}")), sample).expect("the corpus directory is writable");
    }
}
