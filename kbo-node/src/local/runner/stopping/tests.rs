use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use super::*;
use crate::local::runner::processes::Member;

/// The second of a stop in which the quorum counts as lost, if the log grows until `grows_until`.
fn lost_at(may_lack_quorum: bool, grows_until: Option<u64>) -> Option<u64> {
    let begun = Instant::now();
    let mut watch = QuorumWatch::new(may_lack_quorum, begun);
    (0..300).find(|second| {
        let end = grows_until.map(|last| (PathBuf::from("0.log"), last.min(*second)));
        watch.is_lost(end, begun + Duration::from_secs(*second))
    })
}

#[test]
fn a_broker_whose_quorum_stays_may_wait_as_long_as_it_needs() {
    assert_eq!(lost_at(false, Some(300)), None);
    assert_eq!(lost_at(false, None), None);
    assert_eq!(lost_at(false, Some(2)), Some(17));
    assert_eq!(lost_at(true, Some(2)), Some(5));
    assert_eq!(lost_at(true, Some(300)), Some(15));
    assert_eq!(lost_at(true, None), Some(15));
}

/// One thread waits as Kafka's shutdown does if it is given an argument. Two others wait in ways that resemble that.
const BROKER: &str = r#"package kafka.server;
import java.util.concurrent.*;
public class BrokerServer {
    static void flush() throws Exception { new CompletableFuture<>().get(1, TimeUnit.MINUTES); }
    static void shutdown(int way) {
        try {
            if (way == 0) new CompletableFuture<>().get(1, TimeUnit.MINUTES);
            if (way == 1) new CompletableFuture<>().get();
            flush();
        } catch (Exception error) {
            System.out.println(way + " " + error);
        }
    }
    public static void main(String[] args) throws Exception {
        for (int way : args.length == 0 ? new int[] {1, 2} : new int[] {1, 2, 0}) {
            Thread thread = new Thread(() -> shutdown(way));
            thread.start();
            while (!thread.getState().name().endsWith("WAITING")) Thread.sleep(5);
        }
        System.out.println("waiting");
        System.in.read();
        System.exit(0);
    }
}"#;

fn output(dir: &Path, program: &str, args: &[&str]) -> String {
    let ran = Command::new(program).args(args).current_dir(dir).output().unwrap();
    assert!(ran.status.success(), "{ran:?}");
    String::from_utf8(ran.stdout).unwrap()
}

/// Tries to end the wait of a program that has printed a line, and that must survive until its input ends. Returns the result, and
/// what else the program has printed.
fn attached(command: &mut Command) -> (Result<Wait, AttachError>, Vec<String>) {
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert_eq!(lines.next().unwrap(), "waiting");
    let ended = attach::end_wait(Member::of(child.id().try_into().unwrap()).unwrap());
    let mut printed = Vec::from_iter(lines.by_ref().take(matches!(ended, Ok(Wait::Ended)).into()));
    assert!(child.wait().unwrap().success());
    printed.extend(lines);
    (ended, printed)
}

#[test]
#[cfg_attr(not(feature = "thorough"), ignore = "needs a JDK")]
fn the_jar_is_made_of_its_source_and_interrupts_only_the_wait_for_the_permission() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    std::fs::write(dir.join("BrokerServer.java"), BROKER).unwrap();
    std::fs::write(dir.join("KboEndWait.java"), include_str!("KboEndWait.java")).unwrap();
    std::fs::write(dir.join("shipped.jar"), include_bytes!("KboEndWait.jar")).unwrap();
    let options = "--release 8 -g:none -d . KboEndWait.java BrokerServer.java";
    output(dir, "javac", &Vec::from_iter(options.split(' ')));
    // Compilers number the constants in different ways.
    let [compiled, shipped] = [".", "shipped.jar"].map(|path| {
        let code = output(dir, "javap", &["-c", "-p", "-cp", path, "KboEndWait"]);
        Vec::from_iter(code.split_whitespace().filter(|word| !word.starts_with('#'))).join(" ")
    });
    assert_eq!(
        compiled, shipped,
        "the head of KboEndWait.java says how to make the jar"
    );
    std::fs::remove_file(dir.join("KboEndWait.class")).unwrap();

    let java = |args: &str| attached(Command::new("java").current_dir(dir).args(args.split(' ')));
    let (ended, printed) = java("-cp . kafka.server.BrokerServer waits");
    assert_eq!(ended.unwrap(), Wait::Ended);
    assert_eq!(printed, ["0 java.lang.InterruptedException"]);
    let (ended, printed) = java("-cp . kafka.server.BrokerServer");
    assert_eq!((ended.unwrap(), printed), (Wait::Absent, vec![]));
    for (option, why) in [
        ("-XX:+DisableAttachMechanism", "opens no attach socket"),
        ("-XX:-EnableDynamicAgentLoading", "EnableDynamicAgentLoading"),
    ] {
        let (ended, printed) = java(&format!("{option} -cp . kafka.server.BrokerServer waits"));
        let error = ended.unwrap_err().to_string();
        assert!(error.contains(why) && printed.is_empty(), "{error}: {printed:?}");
    }
}

#[test]
fn a_program_that_is_no_jvm_gets_no_signal() {
    let (ended, _) = attached(Command::new("sh").args(["-c", "echo waiting; read end; exit 0"]));
    assert!(matches!(ended, Err(AttachError::NoHotSpot)), "{ended:?}");
}
