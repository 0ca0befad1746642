//! The control plane that is measured, and the release that it is compared with.

use std::path::{Path, PathBuf};

#[derive(clap::Args)]
pub(crate) struct Programs {
    /// Measure this program instead
    #[arg(long, value_name = "FILE", default_value = env!("CARGO_BIN_EXE_portolan"))]
    pub(crate) portolan: PathBuf,
    /// The release build of 0.1.1, to which targets are ratios
    #[arg(long, value_name = "FILE", default_value = concat!(env!("CARGO_TARGET_TMPDIR"), "/portolan-0.1.1"))]
    released: PathBuf,
}

impl Programs {
    /// Exits if the file is missing.
    pub(crate) fn released(&self) -> &Path {
        if !self.released.is_file() {
            eprintln!(
                "{} is missing: build it with `bash .ci/run baseline`, or pass --released",
                self.released.display()
            );
            std::process::exit(2);
        }
        &self.released
    }
}
