//! Starts a process whose syncs do nothing. Kafka syncs several files of each partition when it starts and stops, and has no setting
//! against that. But no branch outlives its host, so nobody would read them after a crash.

use std::io;
use std::process::{Child, Command};

use seccompiler::{BpfProgram, SeccompAction, SeccompFilter};

pub(crate) fn spawn(command: &mut Command) -> io::Result<Child> {
    // A filter holds for one thread and what that starts.
    let filtered = || {
        if let Err(error) = skip_syncs() {
            tracing::debug!(%error, "the syncs of Kafka reach the disk");
        }
        command.spawn()
    };
    std::thread::scope(|scope| {
        let spawned = std::thread::Builder::new().spawn_scoped(scope, filtered)?.join();
        spawned.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

fn skip_syncs() -> Result<(), seccompiler::Error> {
    let calls = [libc::SYS_fsync, libc::SYS_fdatasync, libc::SYS_msync].map(|call| (call as _, vec![]));
    let (success, machine) = (SeccompAction::Errno(0), std::env::consts::ARCH.try_into()?);
    let filter = SeccompFilter::new(calls.into(), SeccompAction::Allow, success, machine)?;
    seccompiler::apply_filter(&BpfProgram::try_from(filter)?)
}

#[test]
fn only_the_process_skips_its_syncs() {
    // The kernel refuses to sync this file, if it is asked.
    let mut sync = Command::new("sync");
    sync.arg("/dev/null");
    assert!(spawn(&mut sync).unwrap().wait().unwrap().success());
    assert!(!sync.output().unwrap().status.success());
}
