//! An ext4 file system on a loop device, mounted as a data directory, whose power can be cut.
//!
//! `mount -o loop` detaches the device when the file system is unmounted, and the kernel unmounts it when the mount namespace
//! ends. So no device stays attached, even after SIGKILL.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};

use crate::suites::planes::tool;

/// Without periodic journal commits or the implicit flush on rename, only an fsync makes a write durable.
const MOUNT: &str = "mount -t ext4 -o loop,commit=3600,noauto_da_alloc";

/// A mounted file system. Dropping this value unmounts it.
pub(super) struct Volume {
    directory: PathBuf,
    /// A tmpfs that holds the image, so that thousands of fsyncs and copies do not reach the machine's disk.
    backing: PathBuf,
}

impl Volume {
    /// Mounts a new file system over `directory`.
    pub(super) async fn mount(directory: &Path, megabytes: u64) -> anyhow::Result<Self> {
        let volume = Self { directory: directory.to_owned(), backing: directory.with_extension("backing") };
        fs::create_dir(&volume.backing)?;
        tool("mount -t tmpfs tmpfs", &[&volume.backing]).await?;
        File::create(volume.image())?.set_len(megabytes << 20)?;
        tool("mkfs.ext4 -q -b 4096 -m 0 -E lazy_itable_init=0,lazy_journal_init=0", &[&volume.image()]).await?;
        let mounted = tool(MOUNT, &[&volume.image(), directory]).await;
        mounted.context("cannot mount an ext4 image: the suite needs root and loop devices")?;
        Ok(volume)
    }

    /// Discards everything that has not reached the block device, and mounts what is left.
    pub(super) async fn cut_power(&self) -> anyhow::Result<()> {
        let copy = self.backing.join("copy");
        let device = tool("mountpoint --fs-devno", &[&self.directory]).await?;
        // Writeback during the copy would give an image that never existed on the device, so such a copy is repeated.
        loop {
            let before = completed_writes(device.trim())?;
            tool("cp --sparse=always", &[&self.image(), &copy]).await?;
            if before.is_some() && before == completed_writes(device.trim())? {
                break;
            }
        }
        tool("umount", &[&self.directory]).await?;
        fs::rename(copy, self.image())?;
        tool(MOUNT, &[&self.image(), &self.directory]).await.map(drop)
    }

    fn image(&self) -> PathBuf {
        self.backing.join("image")
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        // If unmounting fails, the mount is removed with the namespace.
        let _ = std::process::Command::new("umount").arg("--lazy").args([&self.directory, &self.backing]).output();
    }
}

/// The number of writes that a block device has completed; `None` while a request is in flight.
fn completed_writes(device: &str) -> anyhow::Result<Option<u64>> {
    let file = format!("/sys/dev/block/{device}/stat");
    let text = fs::read_to_string(&file).with_context(|| format!("cannot read {file}"))?;
    let fields: Vec<u64> = text.split_whitespace().map(str::parse).collect::<Result<_, _>>()?;
    let [_, _, _, _, writes, _, _, _, in_flight, ..] = fields[..] else { anyhow::bail!("{file} has too few fields") };
    ensure!(writes > 0, "{file} counts no writes: the suite needs I/O statistics for loop devices");
    Ok((in_flight == 0).then_some(writes))
}
