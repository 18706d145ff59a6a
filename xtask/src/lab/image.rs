//! The Kafka image and its jars. They are built from Debian and Maven packages, and kept in the cache.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde_json::json;

use super::shell::Cmd;
use super::{classes, engine, paths, toolchains};

/// For mmdebstrap: the host's way to the packages serves the images too.
const APT_SETTINGS: &str = "--aptopt=/etc/apt/apt.conf.d/host";

/// Lets busybox stand in for each of Debian's basic tools that it has. Apache's image has bash and procps beside it.
const USE_BUSYBOX: &str =
    "for tool in $(dpkg -L coreutils dash diffutils findutils grep gzip hostname sed tar | grep bin/) /usr/bin/awk; do
  if busybox --list | busybox grep -qxF -- \"${tool##*/}\"; then busybox ln -sf /bin/busybox \"$tool\"; fi
done";

/// The version of Java that LAB_JAVA asks for, in place of Debian's.
fn other_java() -> Option<String> {
    std::env::var("LAB_JAVA").ok().filter(|version| !version.is_empty())
}

/// Returns the name of the image, which is the same in all engines of the lab.
pub(super) fn tag(version: &str) -> String {
    format!("kbo-lab/kafka:{version}")
}

/// Returns the image as an archive for `docker load`. Creates it on first use.
pub(super) fn archive(version: &str) -> Result<PathBuf> {
    let cache = paths::cache_dir()?;
    let java = other_java().map(|java| format!("-java{java}")).unwrap_or_default();
    let archive = cache.join(format!("kafka-{version}{java}.image.tar"));
    if archive.exists() {
        return Ok(archive);
    }
    let new = cache.join(format!("kafka-{version}.image.tar.new"));
    crate::say("lab: building Kafka's image from Debian and Maven packages (takes some minutes, once)");
    build(version, &cache, &new)?;
    rename(&new, &archive)?;
    Ok(archive)
}

/// Loads the image into this machine's engine unless it is there, and returns its name.
pub(super) fn load(version: &str) -> Result<String> {
    let (archive, tag) = (archive(version)?, tag(version));
    if !engine::docker().args(["image", "inspect", &tag]).succeeds() {
        crate::say("lab: loading the image");
        engine::docker().arg("load").stdin(&archive)?.run()?;
    }
    Ok(tag)
}

/// Returns a Debian of this release, with nothing but apt, as an archive. Creates it on first use.
pub(super) fn bare_debian(suite: &str) -> Result<PathBuf> {
    let [archive, new] =
        ["tar", "new.tar"].map(|end| paths::cache_dir().map(|cache| cache.join(format!("{suite}.{end}"))));
    let (archive, new) = (archive?, new?);
    if !archive.exists() {
        Cmd::new("mmdebstrap")
            .arg(APT_SETTINGS)
            .args(["--variant=apt", suite])
            .arg(&new)
            .run()?;
        rename(&new, &archive)?;
    }
    Ok(archive)
}

/// Loads that into this machine's engine unless it is there, and returns its name.
pub(super) fn load_debian(suite: &str) -> Result<String> {
    let tag = format!("kbo-lab/debian:{suite}");
    if !engine::docker().args(["image", "inspect", &tag]).succeeds() {
        engine::docker()
            .arg("import")
            .arg(bare_debian(suite)?)
            .arg(&tag)
            .run()?;
    }
    Ok(tag)
}

/// Returns the folder with Kafka's jars for the lab's client. Creates it on first use.
pub(super) fn jars(version: &str) -> Result<PathBuf> {
    download(version, "pom.xml", &[format!("-Dkafka.version={version}")])
}

/// The same for any program on Maven Central.
pub(crate) fn artifact(group: &str, name: &str, version: &str) -> Result<PathBuf> {
    let _installing = paths::lock()?;
    let properties =
        [("group", group), ("name", name), ("version", version)].map(|(key, value)| format!("-Dlab.{key}={value}"));
    download(&format!("{name}-{version}"), "artifact.xml", &properties)
}

fn download(name: &str, pom: &str, properties: &[String]) -> Result<PathBuf> {
    let cache = paths::cache_dir()?;
    let libs = cache.join("libs").join(name);
    if libs.is_dir() {
        return Ok(libs);
    }
    crate::say(&format!("lab: downloading the jars of {name}"));
    let new = cache.join("libs").join(format!("{name}.new"));
    remove(&new)?;
    Cmd::new("mvn")
        .args(["--quiet", "--batch-mode", "--file"])
        .arg(paths::source(pom)?)
        .args(properties)
        .args(["dependency:copy-dependencies", "-DincludeScope=runtime"])
        .arg(format!("-DoutputDirectory={}", new.display()))
        .run()
        .with_context(|| format!("cannot download the jars of {name}"))?;
    one_log_binding(&new)?;
    rename(&new, &libs)?;
    Ok(libs)
}

/// Kafka 3 has its own logging binding. With a second one, SLF4J would print warnings.
fn one_log_binding(libs: &Path) -> Result<()> {
    let starting = |prefix: &'static str| -> Result<Vec<PathBuf>> {
        let entries = fs::read_dir(libs).with_context(|| format!("cannot read {}", libs.display()))?;
        let jars = entries
            .flatten()
            .filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix));
        Ok(jars.map(|entry| entry.path()).collect())
    };
    if !starting("slf4j-reload4j-")?.is_empty() {
        for jar in starting("log4j-slf4j-impl-")? {
            fs::remove_file(&jar).with_context(|| format!("cannot remove {}", jar.display()))?;
        }
    }
    Ok(())
}

/// Builds the image without an engine. It has two layers: a Debian with Java, and Kafka's jars.
fn build(version: &str, cache: &Path, to: &Path) -> Result<()> {
    let base = base_layer(cache, other_java().as_deref())?;
    let work = cache.join("image.new");
    remove(&work)?;
    fs::create_dir_all(work.join("layer/opt/kafka"))?;
    Cmd::new("cp")
        .arg("-r")
        .arg(jars(version)?)
        .arg(work.join("layer/opt/kafka/libs"))
        .run()?;
    class_archive(&base, &work)?;
    pack(
        &work.join("layer"),
        &work.join("kafka.tar"),
        &["--owner=0", "--group=0"],
    )?;
    fs::hard_link(&base, work.join("base.tar")).or_else(|_| fs::copy(&base, work.join("base.tar")).map(drop))?;
    let layers = ["base.tar", "kafka.tar"];
    let mut diff_ids = Vec::new();
    for layer in layers {
        let hashed = Cmd::new("sha256sum").arg(work.join(layer)).output()?;
        let digest = hashed
            .split_whitespace()
            .next()
            .context("sha256sum did not print anything")?;
        diff_ids.push(format!("sha256:{digest}"));
    }
    let architecture = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    let config = json!({
        "architecture": architecture,
        "os": "linux",
        "config": {"User": "1000:1000", "Env": ["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"]},
        "rootfs": {"type": "layers", "diff_ids": diff_ids},
        // Podman builds only on an image whose history has all its layers, as that of a published one does.
        "history": layers.map(|layer| json!({"created": "1970-01-01T00:00:00Z", "created_by": layer})),
    });
    let manifest = json!([{"Config": "config.json", "RepoTags": [tag(version)], "Layers": layers}]);
    fs::write(work.join("config.json"), config.to_string())?;
    fs::write(work.join("manifest.json"), manifest.to_string())?;
    let parts = ["manifest.json", "config.json", "base.tar", "kafka.tar"];
    Cmd::new("tar")
        .arg("-C")
        .arg(&work)
        .arg("-cf")
        .arg(to)
        .args(parts)
        .run()?;
    remove(&work)
}

/// Adds an archive of Kafka's classes to the jars. Java compares the timestamps of the jars, so the copy must keep
/// them.
fn class_archive(base: &Path, work: &Path) -> Result<()> {
    let root = work.join("root");
    fs::create_dir_all(&root)?;
    Cmd::new("tar").arg("-C").arg(&root).arg("-xpf").arg(base).run()?;
    let kafka = work.join("layer/opt/kafka");
    Cmd::new("cp")
        .arg("--archive")
        .arg(&kafka)
        .arg(root.join("opt"))
        .run()?;
    classes::of_kafka(&root)?;
    let name = Path::new(classes::KAFKA)
        .file_name()
        .context("the archive has no name")?;
    fs::copy(root.join("opt/kafka").join(name), kafka.join(name))
        .context("the archive of Kafka's classes was not created")?;
    remove(&root)
}

/// Returns the base system as an archive. Creates it on first use.
pub(super) fn debian() -> Result<PathBuf> {
    base_layer(&paths::cache_dir()?, None)
}

/// Returns the layer with a small Debian and a Java runtime, which all versions of Kafka share. With another Java than Debian's, it also
/// has busybox's tools, as the published image has.
fn base_layer(cache: &Path, java: Option<&str>) -> Result<PathBuf> {
    let layer = cache.join(java.map_or("base.tar".to_owned(), |java| format!("base-java{java}.tar")));
    if layer.exists() {
        return Ok(layer);
    }
    let root = cache.join("rootfs.new");
    remove(&root)?;
    crate::say(&format!("lab: installing a Debian with Java {}", java.unwrap_or("17")));
    let packages = java.map_or("openjdk-17-jre-headless", |_| "busybox");
    Cmd::new("mmdebstrap")
        .args([
            APT_SETTINGS,
            "--variant=minbase",
            &format!("--include={packages},procps"),
            "bookworm",
        ])
        .arg(&root)
        .run()?;
    if let Some(java) = java {
        toolchains::create(&root.join("opt/java"), &[&format!("openjdk={java}")])?;
        symlink("/opt/java/lib/jvm/bin/java", root.join("usr/bin/java"))?;
        Cmd::new("chroot").arg(&root).args(["bash", "-ec", USE_BUSYBOX]).run()?;
    }
    for ballast in [
        "usr/share/doc",
        "usr/share/man",
        "usr/share/locale",
        "usr/share/info",
        "var/cache/apt",
        "var/lib/apt/lists",
    ] {
        remove(&root.join(ballast))?;
    }
    for dir in ["etc/kafka", "var/lib/kafka/data", "data/cluster/data"] {
        fs::create_dir_all(root.join(dir))?;
    }
    Cmd::new("chown")
        .arg("1000:1000")
        .args(["var/lib/kafka/data", "data/cluster/data"].map(|dir| root.join(dir)))
        .run()?;
    let new = cache.join("base.tar.new");
    pack(&root, &new, &[])?;
    rename(&new, &layer)?;
    remove(&root)?;
    Ok(layer)
}

fn pack(dir: &Path, to: &Path, options: &[&str]) -> Result<()> {
    Cmd::new("tar")
        .arg("-C")
        .arg(dir)
        .args(["--numeric-owner", "--sort=name"])
        .args(options)
        .arg("-cf")
        .arg(to)
        .arg(".")
        .run()
}

fn remove(dir: &Path) -> Result<()> {
    if dir.exists() {
        fs::remove_dir_all(dir).with_context(|| format!("cannot remove {}", dir.display()))?;
    }
    Ok(())
}

fn rename(from: &Path, to: &Path) -> Result<()> {
    fs::rename(from, to).with_context(|| format!("cannot rename {} to {}", from.display(), to.display()))
}
