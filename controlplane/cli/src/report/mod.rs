//! The parts of a test report that `portolan drill` and `portolan-chaos` share. This is not a stable API.

pub mod html;
pub mod junit;
pub mod svg;

use std::io;
use std::path::Path;

/// Writes `report.json` and `report.html` into `directory`, which is created.
pub fn write(directory: &Path, json: &str, html: &str) -> io::Result<()> {
    std::fs::create_dir_all(directory)?;
    replace(directory, "report.json", json)?;
    replace(directory, "report.html", html)
}

/// Replaces a file atomically.
pub fn replace(directory: &Path, name: &str, text: &str) -> io::Result<()> {
    let partial = directory.join(format!(".{name}.{:016x}", rand::random::<u64>()));
    std::fs::write(&partial, text)?;
    std::fs::rename(partial, directory.join(name))
}
