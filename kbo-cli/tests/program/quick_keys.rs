//! Empty repositories that open at once.

use std::process::Command;

use crate::scene::Scene;

impl Scene {
    /// In place of `kbo repository init`, for tests that are not about passwords.
    pub(crate) fn quick_repository(&self) {
        self.quick("quick-key", "repository", "password", "of the tests");
    }

    /// Copies an empty repository whose key file has `N` = 16. With a real key, scrypt takes most of each command's time.
    pub(crate) fn quick(&self, sample: &str, folder: &str, password_file: &str, password: &str) {
        let sample = format!("{}/../kbo-repository/testdata/{sample}", env!("CARGO_MANIFEST_DIR"));
        let script = "umask 077; cp -rT \"$0\" $1; echo $3 >$2; cd $1; mkdir -p index locks snapshots $(printf 'data/%02x ' $(seq 0 255))";
        let mut shell = Command::new("sh");
        shell.args(["-ec", script, &sample, folder, password_file, password]);
        assert!(shell.current_dir(&self.temp).status().unwrap().success());
    }
}
