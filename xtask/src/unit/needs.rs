//! What tests of the crates take for granted, because the lab has it. Without it they are left out by name.

use crate::lab::{self, Lack};

enum Need {
    Lab,
    LoopDevices,
    /// In PATH, or any file by its absolute path.
    Program(&'static str),
}

use Need::{Lab, LoopDevices, Program};

const ZONES: Need = Program("/usr/share/zoneinfo/Europe/Berlin");

/// The test program, a need, and parts of the names of the tests that have it. No part stands for the whole program.
#[rustfmt::skip]
const NEEDS: &[(&str, Need, &str)] = &[
    ("kbo-archive/files", Program("python3"), "every_change_between_the_copy_and_the_freeze"),
    ("kbo-archive/files", Program("zstd"), "tar_and_zstd_alone"),
    ("kbo-archive/sources", Lab, "parked_data_come_back_after_a_start"),
    ("kbo-archive/store", Program("zstd"), "the_document_restores_a_backup stock_tools_unpack_it tar_and_sha256sum_read"),
    ("kbo-certs/library", Program("openssl"), "keys:: a_signature_of_rsassa_pss_with_any_salt joined_der_and_pkcs7"),
    ("kbo-certs/library", Program("ssh-keygen"), "a_key_of_openssh_s_own_form"),
    ("kbo-certs/stores", Lab, ""),
    ("kbo-cli/program", Program("kill"), "endings:: hooks::an_interrupted_kbo menu:: store_process::"),
    ("kbo-cli/program", Program("ssh-keygen"), "a_passphrase_that_the_menu ctrl_c_at_a_passphrase"),
    ("kbo-cli/program", Program("systemd-analyze"), "systemd_finds_nothing_wrong what_cannot_be_scheduled"),
    ("kbo-cli/program", Program("zstd"), "the_report_has_the_topics"),
    ("kbo-cli/program", ZONES, "systemd_finds_nothing_wrong"),
    ("kbo-transport/agent_process", Program("kill"), ""),
    ("kbo-transport/docker_carrier", Lab, ""),
    ("kbo-transport/sources", Lab, "the_class_file_was_compiled the_jar_is_made_of_its_source"),
    ("kbo-transport/sources", Program("python3"), "a_client_that_vanishes_in_the_window who_takes_over_in_time a_crashed_agents_duty"),
    ("kbo-transport/sources", Program("ssh-keygen"), "ssh::certificate::tests::"),
    ("kbo-transport/ssh_carrier", Lab, ""),
    ("kbo/sources", Program("systemd-analyze"), "systemd_itself_is_asked systemd_comes_when_cron_would what_systemctl_refuses"),
    ("kbo/sources", ZONES, "the_next_time_is_that_of_the_zone"),
    ("xtask/sources", LoopDevices, "another_loop_device_and a_cut_keeps_only"),
    ("xtask/sources", Program("ssh-keygen"), "dist::sign::"),
    ("xtask/sources", Program("zstd"), "a_backup_of_a_real_cluster_that_was_stopped"),
];

/// The parts of names that a program has to leave out here, each with the reason.
pub(super) fn unmet(program: &str) -> Vec<(&'static str, Lack)> {
    let mut unmet = vec![];
    for (_, need, parts) in NEEDS.iter().filter(|(title, ..)| *title == program) {
        let met = match need {
            Lab => Lack::unless(lab::is_inside(), "it needs the lab"),
            LoopDevices => lab::require_loop_devices(),
            Program(name) => Lack::unless(lab::present(name), &format!("it needs {name}, or the lab")),
        };
        if let Err(lack) = met {
            unmet.extend(parts.split(' ').map(|part| (part, lack.clone())));
        }
    }
    unmet
}
