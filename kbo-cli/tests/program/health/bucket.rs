//! Packs that a bucket has lost or moved to Glacier. No server that runs here has Glacier, so a small one serves a folder as Amazon does.

use std::collections::HashSet;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::{fs, thread};

use kbo_core::backups::health::{Check, Verdict};
use kbo_core::ports::store::BackupStore;
use serde_json::json;

use super::repository::moved;
use super::{OLD, OLDER, change, rows, states};
use crate::repository::{done, packs_by_size, repository, with_repository};
use crate::scene::{ID, Scene};

type Glacier = Arc<Mutex<HashSet<PathBuf>>>;

/// A bucket with the backups `OLDER` and `OLD`, and the pack that has their files.
fn bucket() -> (Scene, Glacier, PathBuf) {
    let scene = with_repository();
    done(&scene, &["repository", "init"]);
    moved(&scene, &["20190101T030000Z"]);
    let pack = packs_by_size(&scene).remove(0);
    // Its manifest and its kbo.toml are in that pack, too. No later backup would store those again.
    change(&scene, |text| text + "[retention]\ndays = 1\n");
    for snapshot in fs::read_dir(repository(&scene).join("snapshots")).unwrap() {
        fs::remove_file(snapshot.unwrap().path()).unwrap();
    }
    moved(&scene, &[OLDER, OLD]);

    let (listener, glacier) = (TcpListener::bind("127.0.0.1:0").unwrap(), Glacier::default());
    let keys = scene.temp.path().join("keys");
    fs::write(&keys, "[default]\naws_access_key_id = a\naws_secret_access_key = b\n").unwrap();
    fs::set_permissions(&keys, fs::Permissions::from_mode(0o600)).unwrap();
    let (root, address) = (repository(&scene), listener.local_addr().unwrap());
    let s3 = format!("[s3]\nendpoint = \"http://{address}\"\ncredentials_file = {keys:?}\n");
    change(&scene, |text| {
        text.replace(&format!("{root:?}"), "\"s3://backups\"") + &s3
    });
    let archived = Arc::clone(&glacier);
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            drop(serve(&client, &root, &archived.lock().unwrap()));
        }
    });
    (scene, glacier, pack)
}

fn serve(mut client: &TcpStream, root: &Path, glacier: &HashSet<PathBuf>) -> io::Result<()> {
    let (mut from, mut head) = (BufReader::new(client), String::new());
    while !head.ends_with("\r\n\r\n") && from.read_line(&mut head)? > 0 {}
    let header = |name: &str| head.lines().find_map(|line| line.strip_prefix(name));
    let mut body = vec![0; header("content-length: ").map_or(0, |length| length.parse().unwrap())];
    from.read_exact(&mut body)?;
    let mut words = head.split(' ');
    let (method, target) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
    let file = root.join(target.trim_start_matches("/backups").trim_start_matches('/'));
    let (status, more, content) = match (method, target.split_once("prefix="), fs::read(&file)) {
        (_, Some((_, prefix)), _) => (200, String::new(), listing(root, prefix, glacier)),
        ("PUT", ..) if root.join("read-only").exists() => {
            (403, String::new(), b"<Error><Code>AccessDenied</Code></Error>".into())
        }
        ("PUT", ..) => fs::write(&file, body).map(|()| (200, String::new(), vec![]))?,
        ("DELETE", ..) => fs::remove_file(&file).map(|()| (204, String::new(), vec![]))?,
        (_, _, Err(_)) => (404, String::new(), vec![]),
        ("HEAD", _, Ok(all)) if glacier.contains(&file) => (200, "x-amz-storage-class: GLACIER\r\n".to_owned(), all),
        _ if glacier.contains(&file) => (
            403,
            String::new(),
            b"<Error><Code>InvalidObjectState</Code></Error>".into(),
        ),
        (_, _, Ok(all)) => match header("range: bytes=").and_then(|range| range.split_once('-')) {
            None => (200, String::new(), all),
            Some((from, to)) => {
                let (from, to) = (from.parse().unwrap(), to.parse::<usize>().unwrap().min(all.len() - 1));
                let range = format!("Content-Range: bytes {from}-{to}/{}\r\n", all.len());
                (206, range, all[from..=to].to_vec())
            }
        },
    };
    let fixed = "ETag: \"e\"\r\nLast-Modified: Sun, 22 Nov 2026 03:00:00 GMT\r\nConnection: close";
    write!(
        client,
        "HTTP/1.1 {status} X\r\n{more}Content-Length: {}\r\n{fixed}\r\n\r\n",
        content.len()
    )?;
    client.write_all(if method == "HEAD" { &[] } else { &content })
}

fn listing(root: &Path, prefix: &str, glacier: &HashSet<PathBuf>) -> Vec<u8> {
    let folder: String = prefix.chars().take_while(char::is_ascii_lowercase).collect();
    let (mut objects, mut ahead) = (vec![], vec![root.join(folder)]);
    while let Some(path) = ahead.pop() {
        if let Ok(entries) = fs::read_dir(&path) {
            ahead.extend(entries.map(|entry| entry.unwrap().path()));
            continue;
        }
        let (key, size) = (
            path.strip_prefix(root).unwrap().display(),
            fs::metadata(&path).unwrap().len(),
        );
        let class = if glacier.contains(&path) { "GLACIER" } else { "STANDARD" };
        objects.push(format!(
            "<Contents><Key>{key}</Key><LastModified>2026-11-22T03:00:00Z</LastModified><Size>{size}</Size>\
             <StorageClass>{class}</StorageClass></Contents>"
        ));
    }
    format!("<ListBucketResult>{}</ListBucketResult>", objects.concat()).into()
}

#[test]
fn a_lost_pack_is_noticed_without_a_check_and_stored_again() {
    let (scene, _, pack) = bucket();
    assert_eq!(states(&scene), ["good"; 3]);
    fs::remove_file(pack).unwrap();
    assert_eq!(states(&scene), ["damaged", "damaged", "good"]);
    done(&scene, &["copy", ID, "--to", "repository"]);
    assert_eq!(states(&scene), ["good"; 3]);
    done(&scene, &["verify", OLD]);
}

#[test]
fn a_pack_in_glacier_is_named_and_neither_built_on_nor_given_up() {
    let (scene, glacier, pack) = bucket();
    glacier.lock().unwrap().insert(pack);
    assert!(rows(&scene)[1]["damage"].to_string().contains("Glacier"));
    for command in [
        &["verify", OLD, "--server"][..],
        &["export", OLD, "-"],
        &["verify", "--all"],
    ] {
        let output = scene.kbo(command);
        let told = String::from_utf8(output.stderr).unwrap();
        assert!(
            !output.status.success() && told.contains("Glacier"),
            "{command:?}: {told}"
        );
        assert!(!told.contains("access key"), "{told}");
    }
    assert_eq!(scene.json(&["rotate", "--yes"]).1["data"]["removed"], json!([]));
    let archived = std::mem::take(&mut *glacier.lock().unwrap());
    assert_eq!(states(&scene), ["good"; 3], "it is back");

    *glacier.lock().unwrap() = archived;
    done(&scene, &["copy", ID, "--to", "repository"]);
    fs::remove_dir_all(scene.backup()).unwrap();
    done(&scene, &["verify", ID]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_word_of_the_server_neither_hides_nor_clears_what_a_reader_has_found() {
    let (scene, ..) = bucket();
    let (config, _) = kbo::config::load(Some(&scene.temp.path().join("kbo.toml"))).unwrap();
    let store = kbo_repository::Store::new(config.storage.repository().unwrap(), config.cluster_name.clone());
    let verdict = Verdict::failed(Check::Bytes, "restore", "a file is cut");
    store.note(&OLD.parse().unwrap(), &verdict).await.unwrap();
    assert_eq!(scene.json(&["verify", OLD, "--server"]).0, 5);
    assert_eq!(states(&scene), ["good", "damaged", "good"]);
}

#[test]
fn check_finds_a_bucket_that_cannot_be_written() {
    let (scene, ..) = bucket();
    let is_refused = || {
        scene
            .json(&["check"])
            .1
            .to_string()
            .contains("the bucket cannot be written")
    };
    assert!(!is_refused());
    fs::write(repository(&scene).join("read-only"), "").unwrap();
    assert!(is_refused());
}
