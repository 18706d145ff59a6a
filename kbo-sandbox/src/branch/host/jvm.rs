//! The JVMs of a host. All branches share one, in which a further Kafka starts in a fraction of a second. `Launcher.java` uses classes that
//! are no public interface of Kafka; where they differ, each branch gets a JVM of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;

use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_kafka::settings::version::version_in;
use parking_lot::Mutex;

use super::log::Log;
use super::{cannot, unsynced};
use crate::branch::{ROOT, shortcut};
use crate::drill::setup::{FIND_JAVA, LOGGING, java_options};

const LAUNCHER: &[u8] = include_bytes!("Launcher.class");
/// Kafka takes orders from anybody, so it runs as the user nobody.
const NOBODY: u32 = 65_534;
/// The heap grows only as branches need it. What survives one collection mostly lives as long as its branch, so it is copied only once.
/// Java ignores an archive of classes that does not fit its jars. With its usual selector, log4j walks the stack for each of a
/// partition's loggers.
const OPTIONS: &str = "-XX:MaxTenuringThreshold=0 -XX:SurvivorRatio=30 -XX:MaxRAMPercentage=50 \
    -XX:MetaspaceSize=128m -XX:-UsePerfData -Djava.net.preferIPv4Stack=true \
    -Dorg.apache.kafka.automatic.config.providers=none -Dlog4j2.disable.jmx=true \
    -Dlog4j2.contextSelector=org.apache.logging.log4j.core.selector.BasicContextSelector";
/// A tight heap saves some 40 MiB, but a start with many partitions then takes longer. The first branch of a JVM decides.
const TIGHT_HEAP: &str = "-Xms112m -Xmn16m -XX:MinHeapFreeRatio=30";
const ROOMY_HEAP: &str = "-Xms160m -Xmn48m";
const MANY_PARTITIONS: usize = 100;
const CLASS_ARCHIVE: &str = "/opt/kafka/kafka.jsa";
/// Time for the launcher to find Kafka's classes, or to stop a server.
const PATIENCE: Duration = Duration::from_secs(120);

/// The Java and the Kafka of the host's image.
pub(crate) struct Java {
    program: String,
    class_path: String,
    shared: Mutex<Shared>,
}

enum Shared {
    Unstarted,
    Started(Arc<Jvm>),
    /// The launcher does not work with this Kafka, for this reason.
    Unfit(String),
}

/// A process of Java. It is killed when this is dropped.
pub(crate) struct Jvm {
    child: Mutex<Child>,
    pub(crate) log: Arc<Mutex<Log>>,
    /// Who waits for the launcher's reply to which order; `None` once its output has ended.
    waiting: Arc<Mutex<Option<Waiting>>>,
    /// The files of its servers that have met a fatal fault.
    lost: Arc<Mutex<BTreeSet<String>>>,
    /// Why it runs a single Kafka without the launcher, if it does.
    pub(crate) alone: Option<String>,
}

type Waiting = BTreeMap<String, Sender<String>>;

impl Java {
    pub(crate) fn find() -> Result<Self, NodeError> {
        let script =
            format!("{FIND_JAVA}\n[ -s jars ] && [ -x \"$java\" ] && printf '%s\\n' \"$java\" \"$libs\"/*.jar");
        let said = Command::new("/bin/sh").args(["-c", &script]).current_dir(ROOT).output();
        let said = said
            .map(|said| String::from_utf8_lossy(&said.stdout).into_owned())
            .unwrap_or_default();
        let (program, jars) = said.split_once('\n').ok_or_else(|| {
            NodeError::new(
                NodeErrorKind::Declined,
                "the image has no Java, or no jars of Kafka where images usually have them",
            )
            .hint("name another one with --image, such as apache/kafka of the same version")
        })?;
        let write = |name: &str, bytes: &[u8]| {
            std::fs::write(Path::new(ROOT).join(name), bytes).map_err(cannot("write its files"))
        };
        write("Launcher.class", LAUNCHER)?;
        // Java looks up no other name, so no address in a backup leads anywhere.
        write(
            ".hosts",
            &[b"127.0.0.1 localhost ", rustix::system::uname().nodename().to_bytes()].concat(),
        )?;
        for (name, text) in LOGGING {
            write(
                &format!(".{name}"),
                text.replace("=info", "=warn").replace("=INFO", "=WARN").as_bytes(),
            )?;
        }
        Ok(Self {
            program: program.to_owned(),
            class_path: jars.replace('\n', ":") + ROOT,
            shared: Mutex::new(Shared::Unstarted),
        })
    }

    pub(crate) fn kafka_version(&self) -> Option<String> {
        version_in(&self.class_path)
    }

    /// How many new JVMs it takes to start so many Kafkas.
    pub(crate) fn jvms_for(&self, kafkas: u64) -> u64 {
        match &*self.shared.lock() {
            Shared::Started(jvm) if jvm.is_alive() => 0,
            Shared::Unfit(_) => kafkas,
            _ => 1,
        }
    }

    /// The JVM for the Kafka whose properties are in `file`.
    pub(crate) fn jvm_for(&self, file: &str, partitions: usize) -> Result<Arc<Jvm>, NodeError> {
        let heap = if partitions < MANY_PARTITIONS {
            TIGHT_HEAP
        } else {
            ROOMY_HEAP
        };
        let mut shared = self.shared.lock();
        let why = match &*shared {
            Shared::Started(jvm) if jvm.is_alive() => return Ok(Arc::clone(jvm)),
            Shared::Unfit(why) => why.clone(),
            _ => {
                let (sender, ready) = channel();
                let jvm = Arc::new(self.spawn(heap, &["Launcher"], [("ready".to_owned(), sender)].into(), None)?);
                if ready.recv_timeout(PATIENCE).is_ok() {
                    *shared = Shared::Started(Arc::clone(&jvm));
                    return Ok(jvm);
                }
                // A JVM that was killed says nothing about Kafka's classes.
                if jvm.end().is_none() {
                    return Err(jvm.failure("Java was killed, or did not start in time"));
                }
                *shared = Shared::Unfit(jvm.errors());
                jvm.errors()
            }
        };
        self.spawn(heap, &["kafka.Kafka", file], Waiting::new(), Some(why))
            .map(Arc::new)
    }

    fn spawn(&self, heap: &str, arguments: &[&str], waiting: Waiting, alone: Option<String>) -> Result<Jvm, NodeError> {
        let mut java = Command::new(&self.program);
        java.args(
            [&java_options(ROOT), OPTIONS, heap]
                .into_iter()
                .flat_map(str::split_whitespace),
        );
        java.args(
            Path::new(CLASS_ARCHIVE)
                .exists()
                .then(|| format!("-XX:SharedArchiveFile={CLASS_ARCHIVE}")),
        );
        // With its thousand threads, glibc would keep free memory in many arenas.
        java.args(["-cp", &self.class_path])
            .args(arguments)
            .env("MALLOC_ARENA_MAX", "2")
            .env_remove(shortcut::VARIABLE)
            .uid(NOBODY)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = unsynced::spawn(&mut java).map_err(cannot("start Java"))?;
        let (output, errors) = (child.stdout.take(), child.stderr.take());
        let jvm = Jvm {
            child: Mutex::new(child),
            log: Arc::default(),
            lost: Arc::default(),
            waiting: Arc::new(Mutex::new(Some(waiting))),
            alone,
        };
        let (log, lost, waiting) = (Arc::clone(&jvm.log), Arc::clone(&jvm.lost), Arc::clone(&jvm.waiting));
        // Without the launcher, all that it writes is of its one Kafka.
        let sole = arguments.get(1).copied().unwrap_or_default().to_owned();
        std::thread::spawn(move || {
            std::thread::scope(|scope| {
                scope.spawn(|| lines(errors).for_each(|line| log.lock().note(&sole, &line)));
                for line in lines(output) {
                    let Some(reply) = line.strip_prefix("kbo ") else {
                        log.lock().note(&sole, &line);
                        continue;
                    };
                    let (order, result) = reply.split_once(' ').unwrap_or((reply, ""));
                    if order == "log" {
                        let (file, text) = result.split_once(' ').unwrap_or_default();
                        log.lock().note(file, text);
                    } else if order == "lost" {
                        lost.lock().insert(result.to_owned());
                    } else if let Some(waiter) = waiting.lock().as_mut().and_then(|waiting| waiting.remove(order)) {
                        let _ = waiter.send(result.to_owned());
                    }
                }
            });
            *waiting.lock() = None;
        });
        Ok(jvm)
    }
}

fn lines(pipe: Option<impl Read>) -> impl Iterator<Item = String> {
    let lines = pipe
        .into_iter()
        .flat_map(|pipe| BufReader::new(pipe).split(b'\n').map_while(Result::ok));
    lines.map(|line| String::from_utf8_lossy(&line).into_owned())
}

impl Jvm {
    /// Whether the Kafka with these properties has neither ended nor met a fatal fault.
    pub(crate) fn runs(&self, file: &str) -> bool {
        self.is_alive() && !self.lost.lock().contains(file)
    }

    fn is_alive(&self) -> bool {
        matches!(self.child.lock().try_wait(), Ok(None)) && self.waiting.lock().is_some()
    }

    /// Starts the Kafka for which [`Java::jvm_for`] has given this. It may not serve yet.
    pub(crate) fn start(&self, file: &str, patience: Duration) -> Result<(), NodeError> {
        if self.alone.is_some() {
            return Ok(());
        }
        match self.ask("start", file, patience).as_deref() {
            Ok("ok") => Ok(()),
            Ok("full") => Err(super::registry::no_room(
                "the branches have filled the heap of their JVM, which may take half of the memory",
            )),
            Ok(why) => Err(self.failure(&format!("Kafka does not start: {why}"))),
            Err(RecvTimeoutError::Disconnected) => Err(self.failure("Java has ended while Kafka started")),
            Err(RecvTimeoutError::Timeout) => Err(self
                .failure("Kafka has not started in time")
                .hint("on a slow machine, raise kafka.ready_timeout_seconds")),
        }
    }

    /// Stops a Kafka, and returns whether it is known to have ended.
    pub(crate) fn stop(&self, file: &str) -> bool {
        if self.alone.is_some() {
            self.end();
        }
        self.ask("stop", file, PATIENCE).is_ok_and(|result| result == "ok") || !self.is_alive()
    }

    fn ask(&self, order: &str, file: &str, patience: Duration) -> Result<String, RecvTimeoutError> {
        let (sender, reply) = channel();
        self.waiting
            .lock()
            .as_mut()
            .ok_or(RecvTimeoutError::Disconnected)?
            .insert(format!("{order}:{file}"), sender);
        if let Some(input) = &mut self.child.lock().stdin {
            // If Java has ended, so does the wait.
            let _ = writeln!(input, "{order} {file}");
        }
        reply.recv_timeout(patience)
    }

    /// Kills it. Returns its exit code if it had ended by itself.
    fn end(&self) -> Option<i32> {
        let mut child = self.child.lock();
        let _ = child.kill();
        child.wait().ok()?.code()
    }

    fn errors(&self) -> String {
        self.log.lock().errors()
    }

    pub(crate) fn failure(&self, what: &str) -> NodeError {
        NodeError::new(NodeErrorKind::State, format!("{what}; {}", self.errors()))
            .hint("the image must have the backup's Kafka or a later one (--image); `kbo drill` shows whether the backup itself starts")
    }
}

impl Drop for Jvm {
    fn drop(&mut self) {
        self.end();
    }
}

#[test]
#[cfg_attr(not(feature = "thorough"), ignore = "needs a JDK")]
fn the_class_file_was_compiled_from_the_launchers_source() {
    let folder = tempfile::tempdir().unwrap();
    let run = |program: &str, arguments: &[&str]| {
        let ran = Command::new(program).args(arguments).current_dir(&folder).output();
        let ran = ran.expect("this test needs a JDK: apt-get install default-jdk-headless");
        assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
        String::from_utf8(ran.stdout).unwrap()
    };
    // Compilers differ in the order of methods, and in the numbers of constants and lambdas.
    let methods = || {
        let code = run("javap", &["-c", "-p", "-constants", "Launcher.class"]);
        let plain = |word: &str| word.replace(|c: char| c.is_ascii_digit() && word.contains(['#', '$']), "");
        let method = |text: &str| Vec::from_iter(text.split_whitespace().map(plain)).join(" ");
        BTreeSet::from_iter(code.trim_end_matches(['}', '\n']).split("\n\n").map(method))
    };
    std::fs::write(folder.path().join("Launcher.class"), LAUNCHER).unwrap();
    let committed = methods();
    std::fs::write(folder.path().join("Launcher.java"), include_bytes!("Launcher.java")).unwrap();
    run("javac", &["--release", "8", "Launcher.java"]);
    assert!(methods() == committed, "see the head of Launcher.java");
    assert_eq!(LAUNCHER[6..8], [0, 52], "the class file is not for Java 8");
    assert_eq!(
        folder.path().read_dir().unwrap().count(),
        2,
        "kbo embeds only one class"
    );
}
