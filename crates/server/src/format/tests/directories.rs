use std::fs;

use expect_test::expect;
use klamm_log::DirLock;

use super::*;

#[test]
fn format_never_overwrites_a_formatted_directory() {
    let fixture = Fixture::new();
    let node = fixture.node("");
    fixture
        .format(&node, &standalone())
        .expect("formatting empty log directories should succeed");
    refused(
        &node,
        &standalone(),
        &fixture,
        &expect![
            "DIR/a is already formatted for node 1 of cluster MkU3OEVBNTcwNTJENDM2Qg; use --ignore-formatted to skip it and format the other directories"
        ],
    );
    let before = fixture.properties("a");
    fs::remove_dir_all(fixture.path("b")).expect("failed to remove the log directory");
    let ignoring = Request {
        ignore_formatted: true,
        ..standalone()
    };
    let plan = fixture
        .format(&node, &ignoring)
        .expect("formatting with --ignore-formatted should succeed");
    assert!(plan.directories[0].is_formatted && !plan.directories[1].is_formatted);
    assert_eq!(plan.directories[0].id, before.directory_id);
    assert!(plan.beginning.is_none());
    assert_eq!(fixture.properties("a"), before);
    assert_eq!(fixture.properties("b").cluster_id, CLUSTER);
    assert!(
        Plan::new(&node, &ignoring)
            .expect("--ignore-formatted should accept already formatted directories")
            .is_done()
    );

    let other = Request {
        cluster_id: OTHER_CLUSTER.to_owned(),
        ..ignoring.clone()
    };
    refused(
        &node,
        &other,
        &fixture,
        &expect![
            "DIR/a belongs to cluster MkU3OEVBNTcwNTJENDM2Qg, not W2X7vRaMSHauCfKw7b_Z8Q; format with that cluster id, or use other directories"
        ],
    );
    let moved = fixture.node("node.id=2");
    refused(
        &moved,
        &ignoring,
        &fixture,
        &expect!["DIR/a belongs to node 1, not 2; correct node.id, or use other directories"],
    );
}

#[test]
fn format_writes_nothing_if_any_directory_is_invalid() {
    let other_cluster = format!("version=1\ncluster.id={OTHER_CLUSTER}\nnode.id=1\n");
    let formatted = format!("version=1\ncluster.id={CLUSTER}\nnode.id=1\n");
    let wrong = [
        ("b", ""),
        ("b/meta.properties", "node.id=1\n"),
        ("b/meta.properties", &other_cluster),
        ("b/meta.properties", &formatted),
        ("a/__cluster_metadata-0/00000000000000000000.log", "x"),
        ("a/__cluster_metadata-0", "x"),
    ];
    for (file, text) in wrong {
        let fixture = Fixture::new();
        fixture.write(file, text);
        let error = fixture.format(&fixture.node(""), &standalone());
        let error = error.expect_err(file);
        assert!(
            !error.is_misuse(),
            "{file} must not cause a usage error: {error}"
        );
        let written = fixture.path("a/meta.properties").exists();
        assert!(
            !written,
            "meta.properties was written although {file} is invalid: {error}"
        );
    }
}

#[test]
fn format_rejects_a_log_directory_that_is_a_dangling_symlink() {
    let fixture = Fixture::new();
    std::os::unix::fs::symlink("/nowhere/at/all", fixture.path("b"))
        .expect("failed to create the dangling log directory symlink");
    let error = fixture.format(&fixture.node(""), &standalone());
    assert!(
        matches!(error, Err(FormatError::Dir { .. })),
        "expected a log directory error, got {error:?}"
    );
    assert!(!fixture.path("a/meta.properties").exists());
}

#[test]
fn format_does_not_modify_a_locked_directory() {
    let fixture = Fixture::new();
    fs::create_dir(fixture.path("b")).expect("failed to create the log directory");
    let lock = DirLock::acquire(&fixture.path("b")).expect("failed to lock the log directory");
    let error = fixture.format(&fixture.node(""), &standalone());
    assert!(
        matches!(error, Err(FormatError::Lock(_))),
        "expected a directory lock error, got {error:?}"
    );
    assert!(!fixture.path("a/meta.properties").exists());
    drop(lock);
    fixture
        .format(&fixture.node(""), &standalone())
        .expect("formatting should succeed once the lock is released");
}

#[test]
fn format_rejects_two_paths_to_the_same_directory() {
    let fixture = Fixture::new();
    let (one, other) = (fixture.path("x"), fixture.path("y/../x"));
    let node = fixture.node(&format!("log.dirs={},{}", one.display(), other.display()));
    let error = fixture
        .format(&node, &standalone())
        .expect_err("formatting two paths to the same log directory should fail");
    assert!(
        matches!(error, FormatError::Lock(_)),
        "expected a directory lock error, got: {error}"
    );
    assert!(!one.join("meta.properties").exists());
}

#[test]
fn interrupted_format_can_be_retried() {
    let fixture = Fixture::new();
    let name = "a/__cluster_metadata-0/00000000000000000000-0000000000.checkpoint";
    fixture.write(name, "half");
    fixture.write(&format!("{name}.part"), "half");
    fixture
        .format(&fixture.node(""), &standalone())
        .expect("retrying an interrupted storage format should succeed");
    assert_eq!(fixture.checkpoint("a").len(), 10);
    let dir = fixture.path("a/__cluster_metadata-0");
    let names = fs::read_dir(dir)
        .expect("failed to list the metadata log directory")
        .count();
    assert_eq!(names, 1);
}

#[test]
fn format_creates_missing_parent_directories() {
    let fixture = Fixture::new();
    let metadata = fixture.path("far/down/meta");
    let node = fixture.node(&format!("metadata.log.dir={}", metadata.display()));
    let plan = fixture
        .format(&node, &standalone())
        .expect("storage formatting should create missing parent directories");
    let kinds: Vec<DirectoryKind> = plan.directories.iter().map(|dir| dir.kind).collect();
    let (data, voter) = (DirectoryKind::Data, DirectoryKind::DynamicMetadataVoter);
    assert_eq!(kinds, [data, data, voter]);
    assert_eq!(fixture.checkpoint("far/down/meta").len(), 10);
}
