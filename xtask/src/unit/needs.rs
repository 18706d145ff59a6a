//! What tests of the crates take for granted, because the lab has it. Without it they are left out by name.

use crate::lab::{self, Lack};

enum Need {
    Lab,
    LoopDevices,
    /// More in /dev/shm than the 64 MB of a container.
    SharedMemory,
    /// In PATH, or any file by its absolute path.
    Program(&'static str),
}

use Need::{Lab, LoopDevices, Program, SharedMemory};

const ZONES: Need = Program("/usr/share/zoneinfo/Europe/Berlin");

/// The test program, a need, and parts of the names of the tests that have it. No part stands for the whole program.
#[rustfmt::skip]
const NEEDS: &[(&str, Need, &str)] = &[
    ("kbo-node/files", Program("python3"), "every_change_between_the_copy_and_the_freeze"),
    ("kbo-node/files", Program("zstd"), "tar_and_zstd_alone"),
    ("kbo-node/sources", Lab, "parked_data_come_back_after_a_start"),
    ("kbo-archive/store", Program("zstd"), "the_document_restores_a_backup stock_tools_unpack_it tar_and_sha256sum_read"),
    ("kbo-certs/library", Program("openssl"), "keys:: a_signature_of_rsassa_pss_with_any_salt joined_der_and_pkcs7"),
    ("kbo-certs/library", Program("ssh-keygen"), "a_key_of_openssh_s_own_form"),
    ("kbo-certs/stores", Lab, ""),
    ("kbo-cli/program", Program("kill"), "endings:: hooks::an_interrupted_kbo menu:: store_process::"),
    ("kbo-cli/program", Program("ssh-keygen"), "a_passphrase_that_the_menu ctrl_c_at_a_passphrase"),
    ("kbo-cli/program", Program("zstd"), "the_report_has_the_topics"),
    ("kbo-node/agent_process", Program("kill"), ""),
    ("kbo-transport/docker_carrier", Lab, ""),
    ("kbo-node/sources", Lab, "the_jar_is_made_of_its_source"),
    ("kbo-sandbox/sources", Lab, "the_class_file_was_compiled"),
    ("kbo-transport/sources", Program("ssh-keygen"), "ssh::certificate::tests::"),
    ("kbo-transport/ssh_carrier", Lab, ""),
    ("kbo/sources", Program("systemd-analyze"), "systemd_itself_is_asked systemd_comes_when_cron_would what_systemctl_refuses"),
    ("kbo/sources", ZONES, "the_next_time_is_that_of_the_zone"),
    ("xtask/sources", LoopDevices, "another_loop_device_and a_cut_keeps_only"),
    ("xtask/sources", Program("ssh-keygen"), "dist::sign::"),
    ("xtask/sources", Program("zstd"), "a_backup_of_a_real_cluster_that_was_stopped"),
    // They give files the owners that a real backup has.
    ("kbo-archive/store", Lab, "deep::each_kind_of_disorder deep::the_closed_segments deep::the_files_of_a_real deep::what_an_unclean_stop"),
    ("kbo-archive/store", Lab, "the_store_of_0_ a_single_mounted_file topics::a_backup_of_an_earlier topics::a_running_cluster"),
    ("kbo-repository/repository", Lab, "the_repositories_of_releases the_notes_of_0_3"),
    // Their schedules run as root, with root's settings for SSH.
    ("kbo-cli/program", Lab, "schedule:: hooks::a_scheduled_run_that_cannot second::what_would_be_no_second_copy"),
    ("kbo-archive/store", SharedMemory, ""),
    ("kbo-repository/repository", SharedMemory, ""),
];

/// The parts of names that a program has to leave out here, each with the reason.
pub(super) fn unmet(program: &str) -> Vec<(&'static str, Lack)> {
    let mut unmet = vec![];
    for (_, need, parts) in NEEDS.iter().filter(|(title, ..)| *title == program) {
        let met = match need {
            Lab => Lack::unless(lab::is_inside(), "it needs the lab"),
            LoopDevices => lab::require_loop_devices(),
            SharedMemory => {
                let size = rustix::fs::statvfs("/dev/shm").map_or(0, |shm| shm.f_blocks * shm.f_frsize);
                Lack::unless(size >= 1 << 30, "it needs 1 GB in /dev/shm")
            }
            Program(name) => Lack::unless(lab::present(name), &format!("it needs {name}, or the lab")),
        };
        if let Err(lack) = met {
            unmet.extend(parts.split(' ').map(|part| (part, lack.clone())));
        }
    }
    unmet
}
