//! A repository with more backups than kbo reads each time.

use std::fs;

use serde_json::json;

use crate::repository::{done, repository, with_repository};

#[test]
fn a_listing_from_the_cache_is_the_same_and_a_rotation_by_hand_frees_space_at_once() {
    let scene = with_repository();
    done(&scene, &["repository", "init"]);
    done(&scene, &["copy", "--all", "--to", "repository"]);
    let file = scene.temp.path().join("kbo.toml");
    let rules = "[retention.cold]\ndays = 1\nkeep_last = 55\n[retention.instant]\ndays = 0\nkeep_last = 1\n";
    let text = fs::read_to_string(&file).unwrap() + rules;
    fs::write(&file, &text).unwrap();
    let config = kbo::config::parse(&text).unwrap();
    let store = kbo_repository::Store::new(config.storage.repository().unwrap(), config.cluster_name.clone());
    store.fill(55).unwrap();
    let listed = done(&scene, &["list"])["data"].take();
    assert!(scene.store().join(".kbo/cache").is_dir());
    assert_eq!(done(&scene, &["list"])["data"], listed);

    let rotated = done(&scene, &["rotate", "--yes"]);
    assert_eq!(rotated["data"]["removed"], json!([listed[0]["id"]]));
    assert_eq!(fs::read_dir(repository(&scene).join("index")).unwrap().count(), 55);
    done(&scene, &["verify", "--all", "--quick"]);
}
