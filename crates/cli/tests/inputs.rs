//! Encodings, config providers, size limits and command-line spellings.

use std::fs;

use crate::support::{FakeCluster, klamm, part};

const ELECT: &str = "elect --election-type preferred";

async fn cluster() -> FakeCluster {
    FakeCluster::start(&[1, 2], &[("-t", vec![part(2, &[1, 2], &[1, 2])])]).await
}

fn utf16(text: &str) -> Vec<u8> {
    let marked = format!("\u{feff}{text}");
    marked.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[tokio::test]
async fn command_config_and_election_json_files_may_be_utf16_encoded() {
    for end in ["\n", "\r\n", "\r"] {
        let cluster = cluster().await;
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path().display();
        let write = |name, text: &str| {
            fs::write(temp.path().join(name), utf16(&format!("{end}{text}{end}"))).unwrap();
        };
        write("client", &format!("bootstrap.servers=:{}", cluster.port()));
        write(
            "list",
            r#"{"partitions": [{"topic": "-t", "partition": 0}]}"#,
        );
        let run = klamm(&format!(
            "{ELECT} --command-config {dir}/client --path-to-json-file {dir}/list"
        ))
        .await;
        assert_eq!(run.code, Some(0), "{run}");
        assert!(!run.stderr.contains(&dir.to_string()), "{run}");
        assert_eq!(cluster.elections(), [Some(1)]);
    }
}

#[tokio::test]
async fn undecodable_input_is_rejected_with_its_line_and_elects_nothing() {
    let cluster = cluster().await;
    let temp = tempfile::tempdir().unwrap();
    let path = temp.path().join("input");
    let client = format!(
        "{ELECT} {} --all-topic-partitions --command-config",
        cluster.flag()
    );
    let election = format!("{ELECT} {} --path-to-json-file", cluster.flag());
    let reassignment = format!("reassignments {} --dry-run --execute", cluster.flag());
    let json = b"{\"partitions\":\r[{\"topic\": \"\xE9\", \"partition\": 0}]}";

    let properties = b"# \xE9\nclient.id=\xE9";
    let server = b"# \xE9\r\nbroker.rack=\xE9";

    // Apache Kafka would read other values from a converted properties file.
    let (escape, convert) = ("write it as \\uXXXX", "save the file as UTF-8");
    for (command, latin1, line, advice) in [
        (&*client, &properties[..], "input:2: ", escape),
        ("server --config", server, "input:2: ", escape),
        (&election, json, "line 2 ", convert),
        (&reassignment, json, "line 2 ", convert),
    ] {
        let unmarked_utf16: Vec<u8> = latin1.iter().flat_map(|&byte| [byte, 0]).collect();
        for (bytes, line, advice) in [
            (latin1, line, advice),
            (&unmarked_utf16, "line 1 ", convert),
        ] {
            fs::write(&path, bytes).unwrap();
            let run = klamm(&format!("{command} {}", path.display())).await;
            assert_eq!(run.code, Some(2), "{run}");
            assert!(run.stderr.contains(line), "{run}");
            assert!(run.stderr.contains(advice), "{run}");
            assert_eq!(run.stderr.contains("as UTF-8"), advice == convert, "{run}");
        }
    }
    assert_eq!(cluster.elections(), []);
}

#[tokio::test]
async fn config_provider_enforces_allowed_paths_and_keeps_values_out_of_error_messages() {
    let cluster = cluster().await;
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path().display();
    fs::create_dir(temp.path().join("s")).unwrap();
    fs::write(temp.path().join("s/good"), format!("{}\n", cluster.address)).unwrap();
    fs::write(temp.path().join("s/bad"), "hunter2").unwrap();
    for (reference, code, message) in [
        ("s:good", 0, "1 elected"),
        ("s:bad", 2, "the port is missing"),
        ("s/..:client", 2, "outside the provider's allowed.paths"),
    ] {
        let text = format!(
            "config.providers=d,e
            config.providers.d.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider
            config.providers.d.param.allowed.paths={dir}/s
            config.providers.e.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider
            client.id=${{e:TMPDIR}}
            bootstrap.servers=${{d:{dir}/{reference}}}"
        );
        fs::write(temp.path().join("client"), text).unwrap();
        let run = klamm(&format!(
            "{ELECT} --all-topic-partitions --command-config {dir}/client"
        ))
        .await;
        assert_eq!(run.code, Some(code), "{run}");
        let output = run.to_string();
        assert!(
            output.contains(message) && !output.contains("hunter2"),
            "{run}"
        );
    }
}

#[tokio::test]
async fn oversized_config_and_election_json_files_are_rejected() {
    let cluster = cluster().await;
    let sparse = tempfile::NamedTempFile::new().unwrap();
    sparse.as_file().set_len(129 << 20).unwrap();
    for command in [
        format!("{ELECT} {} --path-to-json-file", cluster.flag()),
        "leaders --command-config".to_owned(),
        "server --config".to_owned(),
    ] {
        let run = klamm(&format!("{command} {}", sparse.path().display())).await;
        assert_eq!(run.code, Some(2), "{run}");
        assert!(run.stderr.contains("exceeds the limit"), "{run}");
    }
}

#[tokio::test]
async fn apache_kafka_single_dash_flags_are_accepted() {
    let cluster = cluster().await;
    let flags = "-election-type=preferred -topic -t -partition 0";
    let run = klamm(&format!(
        "elect -bootstrap-server :{} {flags}",
        cluster.port()
    ))
    .await;
    assert!(run.stdout.contains("1 elected"), "{run}");
}

#[tokio::test]
async fn unmatched_topic_regex_error_suggests_a_glob() {
    let cluster = cluster().await;
    for command in [ELECT, "leaders"] {
        let run = klamm(&format!("{command} {} --topic .*", cluster.flag())).await;
        assert!(run.stderr.contains("try '*'"), "{run}");
    }
}

#[tokio::test]
async fn server_broker_and_controller_commands_resolve_config_providers_in_overrides() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let text = "node.id=1
        config.providers=e
        config.providers.e.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider";
    fs::write(&file, utf16(text)).unwrap();
    let path = file.path().display();
    let overrides = "--override node.id=2 --override node.id=${e:TMPDIR}";
    for command in ["server", "broker -c", "controller --config"] {
        let run = klamm(&format!("{command} {path} {overrides}")).await;
        assert!(
            run.stderr
                .contains("override: node.id=${e:TMPDIR}: the value must"),
            "{run}"
        );
        assert!(!run.stderr.contains("config.providers"), "{run}");
    }
}
