//! Certificates for mutual TLS.

use std::net::Ipv4Addr;
use std::process::Command;

use tempfile::TempDir;

use crate::{Role, Spec};

const WRITABLE: &str = "the temporary directory is writable";

const EXPORT: &str =
    "pkcs12 -export -in node.crt -inkey node.key -passout pass:s3cret -out node.p12";

/// A CA, and a certificate that all nodes and clients share. The files are deleted on drop.
#[derive(Debug)]
pub struct KeyStores(TempDir);

impl KeyStores {
    /// Issues a certificate for loopback and `hosts`.
    ///
    /// # Panics
    /// If `openssl` fails.
    pub fn create(hosts: &[Ipv4Addr]) -> Self {
        let stores = Self(tempfile::tempdir().expect(WRITABLE));
        let issue = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30";
        let hosts: String = hosts.iter().map(|host| format!(",IP:{host}")).collect();
        for command in [
            format!("{issue} -subj /CN=ca -keyout ca.key -out ca.crt"),
            format!(
                "{issue} -subj /CN=node -keyout node.key -out node.crt -CA ca.crt -CAkey ca.key \
                 -addext subjectAltName=IP:127.0.0.1,DNS:localhost{hosts} \
                 -addext basicConstraints=CA:false"
            ),
            EXPORT.into(),
        ] {
            stores.openssl(&command);
        }
        let lines = stores.client_properties().into_iter();
        let text: String = lines.map(|(key, it)| format!("{key}={it}\n")).collect();
        std::fs::write(stores.client_config(), text).expect(WRITABLE);
        stores
    }

    /// Replaces the nodes' certificate with one that has been valid for years, and expires in `days`.
    ///
    /// # Panics
    /// If `openssl` fails.
    pub fn reissue(&self, days: u32) {
        self.backdate(&format!("-days {days}"));
    }

    /// Replaces the nodes' certificate with one that has expired.
    ///
    /// # Panics
    /// If `openssl` fails.
    pub fn expire(&self) {
        self.backdate("-enddate 20210101000000Z");
    }

    /// `expiry` is an option of `openssl ca`.
    fn backdate(&self, expiry: &str) {
        // Before OpenSSL 3.4, only the `ca` command can backdate a certificate.
        let config = "[ca]\ndatabase=index\nserial=serial\npolicy=names\ncopy_extensions=copy\n\
                      [names]\ncommonName=supplied\n";
        std::fs::write(self.path("ca.cnf"), config).expect(WRITABLE);
        std::fs::write(self.path("index"), "").expect(WRITABLE);

        self.openssl(
            "x509 -x509toreq -copy_extensions copy -in node.crt -key node.key -out node.csr",
        );
        self.openssl(&format!(
            "ca -batch -config ca.cnf -name ca -cert ca.crt -keyfile ca.key -md sha256 -rand_serial \
             -startdate 20200101000000Z {expiry} -outdir . -in node.csr -out node.crt"
        ));
        self.openssl(EXPORT);
    }

    /// The `ssl.*` properties of a node.
    pub fn properties(&self) -> [(&'static str, String); 5] {
        [
            ("ssl.keystore.type", "PKCS12".into()),
            ("ssl.keystore.location", self.path("node.p12")),
            ("ssl.keystore.password", "s3cret".into()),
            ("ssl.truststore.type", "PEM".into()),
            ("ssl.truststore.location", self.path("ca.crt")),
        ]
    }

    /// The path of a client properties file.
    pub fn client_config(&self) -> String {
        self.path("client.properties")
    }

    fn client_properties(&self) -> Vec<(&'static str, String)> {
        let mut properties = vec![("security.protocol", "SSL".to_owned())];
        properties.extend(self.properties());
        properties
    }

    fn openssl(&self, command: &str) {
        let output = Command::new("openssl")
            .args(command.split(' '))
            .current_dir(&self.0)
            .output();
        let succeeded = output.as_ref().is_ok_and(|output| output.status.success());
        assert!(succeeded, "openssl {command}: {output:?}");
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }
}

impl Spec {
    /// Adds a listener named `TLS` to the brokers. It requests no client certificate.
    #[must_use]
    pub fn tls_listener(mut self, stores: &KeyStores) -> Self {
        self.tls_listener = true;
        for (key, value) in stores.properties() {
            self = self.property(key, &value);
        }
        self
    }

    /// Requires mutual TLS on the listeners of separate brokers and controllers. The Admin client
    /// and klamm's replica probes use the same certificate.
    #[must_use]
    pub fn mutual_tls(mut self, stores: &KeyStores) -> Self {
        self.tls = true;
        self.client_properties = stores.client_properties();
        for (key, value) in stores.properties() {
            self = self.property(key, &value);
        }
        let probes = stores.client_config();
        self.property("ssl.client.auth", "required")
            .role_property(Role::Broker, "inter.broker.listener.name", "SSL")
            .role_property(Role::Controller, "klamm.broker.client.config", &probes)
    }
}
