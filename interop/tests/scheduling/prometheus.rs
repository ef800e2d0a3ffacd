//! A Prometheus server with the shipped rules.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::Path;

use klamm_harness::java::{Value, json};
use klamm_harness::{Process, free_ports, poll};

use crate::scale::{MINUTE, read_scaled};

pub(crate) struct Prometheus {
    port: u16,
    _process: Process,
}

impl Prometheus {
    /// Starts the `prometheus` on the `PATH`, which scrapes `exporter_port` every second.
    pub(crate) fn start(dir: &Path, exporter_port: u16) -> Self {
        // One rule compares timestamps instead.
        let max_age = format!("> {}", (10 * MINUTE).as_secs());
        let rules = read_scaled("monitoring/check-alerts.yml").replace("> 600", &max_age);
        fs::write(dir.join("rules.yml"), rules).unwrap();
        let targets = json!([{ "targets": [format!("127.0.0.1:{exporter_port}")] }]);
        let config = json!({
            "global": { "scrape_interval": "1s", "evaluation_interval": "1s" },
            "rule_files": ["rules.yml"],
            "scrape_configs": [{ "job_name": "node", "static_configs": targets }],
        });
        fs::write(dir.join("prometheus.yml"), config.to_string()).unwrap();

        let port = free_ports(1)[0];
        let mut command = Process::command("prometheus");
        command
            .args(["--config.file=prometheus.yml", "--storage.tsdb.path=tsdb"])
            .arg(format!("--web.listen-address=127.0.0.1:{port}"))
            .current_dir(dir)
            .stderr(File::create(dir.join("prometheus.log")).unwrap());
        let _process = Process::spawn(&mut command);
        let prometheus = Self { port, _process };
        let is_ready = || prometheus.get("/-/ready").is_ok();
        (poll(15 * MINUTE).until_blocking("Prometheus", is_ready)).unwrap();
        prometheus
    }

    /// Returns the labels of every alert that has fired so far.
    pub(crate) fn fired_alerts(&self) -> Vec<Value> {
        self.query(r#"last_over_time(ALERTS{alertstate="firing"}[1d])"#)
    }

    /// Returns the labels of each series in the result.
    pub(crate) fn query(&self, expression: &str) -> Vec<Value> {
        let encoded = Vec::from_iter(expression.bytes().map(|byte| format!("%{byte:02x}")));
        let body = self.get(&format!("/api/v1/query?query={}", encoded.concat()));
        let response: Value = serde_json::from_str(&body.unwrap()).unwrap();
        let series = response["data"]["result"].as_array().unwrap();
        series.iter().map(|it| it["metric"].clone()).collect()
    }

    fn get(&self, path: &str) -> io::Result<String> {
        let mut connection = TcpStream::connect(("127.0.0.1", self.port))?;
        connection.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())?;
        let mut response = String::new();
        connection.read_to_string(&mut response)?;
        match response.split_once("\r\n\r\n") {
            Some((head, body)) if head.starts_with("HTTP/1.0 200") => Ok(body.to_owned()),
            _ => Err(io::Error::other(response)),
        }
    }
}
