//! How runs end early: by signals, with a blocked output, and with a full disk for the log. There are no nodes.

use std::fs::{self, File};
use std::io::{PipeWriter, Write};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};

use crate::scene::Scene;

/// Time limit for every wait.
const LIMIT: Duration = Duration::from_secs(60);

fn await_that(what: &str, mut is: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !is() {
        assert!(begun.elapsed() < LIMIT, "waited in vain: {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// A running kbo with its standard error in a file. It is killed on drop.
struct Running {
    child: Child,
    stderr: PathBuf,
}

impl Running {
    /// Starts a shell script with kbo as `$0`, for settings that only a shell can make.
    fn by(script: &str, scene: &Scene, stdout: Stdio) -> Self {
        let stderr = scene.temp.path().join("stderr");
        let child = Command::new("sh")
            .args(["-c", script, env!("CARGO_BIN_EXE_kbo")])
            .env("KBO_CONFIG", scene.temp.path().join("kbo.toml"))
            .env("HOME", scene.temp.path())
            .stdin(Stdio::null())
            .stdout(stdout)
            .stderr(File::create(&stderr).unwrap())
            .spawn()
            .unwrap();
        Self { child, stderr }
    }

    fn signal(&self, name: &str) {
        let sent = Command::new("kill").args([name, &self.child.id().to_string()]).status();
        assert!(sent.unwrap().success());
    }

    fn told(&self) -> String {
        fs::read_to_string(&self.stderr).unwrap_or_default()
    }

    /// Whether the process has installed a handler for a signal.
    fn handles(&self, number: u32) -> bool {
        let status = fs::read_to_string(format!("/proc/{}/status", self.child.id())).unwrap_or_default();
        let mask = status.lines().find_map(|line| line.strip_prefix("SigCgt:"));
        mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
            .is_some_and(|mask| mask >> (number - 1) & 1 == 1)
    }

    fn end(&mut self) -> ExitStatus {
        let mut ended = None;
        await_that("kbo ends", || {
            ended = self.child.try_wait().unwrap();
            ended.is_some()
        });
        ended.unwrap()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A backup that waits in a `before` hook until the file `go` exists. Nothing has been changed by then.
fn waiting(scene: &Scene) {
    let folder = scene.temp.path().display();
    scene.configure(&format!(
        "[hooks]\nbefore = [\"touch {folder}/begun; while [ ! -e {folder}/go ]; do sleep 0.05; done\"]\n"
    ));
}

#[test]
fn a_hangup_interrupts_a_run_and_one_that_was_started_by_nohup_goes_on() {
    for (script, code, told) in [
        ("exec env --default-signal=HUP \"$0\" backup", 130, "interrupted"),
        ("exec nohup \"$0\" backup", 3, "refused by preflight"),
    ] {
        let scene = Scene::new();
        waiting(&scene);
        let output = scene.temp.path().join("stdout");
        let mut run = Running::by(script, &scene, File::create(&output).unwrap().into());
        await_that("the hook runs", || scene.temp.path().join("begun").exists());
        run.signal("-HUP");
        if code == 130 {
            await_that("it has heard", || {
                run.told().contains("interrupted: finishing the step")
            });
        }
        fs::write(scene.temp.path().join("go"), "").unwrap();
        let ended = run.end();
        let verdict = fs::read_to_string(&output).unwrap() + &run.told();
        assert_eq!(
            ended.code(),
            Some(code),
            "{script}: {ended}, {:?}: {verdict}",
            ended.signal()
        );
        assert!(verdict.contains(told), "{script}: {verdict}");
        assert_eq!(run.told().contains("interrupted"), code == 130, "{script}: {verdict}");
    }
}

/// A full pipe. Writing to it blocks while its reader exists.
fn full_pipe() -> (std::io::PipeReader, PipeWriter) {
    let (reader, mut writer) = std::io::pipe().unwrap();
    let flags = fcntl_getfl(&writer).unwrap();
    fcntl_setfl(&writer, flags | OFlags::NONBLOCK).unwrap();
    for piece in [4096, 1] {
        while writer.write(&vec![b'x'; piece]).is_ok() {}
    }
    fcntl_setfl(&writer, flags).unwrap();
    (reader, writer)
}

#[test]
fn asked_twice_a_run_that_hangs_beyond_all_deadlines_is_ended_by_force_and_says_so() {
    const SIGTERM: u32 = 15;
    let scene = Scene::new();
    let (_reader, writer) = full_pipe();
    // The JSON document goes to a reader that never reads, which no deadline covers.
    let mut run = Running::by("exec \"$0\" --json backup", &scene, writer.into());
    // The shell handles SIGINT too, until it has become kbo. Only kbo handles SIGTERM, and it listens to SIGINT first.
    await_that("it listens", || run.handles(SIGTERM));
    run.signal("-INT");
    // Two signals sent at once would arrive as one.
    await_that("it has heard", || {
        run.told().contains("interrupted: finishing the step")
    });
    let begun = Instant::now();
    run.signal("-INT");
    let ended = run.end();
    assert_eq!(ended.code(), Some(130), "{ended}: {}", run.told());
    assert!(begun.elapsed() < Duration::from_secs(20), "{:?}", begun.elapsed());
    let told = run.told();
    assert!(told.contains("interrupted twice, but an operation hangs"), "{told}");
    assert!(told.contains("kbo recover"), "{told}");
}

/// A filesystem of a few kB. It is unmounted on drop.
struct Small(PathBuf);

impl Small {
    /// Returns `None` if the user may not mount.
    fn new(scene: &Scene) -> Option<Self> {
        let mount = scene.temp.path().join("small");
        fs::create_dir(&mount).unwrap();
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", "size=64k", "tmpfs"])
            .arg(&mount)
            .output();
        mounted
            .is_ok_and(|output| output.status.success())
            .then_some(Self(mount))
    }

    fn fill(&self) -> PathBuf {
        let filler = self.0.join("filler");
        let mut file = File::create(&filler).unwrap();
        while file.write(&[0; 4096]).is_ok_and(|written| written > 0) {}
        filler
    }
}

impl Drop for Small {
    fn drop(&mut self) {
        let _ = Command::new("umount").args(["--lazy"]).arg(&self.0).output();
    }
}

fn log(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

#[test]
fn a_log_on_a_full_disk_fails_no_run_and_is_said_to_lack_lines() {
    let scene = Scene::new();
    let Some(small) = Small::new(&scene) else {
        kbo_testing::needs::left_out("no filesystem can be mounted here");
        return;
    };
    let file = small.0.join("kbo.log");
    scene.configure(&format!("[log]\nfile = {file:?}\n"));
    let filler = small.fill();
    let output = scene.kbo(&["backup"]);
    let told = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(3), "its own outcome: {told}");
    assert!(
        told.contains("log.file: some lines of this run could not be written"),
        "{told}"
    );
    assert_eq!(log(&file), "");

    // There is space again: the log is complete, and there is no complaint.
    fs::remove_file(filler).unwrap();
    let output = scene.kbo(&["backup"]);
    let told = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(3), "{told}");
    assert!(!told.contains("log.file"), "{told}");
    assert!(!log(&file).is_empty());
}
