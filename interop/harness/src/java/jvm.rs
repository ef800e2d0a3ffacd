use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

/// A release of Apache Kafka.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Release {
    /// 4.4, the release that klamm is tested against.
    Latest,
    /// 4.0, the oldest release whose brokers are tested.
    Oldest,
    /// 3.6 in ZooKeeper mode; see [`Spec::zookeeper`](crate::Spec::zookeeper).
    ZooKeeper,
}

/// Apache Kafka's jars and the compiled helper classes.
#[derive(Debug)]
pub struct Java {
    latest: String,
    oldest: String,
    zookeeper: String,
    /// The JVM option that maps the archived classes of the latest release.
    class_archive: String,
}

impl Java {
    /// Runs `interop/prepare` once per process, and returns the installation.
    ///
    /// # Panics
    /// If the installation fails, so that a suite that cannot run fails.
    pub fn prepared() -> &'static Self {
        static READY: OnceLock<Java> = OnceLock::new();
        READY.get_or_init(Self::prepare)
    }

    fn prepare() -> Self {
        let interop = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let script = interop.join("prepare");
        let status = Command::new(&script)
            .status()
            .unwrap_or_else(|e| panic!("cannot run {}: {e}", script.display()));
        assert!(
            status.success(),
            "{} failed with {status}",
            script.display()
        );
        let target: PathBuf = interop.join("java").join("target");
        let classpath = |name| {
            let file = target.join(name);
            let jars = std::fs::read_to_string(&file)
                .unwrap_or_else(|e| panic!("cannot read {}: {e}", file.display()));
            // The class archive applies only to a class path that begins with its jars.
            format!("{}:{}", jars.trim(), target.join("classes").display())
        };
        let archive = target.join("classes.jsa");
        Self {
            latest: classpath("classpath.txt"),
            oldest: classpath("classpath-oldest.txt"),
            zookeeper: classpath("classpath-zookeeper.txt"),
            class_archive: format!("-XX:SharedArchiveFile={}", archive.display()),
        }
    }

    /// The class path of the jars and the helper classes.
    pub fn classpath(&self) -> &str {
        &self.latest
    }

    /// A JVM with the options of Apache Kafka's start script (`kafka-run-class.sh`), for
    /// comparisons. The caller adds the arguments of `class`.
    pub fn command_with_script_options(&self, class: &str, options: &[&str]) -> Command {
        let mut command = Command::new("java");
        command
            .args(options)
            .args([
                "-server",
                "-XX:+UseG1GC",
                "-XX:MaxGCPauseMillis=20",
                "-XX:InitiatingHeapOccupancyPercent=35",
                "-XX:+ExplicitGCInvokesConcurrent",
                "-Djava.awt.headless=true",
            ])
            .args(["-cp", self.classpath(), class]);
        command
    }

    /// A JVM with a small heap that starts quickly; the caller adds the arguments of `class`.
    pub fn command(&self, class: &str, heap_mib: u32, options: &[&str]) -> Command {
        self.command_of(Release::Latest, class, heap_mib, options)
    }

    /// Like [`Self::command`], for a given release of Apache Kafka. Only helper code that uses APIs
    /// common to all releases works, such as starting a node.
    pub fn command_of(
        &self,
        release: Release,
        class: &str,
        heap_mib: u32,
        options: &[&str],
    ) -> Command {
        let (classpath, archive) = match release {
            Release::Latest => (&self.latest, Some(&*self.class_archive)),
            Release::Oldest => (&self.oldest, None),
            Release::ZooKeeper => (&self.zookeeper, None),
        };
        let options = [archive.as_slice(), options].concat();
        Self::command_on(classpath, class, heap_mib, &options)
    }

    pub(crate) fn command_on(
        classpath: &str,
        class: &str,
        heap_mib: u32,
        options: &[&str],
    ) -> Command {
        let mut command = Command::new("java");
        command
            .arg(format!("-Xmx{heap_mib}m"))
            // These JVMs are too short-lived to benefit from the C2 compiler or a parallel
            // collector.
            .args([
                "-XX:+UseSerialGC",
                "-XX:TieredStopAtLevel=1",
                "-XX:-UsePerfData",
            ])
            // Otherwise, the compression libraries cause warnings in a tool's output.
            .args([
                "--enable-native-access=ALL-UNNAMED",
                "--sun-misc-unsafe-memory-access=allow",
            ])
            // Verifying the classes takes much of a node's start.
            .args([
                "-XX:+UnlockDiagnosticVMOptions",
                "-XX:-BytecodeVerificationRemote",
            ])
            .args([
                "-Xshare:auto",
                "-Xlog:cds*=off",
                "-Djava.awt.headless=true",
                "-Dfile.encoding=UTF-8",
            ])
            .args(options)
            .args(["-cp", classpath, class]);
        command
    }
}
