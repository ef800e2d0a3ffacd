use std::fmt::Write as _;

use expect_test::expect;

use crate::support::{file, klamm};

#[tokio::test]
async fn usage_errors_exit_with_code_2_and_print_nothing_to_stdout() {
    let all = "--election-type preferred --all-topic-partitions";
    let server = "--bootstrap-server 127.0.0.1:1";
    let mut shown = String::new();
    for line in [
        String::new(),
        "frobnicate".to_owned(),
        format!("elect {all}"),
        format!("elect {server}"),
        format!("elect {server} --election-type unclean"),
        format!("elect {server} --election-type unclean --all-topic-partitions --skip-unavailable"),
        format!("elect {server} --election-type unclean --topic a"),
        format!("elect {server} {all} --partition 1"),
        format!("elect {server} {all} --topic a"),
        format!("elect {server} {all} --bootstrap-controller 127.0.0.1:1"),
        format!("elect {all} --bootstrap-controller 127.0.0.1:1 --dry-run"),
        format!("elect {server} {all} --command-config /nonexistent"),
        format!("elect {server} --election-type preferred --path-to-json-file /nonexistent"),
        format!("elect {all} --bootstrap-server localhost"),
        format!("leaders {server} --broker x"),
        format!("leaders {server} --watch 0"),
        format!("drill {server} --brokers 5"),
        format!("drill {server} --calm 1s"),
        "drill --duration 10s".to_owned(),
        "drill --topic a --keep-topic".to_owned(),
        "drill --timeout 10s".to_owned(),
        "drill --bootstrap-controller 127.0.0.1:1".to_owned(),
        "drill --bootstrap-server localhost".to_owned(),
        format!("drill {server} --duration 10h"),
        "drill --html /nonexistent/drill.html".to_owned(),
        format!("drill {server} --html /"),
        "server".to_owned(),
        "completions tcsh".to_owned(),
        "man frobnicate".to_owned(),
    ] {
        let finished = klamm(&line).await;
        assert_eq!(finished.code, Some(2), "{line}\n{finished}");
        assert_eq!(
            finished.stdout, "",
            "klamm {line} must print nothing to stdout"
        );
        // The help printed for a missing subcommand has its own snapshot.
        let stderr = if line.is_empty() {
            "(help)\n"
        } else {
            &finished.stderr
        };
        let _ = writeln!(shown, "$ klamm {line}\n{stderr}");
    }
    expect![[r#"
        $ klamm 
        (help)

        $ klamm frobnicate
        error: unrecognized subcommand 'frobnicate'

          tip: a similar subcommand exists: 'format'

        Usage: klamm <COMMAND>

        For more information, try '--help'.

        $ klamm elect --election-type preferred --all-topic-partitions
        error: no bootstrap server specified
          next step: use --bootstrap-server host:port, export KLAMM_BOOTSTRAP_SERVER, or set bootstrap.servers in --command-config

        $ klamm elect --bootstrap-server 127.0.0.1:1
        error: no partitions are selected
          next step: specify exactly one of --topic, --all-topic-partitions and --path-to-json-file. This command returns all partitions to their preferred leaders
            klamm elect --all-topic-partitions --bootstrap-server 127.0.0.1:1

        $ klamm elect --bootstrap-server 127.0.0.1:1 --election-type unclean
        error: no partitions are selected
          next step: specify exactly one of --topic, --all-topic-partitions and --path-to-json-file

        $ klamm elect --bootstrap-server 127.0.0.1:1 --election-type unclean --all-topic-partitions --skip-unavailable
        error: --skip-unavailable requires --election-type preferred

        $ klamm elect --bootstrap-server 127.0.0.1:1 --election-type unclean --topic a
        error: --topic a needs --partition for an unclean election
          next step: specify a partition, such as --partition 0, or --partition all

        $ klamm elect --bootstrap-server 127.0.0.1:1 --election-type preferred --all-topic-partitions --partition 1
        error: --partition cannot be used with --all-topic-partitions
          next step: use --partition only with --topic

        $ klamm elect --bootstrap-server 127.0.0.1:1 --election-type preferred --all-topic-partitions --topic a
        error: --topic and --all-topic-partitions cannot be used together
          next step: specify exactly one of --topic, --all-topic-partitions and --path-to-json-file

        $ klamm elect --bootstrap-server 127.0.0.1:1 --election-type preferred --all-topic-partitions --bootstrap-controller 127.0.0.1:1
        error: the argument '--bootstrap-server <HOST:PORT,...>' cannot be used with '--bootstrap-controller <HOST:PORT,...>'

        Usage: klamm elect --bootstrap-server <HOST:PORT,...> --election-type <TYPE> --all-topic-partitions

        For more information, try '--help'.

        $ klamm elect --election-type preferred --all-topic-partitions --bootstrap-controller 127.0.0.1:1 --dry-run
        error: --dry-run does not work with --bootstrap-controller
          cause: controllers do not serve topic metadata
          next step: use --bootstrap-server with a broker

        $ klamm elect --bootstrap-server 127.0.0.1:1 --election-type preferred --all-topic-partitions --command-config /nonexistent
        error: /nonexistent cannot be read
          cause: No such file or directory (os error 2)
          next step: check the path given with --command-config

        $ klamm elect --bootstrap-server 127.0.0.1:1 --election-type preferred --path-to-json-file /nonexistent
        error: /nonexistent cannot be read
          cause: No such file or directory (os error 2)
          next step: check what is given with --path-to-json-file

        $ klamm elect --election-type preferred --all-topic-partitions --bootstrap-server localhost
        error: --bootstrap-server: "localhost" is not a server address: the port is missing; write host:port, such as localhost:9092 or [::1]:9092

        $ klamm leaders --bootstrap-server 127.0.0.1:1 --broker x
        error: invalid value 'x' for '--broker <ID,...>': expected broker ids, such as 3 or 1,2,3

        For more information, try '--help'.

        $ klamm leaders --bootstrap-server 127.0.0.1:1 --watch 0
        error: invalid value '0' for '--watch [<INTERVAL>]': must be greater than 0

        For more information, try '--help'.

        $ klamm drill --bootstrap-server 127.0.0.1:1 --brokers 5
        error: the argument '--bootstrap-server <HOST:PORT,...>' cannot be used with '--brokers <N>'

        Usage: klamm drill --bootstrap-server <HOST:PORT,...>

        For more information, try '--help'.

        $ klamm drill --bootstrap-server 127.0.0.1:1 --calm 1s
        error: the argument '--bootstrap-server <HOST:PORT,...>' cannot be used with '--calm <DURATION>'

        Usage: klamm drill --bootstrap-server <HOST:PORT,...>

        For more information, try '--help'.

        $ klamm drill --duration 10s
        error: the following required arguments were not provided:
          <--bootstrap-server <HOST:PORT,...>|--command-config <FILE>>

        Usage: klamm drill --duration <DURATION> <--bootstrap-server <HOST:PORT,...>|--command-config <FILE>>

        For more information, try '--help'.

        $ klamm drill --topic a --keep-topic
        error: the following required arguments were not provided:
          <--bootstrap-server <HOST:PORT,...>|--command-config <FILE>>

        Usage: klamm drill --topic <NAME> --keep-topic <--bootstrap-server <HOST:PORT,...>|--command-config <FILE>>

        For more information, try '--help'.

        $ klamm drill --timeout 10s
        error: no bootstrap server specified
          next step: use --bootstrap-server host:port, or set bootstrap.servers in --command-config

        $ klamm drill --bootstrap-controller 127.0.0.1:1
        error: klamm drill does not support --bootstrap-controller
          cause: controllers do not serve Produce or Metadata requests
          next step: use --bootstrap-server with a broker

        $ klamm drill --bootstrap-server localhost
        error: --bootstrap-server: "localhost" is not a server address: the port is missing; write host:port, such as localhost:9092 or [::1]:9092

        $ klamm drill --bootstrap-server 127.0.0.1:1 --duration 10h
        error: --duration and --rate exceed the record limit
          cause: they would produce 36000000 records; the limit is 5000000
          next step: lower --rate or --duration; --rate 100 allows a duration of 13 hours

        $ klamm drill --html /nonexistent/drill.html
        error: failed to open /nonexistent/drill.html for writing
          cause: No such file or directory (os error 2)
          next step: give --html a file in an existing, writable directory

        $ klamm drill --bootstrap-server 127.0.0.1:1 --html /
        error: failed to open / for writing
          cause: Is a directory (os error 21)
          next step: give --html a file in an existing, writable directory

        $ klamm server
        error: the following required arguments were not provided:
          <FILE>

        Usage: klamm server <FILE>

        For more information, try '--help'.

        $ klamm completions tcsh
        error: invalid value 'tcsh' for '<SHELL>'
          [possible values: bash, elvish, fish, powershell, zsh]

          tip: a similar value exists: 'zsh'

        For more information, try '--help'.

        $ klamm man frobnicate
        error: unknown command frobnicate
          next step: the commands are elect, leaders, drain, restore, transfer, balance, apply, reassignments, check, roll, recover, guard, explain, format, info, random-uuid, controller, broker, server, up, drill, history, quorum, completions, man, quorum-status, quorum-add, quorum-remove

    "#]].assert_eq(&shown);
}

#[tokio::test]
async fn input_file_errors_include_path_and_line() {
    let list = file("list.json", "{\"partitions\": [\n {\"topic\": \"a\"}]}");
    let config = file(
        "client.properties",
        "client.id=x\n\nrequest.timeout.ms=soon\n",
    );
    let all = "elect --election-type preferred --all-topic-partitions";
    let lines = [
        format!(
            "elect --bootstrap-server 127.0.0.1:1 --election-type preferred --path-to-json-file {}",
            list.display()
        ),
        format!(
            "{all} --bootstrap-server 127.0.0.1:1 --command-config {}",
            config.display()
        ),
        format!(
            "{all} --bootstrap-server 127.0.0.1:1 --admin.config {}",
            config.display()
        ),
    ];
    let mut shown = String::new();
    for line in lines {
        let finished = klamm(&line).await;
        assert_eq!(finished.code, Some(2), "{finished}");
        shown.push_str(&finished.stderr);
    }
    let shown = list.hide_dir(&config.hide_dir(&shown));
    expect![[r#"
        error: DIR/list.json:2:15: missing field `partition`
          next step: use the format {"partitions": [{"topic": "orders", "partition": 0}]}
        error: invalid client configuration
          cause: DIR/client.properties:3: request.timeout.ms=soon: the value must be a whole number from 0 to 2147483647 (milliseconds)
        warning: --admin.config is deprecated: use --command-config
        error: invalid client configuration
          cause: DIR/client.properties:3: request.timeout.ms=soon: the value must be a whole number from 0 to 2147483647 (milliseconds)
    "#]].assert_eq(&shown);
}

#[tokio::test]
async fn process_roles_mismatch_error_suggests_the_subcommand_for_the_configured_role() {
    let dir = tempfile::tempdir().expect("failed to create a temporary directory");
    let config = |name: &str, roles: &str, listeners: &str| {
        let text = format!(
            "node.id=1\nprocess.roles={roles}\nlisteners={listeners}\n\
             controller.listener.names=CONTROLLER\n\
             controller.quorum.bootstrap.servers=127.0.0.1:1\nlog.dirs=/nonexistent\n"
        );
        let path = dir.path().join(name);
        std::fs::write(&path, text).expect("failed to write the properties file");
        path.display().to_string()
    };
    let (of_broker, of_controller) = ("PLAINTEXT://127.0.0.1:0", "CONTROLLER://127.0.0.1:0");
    let both = format!("{of_broker},{of_controller}");
    let broker = config("broker.properties", "broker", of_broker);
    let controller = config("controller.properties", "controller", of_controller);
    let combined = config("combined.properties", "broker,controller", &both);
    let neither = config("neither.properties", "", &both);
    let lacking = config("lacking.properties", "broker,controller", of_broker);
    let mut shown = String::new();
    for line in [
        format!("controller --config {broker}"),
        format!("controller --config {combined}"),
        format!("broker --config {controller}"),
        format!("broker --config {combined}"),
        format!("server --config {neither}"),
        format!("server --config {lacking}"),
    ] {
        let finished = klamm(&line).await;
        assert_eq!(finished.code, Some(2), "{finished}");
        let _ = writeln!(shown, "$ klamm {line}\n{}", finished.stderr);
    }
    let shown = shown.replace(&*dir.path().to_string_lossy(), "DIR");
    expect![[r#"
        $ klamm controller --config DIR/broker.properties
        error: DIR/broker.properties is not a valid configuration for a controller
          cause: DIR/broker.properties:2: process.roles=broker: must be controller for klamm controller; use klamm broker with this file

        $ klamm controller --config DIR/combined.properties
        error: DIR/combined.properties is not a valid configuration for a controller
          cause: DIR/combined.properties:2: process.roles=broker,controller: must be controller for klamm controller; klamm server runs both in one process

        $ klamm broker --config DIR/controller.properties
        error: DIR/controller.properties is not a valid configuration for a broker
          cause: DIR/controller.properties:2: process.roles=controller: must be broker for klamm broker; use klamm controller with this file

        $ klamm broker --config DIR/combined.properties
        error: DIR/combined.properties is not a valid configuration for a broker
          cause: DIR/combined.properties:2: process.roles=broker,controller: must be broker for klamm broker; klamm server runs both in one process

        $ klamm server --config DIR/neither.properties
        error: DIR/neither.properties is not a valid configuration for a node
          cause: DIR/neither.properties:2: process.roles=: must be controller, broker, or broker,controller

        $ klamm server --config DIR/lacking.properties
        error: DIR/lacking.properties is not a valid configuration for a node
          cause: DIR/lacking.properties:4: controller.listener.names=CONTROLLER: a controller must have at least one of these in listeners

    "#]].assert_eq(&shown);
}

#[tokio::test]
async fn help_version_man_and_completions_print_to_stdout_and_exit_with_code_0() {
    for line in [
        "--help",
        "--version",
        "elect --help",
        "man",
        "man elect",
        "completions bash",
    ] {
        let finished = klamm(line).await;
        assert_eq!(
            (finished.code, finished.stderr.as_str()),
            (Some(0), ""),
            "klamm {line} must exit with code 0 and empty stderr"
        );
        assert!(
            !finished.stdout.is_empty(),
            "klamm {line} must print to stdout"
        );
    }
    let version = klamm("--version").await.stdout;
    assert_eq!(version, format!("klamm {}\n", env!("CARGO_PKG_VERSION")));
}

#[tokio::test]
async fn man_command_writes_the_man_pages_to_the_given_directory() {
    let dir = tempfile::tempdir().expect("failed to create a temporary directory");
    let dir = dir.path();
    let finished = klamm(&format!("man --dir {}", dir.display())).await;
    assert_eq!(finished.code, Some(0), "{finished}");
    let page =
        std::fs::read_to_string(dir.join("klamm-elect.1")).expect("man page should be readable");
    assert!(page.contains(".TH klamm-elect 1"), "{page}");
    let finished = klamm("man --dir /nonexistent").await;
    assert_eq!(finished.code, Some(1), "{finished}");
}

#[tokio::test]
async fn rebalance_is_not_mistaken_for_a_balance_of_leaders() {
    let finished = klamm("rebalance").await;

    assert_eq!(finished.code, Some(2), "{finished}");
    let tip = "tip: 'reassignments --generate --rebalance' moves replicas";
    assert!(finished.stderr.contains(tip), "{finished}");
    assert!(!finished.stderr.contains("similar"), "{finished}");
}
