use std::fs::{self, File};
use std::io::Read;
use std::process::Command;

use super::*;

#[test]
fn a_child_runs_a_private_file_and_reads_a_secret() {
    let secret = SecretPipe::new([&b"two "[..], b"words\nrest"]).unwrap();
    let script = PrivateFile::new("read -r line <\"$1\"; echo \"$line\"").unwrap();
    let told = Command::new("sh").args([script.path(), secret.path()]).output();
    assert_eq!(told.unwrap().stdout, b"two words\n");
    let mut rest = [0; 4];
    File::open(secret.path()).unwrap().read_exact(&mut rest).unwrap();
    assert_eq!(&rest, b"rest");
}

#[test]
fn a_secret_that_fits_no_pipe_does_not_block() {
    assert!(SecretPipe::new([&vec![0; 8 << 20][..]]).is_err());
}

#[test]
fn a_process_runs_until_it_has_ended() {
    let mut child = Command::new("sleep").arg("60").spawn().unwrap();
    assert!(is_running(child.id()) && is_running(1) && !is_running(0));
    child.kill().unwrap();
    child.wait().unwrap();
    assert!(!is_running(child.id()));
}

#[test]
fn another_spelling_is_found_only_where_the_disk_confuses_them() {
    let temp = tempfile::tempdir().unwrap();
    let [lower, upper] = ["orders", "Orders"].map(|name| temp.path().join(name));
    fs::write(&lower, "").unwrap();
    assert_eq!(other_spelling(&upper), upper.exists().then(|| "orders".into()));
    fs::write(&upper, "").unwrap();
    assert_eq!(other_spelling(&lower), None);
}
