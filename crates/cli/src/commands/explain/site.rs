use std::collections::BTreeSet;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Component, Path};

use klamm_explain::html::Site;

use crate::ui::errors::Problem;
use crate::ui::input::text;

/// The name of the manifest, which lists the generated files so that a later run can remove
/// obsolete ones. Its presence also marks the directory as safe to overwrite.
const MANIFEST: &str = ".klamm-site";
/// The first line of the manifest, the file that lists the generated HTML site's files. Each
/// following line holds one path.
const MANIFEST_HEADER: &str =
    "# klamm explain --site wrote these files; it replaces and removes them.\n";
/// The size limit for reading the manifest, the file that lists the generated HTML site's files.
const MAX_MANIFEST_BYTES: u64 = 1 << 20;

/// Writes the HTML protocol reference to `folder`, and returns the number of pages. Creates the
/// directory if needed, and removes obsolete pages. Fails if the directory is non-empty and klamm
/// did not generate it.
pub(super) fn write(folder: &Path) -> Result<usize, Problem> {
    let before = claim(folder)?;
    let site = Site { served: false };
    let (pages, assets): (Vec<_>, _) = (site.pages().collect(), site.assets());
    let mut paths: BTreeSet<String> = pages.iter().map(|page| page.path()).collect();
    paths.extend(assets.iter().map(|asset| asset.path.to_owned()));
    // List old and new files first, so that an interrupted run leaves a complete manifest.
    store(folder, MANIFEST, &list(before.union(&paths)))?;
    let count = pages.len();
    for page in pages {
        store(folder, &page.path(), &site.render(page))?;
    }
    for asset in assets {
        store(folder, asset.path, &asset.content)?;
    }
    for path in before.difference(&paths) {
        remove(folder, path)?;
    }
    store(folder, MANIFEST, &list(paths.iter()))?;
    Ok(count)
}

fn list<'a>(paths: impl Iterator<Item = &'a String>) -> String {
    let lines = paths.map(|path| format!("{path}\n"));
    MANIFEST_HEADER.to_owned() + &lines.collect::<String>()
}

/// Checks that the HTML site can safely be written to `folder`. The directory must be empty, or
/// contain the manifest in which an earlier run listed its generated files. Returns those files.
fn claim(folder: &Path) -> Result<BTreeSet<String>, Problem> {
    let name = folder.display();
    let trouble = |error: io::Error| {
        Problem::failure(format!("failed to write the site to {name}"))
            .because(error.to_string())
            .next("check that the directory can be created and is writable")
    };
    fs::create_dir_all(folder).map_err(trouble)?;
    let path = folder.join(MANIFEST);
    if path.is_file() {
        let file = fs::File::open(&path).map_err(trouble)?;
        let listed = klamm_config::read_limited(file, MAX_MANIFEST_BYTES)
            .and_then(text)
            .map_err(trouble)?;
        let paths = listed.lines().filter(|line| is_below(line));
        return Ok(paths.map(str::to_owned).collect());
    }
    if fs::read_dir(folder).map_err(trouble)?.next().is_some() {
        let problem = Problem::misuse(format!("{name} contains files that klamm did not generate"))
            .because(format!(
                "the directory is not empty and has no {MANIFEST} manifest"
            ))
            .next("pass a new or empty directory");
        return Err(problem);
    }
    Ok(BTreeSet::new())
}

/// Whether `line` is a relative path that stays inside the output directory. `line` comes from the
/// manifest of generated files. Returns `false` for comments and empty lines.
fn is_below(line: &str) -> bool {
    let is_plain = |part| matches!(part, Component::Normal(_));
    !line.is_empty() && !line.starts_with('#') && Path::new(line).components().all(is_plain)
}

/// Deletes the file at `path` within `folder`, and any parent directories that become empty. The
/// file is not deleted if its directory resolves, through a symbolic link, to a location outside
/// `folder`.
fn remove(folder: &Path, path: &str) -> Result<(), Problem> {
    let file = folder.join(path);
    let parent = file.parent().unwrap_or(folder);
    let is_inside = || {
        let (folder, parent) = (folder.canonicalize()?, parent.canonicalize()?);
        Ok(parent.starts_with(folder))
    };
    let removed = match is_inside() {
        Ok(true) => fs::remove_file(&file),
        Ok(false) => Ok(()),
        Err(error) => Err(error),
    };
    match removed {
        Ok(()) => {}
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => {
            return Err(
                Problem::failure(format!("failed to remove {}", file.display()))
                    .because(error.to_string())
                    .next("delete this obsolete page manually"),
            );
        }
    }
    // Non-empty directories are kept.
    for parent in Path::new(path).ancestors().skip(1) {
        if parent.as_os_str().is_empty() || fs::remove_dir(folder.join(parent)).is_err() {
            break;
        }
    }
    Ok(())
}

fn store(folder: &Path, path: &str, content: &str) -> Result<(), Problem> {
    let path = folder.join(path);
    let made = match path.parent() {
        Some(parent) => fs::create_dir_all(parent),
        None => Ok(()),
    };
    made.and_then(|()| fs::write(&path, content))
        .map_err(|error| {
            let next = match error.kind() {
                ErrorKind::StorageFull => "free some disk space",
                _ => "check that the file is writable",
            };
            Problem::failure(format!("failed to write {}", path.display()))
                .because(error.to_string())
                .next(next)
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn regenerating_the_static_site_deletes_only_obsolete_generated_files() {
        let root = std::env::temp_dir().join(format!("klamm-site-list-{}", std::process::id()));
        let site = root.join("site");
        let count = write(&site).unwrap();
        assert!(count > 91);
        let there = |path: &str| site.join(path).exists();
        // Simulate extra pages from another release, and a manually edited manifest.
        let other = root.join("other.html");
        fs::write(&other, "mine").unwrap();
        let list = fs::read_to_string(site.join(MANIFEST)).unwrap();
        let mut listed = list.clone();
        for path in ["apis/Gone.html", "gone/deep/page.html", "kept/page.html"] {
            store(&site, path, "old").unwrap();
            listed += &format!("{path}\n");
        }
        let absolute = other.display().to_string();
        for path in [
            "../other.html",
            &absolute,
            "",
            "gone/../../other.html",
            "never/was.html",
        ] {
            listed += &format!("{path}\n");
        }
        fs::write(site.join(MANIFEST), &listed).unwrap();
        store(&site, "kept/notes.txt", "mine").unwrap();
        store(&site, "apis/notes.txt", "mine").unwrap();
        assert_eq!(write(&site).unwrap(), count);
        for path in ["apis/Gone.html", "gone", "kept/page.html"] {
            assert!(!there(path), "{path} must be deleted");
        }
        for path in [
            "index.html",
            "kept/notes.txt",
            "apis/notes.txt",
            "../other.html",
        ] {
            assert!(there(path), "{path} must be kept");
        }
        assert_eq!(fs::read_to_string(site.join(MANIFEST)).unwrap(), list);
        fs::remove_dir_all(&root).unwrap();
    }

    /// Files must not be deleted through a directory that was replaced by a symbolic link.
    #[cfg(unix)]
    #[test]
    fn static_site_cleanup_does_not_delete_files_through_symlinks() {
        let root = std::env::temp_dir().join(format!("klamm-site-link-{}", std::process::id()));
        let (site, mine) = (root.join("site"), root.join("mine"));
        fs::create_dir_all(&mine).unwrap();
        fs::create_dir_all(&site).unwrap();
        fs::write(mine.join("page.html"), "mine").unwrap();
        std::os::unix::fs::symlink(&mine, site.join("old")).unwrap();
        fs::write(site.join(MANIFEST), "old/page.html\n").unwrap();
        write(&site).unwrap();
        assert!(mine.join("page.html").exists());
        fs::remove_dir_all(&root).unwrap();
    }
}
