//! The tests of the crates that belong to the long tier.

/// Tests that take long.
pub(crate) struct Long {
    /// Their program, as `CRATE/NAME`.
    pub(super) program: &'static str,
    /// A part of their names.
    pub(super) filter: &'static str,
    /// The variable that makes them long. Without it they are a small sample, which every run has.
    pub(super) size: Option<(&'static str, &'static str)>,
    /// Programs that only they need, each with its Debian package.
    pub(crate) needs: &'static [(&'static str, &'static str)],
}

const fn long(program: &'static str, filter: &'static str) -> Long {
    Long {
        program,
        filter,
        size: None,
        needs: &[],
    }
}

const fn larger(program: &'static str, filter: &'static str, variable: &'static str, size: &'static str) -> Long {
    Long {
        size: Some((variable, size)),
        ..long(program, filter)
    }
}

const ORCHESTRATOR: &str = "kbo-core/orchestrator";
const PROGRAM: &str = "kbo-cli/program";
const REPOSITORY: &str = "kbo-repository/repository";
const SSH: &str = "kbo-transport/ssh_carrier";

pub(crate) const LONG: &[Long] = &[
    // A fault at every operation in turn. The simulation's seeds are a sample of that.
    long(ORCHESTRATOR, "beside::"),
    long(ORCHESTRATOR, "companions::a_container_that_is_removed_at_any"),
    long(ORCHESTRATOR, "containers::a_centre_killed_at_any"),
    long(ORCHESTRATOR, "containers::a_fault_at_any"),
    long(ORCHESTRATOR, "crashes::"),
    long(ORCHESTRATOR, "faults::"),
    long(ORCHESTRATOR, "hangs::"),
    long(ORCHESTRATOR, "instant::a_centre_that_dies_at_any"),
    long(ORCHESTRATOR, "instant::a_failure_at_any"),
    long(ORCHESTRATOR, "interruptions::"),
    long(ORCHESTRATOR, "others::"),
    long(ORCHESTRATOR, "random::"),
    // Random inputs and histories.
    larger("kbo-testing/simulation", "plays_the_same_way", "KBO_SIM_SEEDS", "200"),
    larger("kbo-fuzz/sources", "no_damage", "KBO_FUZZ_CASES", "2000"),
    larger(REPOSITORY, "reusing::random_histories", "KBO_HISTORIES", "1000"),
    larger(REPOSITORY, "histories::random_histories", "KBO_HISTORIES", "1000"),
    // Damage, or a crash, at every place in turn.
    long("kbo-node/sources", "files::tests::a_failure_at_any_step"),
    long("kbo-node/sources", "files::tests::a_filesystem_that_cannot_exchange"),
    long("kbo-archive/sources", "topics::tests::a_flipped_byte"),
    long("kbo-archive/store", "seeking::damage_to_the_seek_table"),
    long("kbo-archive/store", "store_verify::every_byte"),
    long(PROGRAM, "damage::no_command_takes"),
    long(PROGRAM, "health::bucket::"),
    long(PROGRAM, "health::repository::"),
    long(REPOSITORY, "copies::a_copy_that_fails_at_any_write"),
    long(REPOSITORY, "crashes::"),
    long(REPOSITORY, "killed::"),
    long(REPOSITORY, "repairs::"),
    // Many backups, or many commands that each derive a key.
    long(PROGRAM, "catalog::"),
    long(PROGRAM, "companion_data::the_files_of_a_companion"),
    long(PROGRAM, "health::a_failed_rehearsal"),
    long(PROGRAM, "health::a_look_into"),
    long(PROGRAM, "health::each_store"),
    long(PROGRAM, "names::a_name_moves_in"),
    long(PROGRAM, "names::a_renamed_backup"),
    long(PROGRAM, "passwords::"),
    long(PROGRAM, "report::rehearsals::"),
    long(PROGRAM, "report::the_size_of_a_repository"),
    long(PROGRAM, "repository::many::"),
    long(PROGRAM, "schedule::obstacles::a_repository_that_was_added"),
    long(PROGRAM, "second::a_copy"),
    long(PROGRAM, "second::a_schedule"),
    long(PROGRAM, "second::each_repository"),
    long(REPOSITORY, "many::"),
    long(REPOSITORY, "nights::"),
    long(REPOSITORY, "restic::a_"),
    long(REPOSITORY, "reusing::a_hundred_resets"),
    long(SSH, "identity::encrypted_keys"),
    // They stream hundreds of megabytes, or wait for a timeout.
    long(PROGRAM, "providers::a_renewal_that_is_slow"),
    long(PROGRAM, "schedule::status_warns_of_a_backup_that_is_older"),
    long("kbo-transport/docker_carrier", "both_directions_at_once"),
    long(SSH, "jump::all_bytes"),
    long(SSH, "stream::a_peer_that"),
    long(SSH, "stream::a_reader_that"),
    long(SSH, "stream::a_silent_peer"),
    long(SSH, "stream::every_cipher"),
    long(SSH, "stream::new_keys"),
    // They start Java, or a browser, again and again.
    long("kbo-certs/library", "java::"),
    long("kbo-certs/stores", "matrix::keytool_and"),
    Long {
        needs: &[("chromium", "chromium")],
        ..long(PROGRAM, "page::the_page_is_readable")
    },
];

impl Long {
    pub(crate) fn name(&self) -> String {
        format!("{} {}", self.program, self.filter)
    }
}

/// The arguments with which a test program leaves its long tests out, and those of the suite s3.
pub(super) fn skipped(program: &str) -> impl Iterator<Item = &'static str> {
    let own = LONG
        .iter()
        .filter(move |long| long.program == program && long.size.is_none());
    let of_s3 = crate::s3::TESTS.contains(&program).then_some("bucket::");
    own.map(|long| long.filter)
        .chain(of_s3)
        .flat_map(|filter| ["--skip", filter])
}
