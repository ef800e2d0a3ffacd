//! Real file systems that can be frozen, on block devices that can hang.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::sandbox::{give_to_user, output};

/// An ext4 file system on a loop device, whose image is on a second one. Freezing the second file
/// system hangs the device of the first.
pub(crate) struct Disk {
    pub(crate) file_system: Mount,
    pub(crate) device: Mount,
}

/// An ext4 file system on a loop device, which the kernel detaches when it is unmounted.
pub(crate) struct Mount(PathBuf);

impl Disk {
    pub(crate) fn create(path: &Path) -> Self {
        let device = Mount::create(&path.with_extension("device"), path.parent().unwrap(), 2);
        let file_system = Mount::create(path, &device.0, 1);
        give_to_user(path);
        Self {
            file_system,
            device,
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.file_system.0
    }

    pub(crate) fn thaw(&self) {
        // A file system cannot thaw while its device hangs.
        self.device.thaw();
        self.file_system.thaw();
    }
}

impl Mount {
    fn create(path: &Path, image_dir: &Path, gib: u64) -> Self {
        let image = image_dir.join("image");
        fs::create_dir_all(path).unwrap();
        File::create(&image).unwrap().set_len(gib << 30).unwrap();
        output(Command::new("mkfs.ext4").arg("-q").arg(&image));
        output(Command::new("mount").arg("-oloop").args([&image, path]));
        fs::remove_file(image).unwrap();
        // Apache Kafka rejects a log directory that has other subdirectories.
        fs::remove_dir(path.join("lost+found")).unwrap();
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
