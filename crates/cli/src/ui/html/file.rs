//! The output file of `--html`.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use crate::ui::errors::Problem;

/// The output file of `--html`. It is opened up front, so that an unwritable path is reported
/// before the drill runs.
///
/// An existing file keeps its content until the HTML report is written. A newly created file is
/// deleted on drop if no report was written.
#[derive(Debug)]
pub(crate) struct PageFile {
    path: PathBuf,
    file: File,
    remove_on_drop: bool,
}

impl PageFile {
    pub(crate) fn open(path: &Path) -> Result<Self, Problem> {
        let mut options = OpenOptions::new();
        options.write(true);
        // Only a file created here may be removed on drop.
        let opened = match options.clone().create_new(true).open(path) {
            Ok(file) => Ok((file, true)),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                options.open(path).map(|file| (file, false))
            }
            Err(error) => Err(error),
        };
        let (file, remove_on_drop) = opened.map_err(|error| {
            Problem::misuse(format!("failed to open {} for writing", path.display()))
                .because(error.to_string())
                .next("give --html a file in an existing, writable directory")
        })?;
        Ok(Self {
            path: path.to_owned(),
            file,
            remove_on_drop,
        })
    }

    pub(crate) fn write(mut self, page: &str) -> Result<(), Problem> {
        self.remove_on_drop = false;
        let written = self.file.write_all(page.as_bytes()).and_then(|()| {
            // Devices cannot be truncated.
            if self.file.metadata()?.is_file() {
                self.file.set_len(page.len() as u64)?;
            }
            Ok(())
        });
        written.map_err(|error| {
            Problem::failure(format!("failed to write {}", self.path.display()))
                .because(error.to_string())
                .next("check for a full disk; the report is on standard output")
        })
    }
}

impl Drop for PageFile {
    fn drop(&mut self) {
        if self.remove_on_drop {
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn existing_html_file_is_kept_until_the_new_page_is_written() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("drill.html");
        drop(PageFile::open(&path).unwrap());
        assert!(!path.exists());
        std::fs::write(&path, "a longer text than the page").unwrap();
        drop(PageFile::open(&path).unwrap());
        let text = || std::fs::read_to_string(&path).unwrap();
        assert_eq!(text(), "a longer text than the page");
        PageFile::open(&path).unwrap().write("a page").unwrap();
        assert_eq!(text(), "a page");
        for path in [dir.path().to_owned(), dir.path().join("none/drill.html")] {
            let problem = PageFile::open(&path).unwrap_err().to_string();
            assert!(problem.contains("next step: give --html"), "{problem}");
        }
    }
}
