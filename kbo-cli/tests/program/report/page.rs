//! The page of the report in a real browser. With `REPORT_SCREENSHOTS=DIR` the test leaves pictures of it there.

use std::fs;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kbo::Outcome;
use kbo_core::backups::last_run::{RunKind, RunRecord};
use serde_json::json;

use super::browser::Browser;
use super::recent::with_recent_backup;
use super::{NEWEST, OLDER, drill, html, record, report, run};
use crate::scene::Scene;

const HOSTILE: &str =
    "</li><script>document.body.remove()</script><img src=\"http://127.0.0.1:1/x\" onerror='alert(1)'>";

/// A month of nightly cold backups, two days of instant ones, rehearsals, and refusals with hostile reasons.
fn eventful() -> Scene {
    let (scene, id) = with_recent_backup();
    let cold = (1..=30_u8).map(|day| RunRecord {
        window_seconds: Some(12.0 + f64::from(day % 7 * 5 % 7) + if day == 9 { 17.0 } else { 0.0 }),
        ..run(RunKind::Cluster, 24 * i64::from(day), Outcome::Done)
    });
    let instant = (1..=24_u8).map(|number| RunRecord {
        frozen_ms: Some(35 + u64::from(number) * 37 % 29),
        ..run(RunKind::Data, 2 * i64::from(number), Outcome::Done)
    });
    let refused = |hours_ago, reasons: &[&str]| RunRecord {
        reasons: reasons.iter().map(ToString::to_string).collect(),
        ..run(RunKind::Cluster, hours_ago, Outcome::Refused)
    };
    let full = ["b1: the snapshot needs 3.2 GiB, and 1.1 GiB are free"];
    let refusals = [
        refused(100, &full),
        refused(124, &full),
        refused(300, &[HOSTILE, &"long".repeat(40)]),
    ];
    let passed = (1..6)
        .map(|week| drill(NEWEST, week * 168 - 100, &[]))
        .chain([drill(&id, 2, &[])]);
    let failed = drill(
        OLDER,
        300,
        &["b1: orders-1 ends at offset 540, but the backup has 547", HOSTILE],
    );
    record(
        &scene,
        cold.chain(instant).chain(refusals).chain(passed).chain([failed]),
    );
    scene
}

#[test]
fn the_page_is_readable_in_light_and_dark_on_a_phone_and_a_desk_and_loads_nothing() {
    let Some(mut browser) = Browser::start() else { return };
    let scene = eventful();
    html(&scene);
    let (data, url) = (
        report(&scene),
        format!("file://{}/report.html", scene.temp.path().display()),
    );
    assert_eq!(data["protected"]["topics"][0]["name"], "orders");
    let dots = ["windows_seconds", "freezes_ms"].map(|key| data[key].as_array().unwrap().len());
    for (scheme, width) in [("light", 360), ("dark", 360), ("light", 1100), ("dark", 1100)] {
        let screen = json!({ "width": width, "height": 800, "deviceScaleFactor": 1, "mobile": width < 600 });
        browser.call("Emulation.setDeviceMetricsOverride", screen);
        let media = json!({ "features": [{ "name": "prefers-color-scheme", "value": scheme }] });
        browser.call("Emulation.setEmulatedMedia", media);
        browser.open(&url);
        screenshot(&mut browser, &format!("{scheme}-{width}.png"));

        let seen = browser.evaluate(include_str!("measure.js"));
        let (number, about) = (
            |key: &str| seen[key].as_f64().unwrap(),
            format!("{scheme}, {width} px: {seen}"),
        );
        let brightness = if scheme == "light" { 0.8..1.1 } else { 0.0..0.1 };
        assert!(brightness.contains(&number("brightness")), "{about}");
        assert!(number("contrast") >= 4.5 && number("smallest") >= 12.0, "{about}");
        assert!(number("left") >= 0.0 && number("right") <= f64::from(width), "{about}");
        assert_eq!((&seen["dots"], &seen["foreign"]), (&json!(dots), &json!(0)), "{about}");
        assert_eq!(seen["text"].as_str().unwrap().matches(HOSTILE).count(), 2, "{about}");
        let requests = browser.seen("Network.requestWillBeSent");
        let requested: Vec<_> = requests.iter().map(|event| &event["request"]["url"]).collect();
        assert_eq!(requested, [url.as_str()]);
        let complaints = browser.seen("Log.entryAdded");
        assert!(complaints.is_empty(), "{complaints:?}");
    }
    let smuggled = "document.body.append(Object.assign(document.createElement('script'), { text: 'window.ran = 1' })); 'ran' in window";
    assert_eq!(
        browser.evaluate(smuggled),
        false,
        "the policy stops a script that got past the escaping"
    );
}

fn screenshot(browser: &mut Browser, name: &str) {
    let Some(folder) = std::env::var_os("REPORT_SCREENSHOTS") else {
        return;
    };
    let taken = browser.call("Page.captureScreenshot", json!({ "captureBeyondViewport": true }));
    let picture = STANDARD.decode(taken["data"].as_str().unwrap()).unwrap();
    fs::write(Path::new(&folder).join(name), picture).unwrap();
}
