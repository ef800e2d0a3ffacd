//! Real file systems that can be frozen, on block devices that can hang.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::sandbox::{give_to_user, output};

/// A file system on a loop device, whose image is on a second one. Freezing the second file
/// system hangs the device of the first.
pub(crate) struct Disk {
    pub(crate) file_system: Mount,
    pub(crate) device: Mount,
}

/// A file system on a loop device, which the kernel detaches when it is unmounted.
pub(crate) struct Mount(PathBuf);

impl Disk {
    pub(crate) fn create(path: &Path, kind: &str) -> Self {
        let device = Mount::create(
            &path.with_extension("device"),
            path.parent().unwrap(),
            "ext4",
            4,
        );
        let file_system = Mount::create(path, &device.0, kind, 3);
        give_to_user(path);
        Self {
            file_system,
            device,
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.file_system.0
    }

    /// Lets the device complete writes only once per `latency`, and returns after `duration`.
    pub(crate) fn slow_down(&self, latency: Duration, duration: Duration) {
        let start = Instant::now();
        while start.elapsed() < duration {
            self.device.freeze();
            sleep(latency);
            self.device.thaw();
        }
    }

    /// The total time for which the device has had requests in flight.
    pub(crate) fn busy_time(&self) -> Duration {
        let device = self.path().metadata().unwrap().dev();
        let (major, minor) = (device >> 8 & 0xfff, device & 0xff | device >> 12 & 0xfff00);
        let stat = fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/stat")).unwrap();
        Duration::from_millis(stat.split_whitespace().nth(9).unwrap().parse().unwrap())
    }

    pub(crate) fn thaw(&self) {
        // A file system cannot thaw while its device hangs.
        self.device.thaw();
        self.file_system.thaw();
    }
}

impl Mount {
    fn create(path: &Path, image_dir: &Path, kind: &str, gib: u64) -> Self {
        let image = image_dir.join("image");
        fs::create_dir_all(path).unwrap();
        File::create(&image).unwrap().set_len(gib << 30).unwrap();
        output(Command::new(format!("mkfs.{kind}")).arg("-q").arg(&image));
        output(Command::new("mount").arg("-oloop").args([&image, path]));
        fs::remove_file(image).unwrap();
        // Apache Kafka rejects a log directory that has other subdirectories.
        if kind == "ext4" {
            fs::remove_dir(path.join("lost+found")).unwrap();
        }
        Self(path.to_owned())
    }

    pub(crate) fn freeze(&self) {
        output(Command::new("fsfreeze").arg("--freeze").arg(&self.0));
    }

    fn thaw(&self) {
        // This fails if the file system is not frozen.
        let _ = Command::new("fsfreeze").arg("-u").arg(&self.0).output();
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        self.thaw();
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).output();
    }
}
