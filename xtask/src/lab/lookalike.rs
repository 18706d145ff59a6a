//! The images that people run. The lab builds look-alikes from `xtask/lab/images`, with the same paths, users, volumes and variables,
//! or pulls the real ones.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result};

use super::engine::docker;
use super::{image, paths};

static REAL: AtomicBool = AtomicBool::new(false);

/// An image of Kafka, in any version.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Image {
    /// Names its folder in `xtask/lab/images`, and its file in `xtask/lab/compose`.
    pub(crate) maker: &'static str,
    pub(crate) name: &'static str,
    /// The log dir in its usual Compose project.
    pub(crate) data: &'static str,
}

impl Image {
    pub(crate) const APACHE: Self = Self {
        maker: "apache",
        name: "apache/kafka",
        data: "/tmp/kraft-combined-logs",
    };
    pub(crate) const CONFLUENT: Self = Self {
        maker: "confluent",
        name: "confluentinc/cp-kafka",
        data: "/var/lib/kafka/data",
    };
    pub(crate) const BITNAMI: Self = Self {
        maker: "bitnami",
        name: "bitnami/kafka",
        data: "/bitnami/kafka/data",
    };

    /// Chooses between real images and look-alikes, for the whole process.
    pub(crate) fn use_real(real: bool) {
        REAL.store(real, Ordering::Relaxed);
    }

    /// The published image with this version of Kafka, if there is one.
    pub(crate) fn published(self, version: &str) -> Option<String> {
        let mut numbers = version.split('.').map(str::parse::<u32>);
        let (major, minor) = (numbers.next()?.ok()?, numbers.next()?.ok()?);
        match self {
            Self::CONFLUENT => Some(format!("{}:{}.{minor}.0", self.name, major + 4)),
            Self::BITNAMI => ((major, minor) <= (4, 0)).then(|| format!("bitnamilegacy/kafka:{major}.{minor}")),
            _ => ((major, minor) >= (3, 7)).then(|| format!("{}:{version}", self.name)),
        }
    }

    /// Brings the image with this version of Kafka into the running engine, and returns its tag.
    pub(crate) fn provide(self, version: &str) -> Result<String> {
        if REAL.load(Ordering::Relaxed) {
            // Bitnami's free images end with 4.0.
            let last = || self.published("4.0").filter(|_| self == Self::BITNAMI);
            let tag = self.published(version).or_else(last);
            let tag = tag.with_context(|| format!("there is no {} with Kafka {version}", self.name))?;
            return docker().args(["pull", "--quiet", &tag]).run().map(|()| tag);
        }
        let tag = format!("kbo-lab/{}:{version}", self.name);
        build(self.maker, &tag, version, "none", None).map(|()| tag)
    }
}

/// Brings PostgreSQL into the running engine, and returns its tag. The look-alike shares the layers of this version of Kafka.
pub(crate) fn postgres(version: &str) -> Result<&'static str> {
    let (real, tag) = ("postgres:15", "kbo-lab/postgres:15");
    if REAL.load(Ordering::Relaxed) {
        return docker().args(["pull", "--quiet", real]).run().map(|()| real);
    }
    build("postgres", tag, version, "host", None).map(|()| tag)
}

/// A release of Debian for a [`Machine`](super::Machine).
#[derive(Clone, Copy)]
pub(crate) struct Debian {
    pub(crate) suite: &'static str,
    /// What a machine with engines gets beside Docker.
    packages: &'static str,
}

impl Debian {
    /// Its packages stay as they are.
    pub(crate) const STABLE: Self = Self {
        suite: "trixie",
        // For the sessions of the manual.
        packages: "docker-compose openssh-server sudo jq openssl ca-certificates zstd socat",
    };
    /// It has the newest engines and systemd.
    pub(crate) const TESTING: Self = Self {
        suite: "forky",
        packages: "docker-compose podman crun aardvark-dns nftables catatonit passt slirp4netns uidmap rootlesskit socat bindfs fuse3",
    };
}

/// Brings the image of a [`Machine`](super::Machine) for services into the running engine, and returns its tag.
pub(super) fn machine(version: &str, debian: Option<Debian>) -> Result<String> {
    let tag = format!(
        "kbo-lab/machine:{version}-{}",
        debian.map_or("usual", |debian| debian.suite)
    );
    build("machine", &tag, version, "host", debian).map(|()| tag)
}

/// The same for one with engines.
pub(super) fn engines(version: &str, debian: Debian) -> Result<String> {
    let tag = format!("kbo-lab/engines:{}", debian.suite);
    build("engines", &tag, version, "host", Some(debian)).map(|()| tag)
}

/// The same for one that has only what the README asks for.
pub(super) fn stranger(version: &str) -> Result<&'static str> {
    let tag = "kbo-lab/stranger";
    build("stranger", tag, version, "host", Some(Debian::STABLE)).map(|()| tag)
}

/// Builds a folder of `xtask/lab/images` on the lab's image with this version of Kafka.
fn build(folder: &str, tag: &str, version: &str, network: &str, debian: Option<Debian>) -> Result<()> {
    /// Even a build that finds every layer takes a processor for seconds.
    static BUILT: Mutex<Vec<String>> = Mutex::new(vec![]);
    let built = || BUILT.lock().unwrap_or_else(PoisonError::into_inner);
    // The engine of an earlier build may be gone, with its images.
    if built().iter().any(|other| other == tag) && docker().args(["image", "inspect", tag]).succeeds() {
        return Ok(());
    }
    let _lock = paths::lock()?;
    let context = paths::source("images")?;
    let base = image::load(version)?;
    let debian = match debian {
        Some(debian) => vec![
            format!("--build-arg=DEBIAN={}", image::load_debian(debian.suite)?),
            format!("--build-arg=PACKAGES={}", debian.packages),
        ],
        None => vec![],
    };
    docker()
        .env("DOCKER_BUILDKIT", "0")
        .args(["build", "--quiet", "--force-rm", "--network", network, "--tag", tag])
        .arg(format!("--build-arg=BASE={base}"))
        .args(debian)
        .arg("--file")
        .args([context.join(folder).join("Dockerfile"), context])
        .run()?;
    built().push(tag.to_owned());
    Ok(())
}
