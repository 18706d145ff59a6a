//! Rules for the dependencies between crates, and for their manifests.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
use serde_json::Value;

/// The workspace crates that a crate may depend on, and other crates that it must not use.
struct Rule {
    name: &'static str,
    may: &'static [&'static str],
    never: &'static [&'static str],
}

const RULES: &[Rule] = &[
    Rule {
        name: "kbo-core",
        may: &[],
        never: &[
            "ssh2",
            "zstd",
            "tar",
            "bollard",
            "kafka-protocol",
            "openssl",
            "rustix",
            "clap",
            "figment",
        ],
    },
    Rule {
        name: "kbo-testing",
        may: &["kbo-core"],
        never: &["ssh2", "zstd", "tar", "bollard", "openssl", "rustix", "clap", "figment"],
    },
    Rule {
        name: "kbo-sha256",
        may: &[],
        never: &[],
    },
    Rule {
        name: "kbo-disk",
        may: &["kbo-core", "kbo-sha256"],
        never: &[
            "ssh2",
            "bollard",
            "kafka-protocol",
            "openssl",
            "clap",
            "figment",
            "tokio",
        ],
    },
    Rule {
        name: "kbo-kafka",
        may: &["kbo-core", "kbo-disk", "kbo-certs"],
        never: &["ssh2", "bollard", "clap", "figment"],
    },
    Rule {
        name: "kbo-archive",
        may: &["kbo-disk", "kbo-kafka", "kbo-core", "kbo-sha256"],
        never: &["ssh2", "bollard", "kafka-protocol", "openssl", "clap", "figment"],
    },
    Rule {
        name: "kbo-schemas",
        may: &["kbo-core", "kbo-disk", "kbo-kafka"],
        never: &["ssh2", "bollard", "kafka-protocol", "openssl", "clap", "figment"],
    },
    Rule {
        name: "kbo-certs",
        may: &["kbo-core"],
        never: &["ssh2", "bollard", "kafka-protocol", "clap", "figment", "tokio"],
    },
    Rule {
        name: "kbo-repository",
        may: &["kbo-disk", "kbo-core", "kbo-archive"],
        never: &["ssh2", "bollard", "kafka-protocol", "clap", "figment"],
    },
    Rule {
        name: "kbo-transport",
        may: &["kbo-core", "kbo-disk", "kbo-kafka", "kbo-archive"],
        never: &["kafka-protocol", "clap", "figment"],
    },
    Rule {
        name: "kbo-node",
        may: &[
            "kbo-core",
            "kbo-sha256",
            "kbo-disk",
            "kbo-kafka",
            "kbo-archive",
            "kbo-transport",
        ],
        never: &["ssh2", "kafka-protocol", "clap", "figment"],
    },
    Rule {
        name: "kbo-sandbox",
        may: &[
            "kbo-core",
            "kbo-disk",
            "kbo-kafka",
            "kbo-archive",
            "kbo-transport",
            "kbo-node",
            "kbo-schemas",
        ],
        never: &["ssh2", "kafka-protocol", "clap", "figment"],
    },
    Rule {
        name: "kbo",
        may: &[
            "kbo-disk",
            "kbo-kafka",
            "kbo-sandbox",
            "kbo-schemas",
            "kbo-core",
            "kbo-archive",
            "kbo-certs",
            "kbo-repository",
            "kbo-transport",
        ],
        // The program that embeds it decides how to print, ask and log.
        never: &["ssh2", "bollard", "zstd", "tar", "clap", "anyhow", "tracing-subscriber"],
    },
    Rule {
        name: "kbo-cli",
        may: &[
            "kbo-disk",
            "kbo-kafka",
            "kbo-node",
            "kbo-repository",
            "kbo-sandbox",
            "kbo",
            "kbo-core",
            "kbo-archive",
            "kbo-certs",
            "kbo-transport",
        ],
        never: &["ssh2", "bollard", "zstd", "tar"],
    },
    Rule {
        name: "kbo-fuzz",
        may: &[
            "kbo-kafka",
            "kbo-node",
            "kbo",
            "kbo-core",
            "kbo-archive",
            "kbo-certs",
            "kbo-repository",
            "kbo-schemas",
            "kbo-transport",
        ],
        never: &["clap"],
    },
    Rule {
        name: "xtask",
        may: &[],
        never: &["tokio"],
    },
];

/// Features of tokio for I/O, which the domain must not use.
const IO_FEATURES: [&str; 5] = ["net", "fs", "process", "signal", "full"];

/// Returns the output of `cargo metadata`.
pub(crate) fn metadata(root: &Path) -> Result<Value> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let output = Command::new(cargo)
        .args(["metadata", "--format-version", "1", "--no-deps"])
        .current_dir(root)
        .output()
        .context("cannot run cargo metadata")?;
    if !output.status.success() {
        bail!("cargo metadata: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    serde_json::from_slice(&output.stdout).context("cargo metadata did not print JSON")
}

/// Where cargo puts the programs, and all else that it builds.
pub(crate) fn build_folders(root: &Path) -> Result<[PathBuf; 2]> {
    let metadata = metadata(root)?;
    let target = metadata["target_directory"]
        .as_str()
        .context("cargo names no target directory")?;
    Ok([target, metadata["build_directory"].as_str().unwrap_or(target)].map(PathBuf::from))
}

pub(super) fn check(metadata: &Value) -> Result<Vec<String>> {
    let mut findings = edges(metadata);
    for package in metadata["packages"].as_array().into_iter().flatten() {
        let name = package["name"].as_str().unwrap_or("?");
        if package["license"] != "Apache-2.0" {
            findings.push(format!("{name}: the licence is {}, not Apache-2.0", package["license"]));
        }
        let manifest = package["manifest_path"].as_str().unwrap_or_default();
        let text = fs::read_to_string(manifest).with_context(|| format!("cannot read {manifest}"))?;
        if !inherits_lints(&text) {
            findings.push(format!("{name}: Cargo.toml lacks `[lints] workspace = true`"));
        }
    }
    Ok(findings)
}

/// Compares the arrows between crates in docs/contributing/ARCHITECTURE.md with the manifests. Each arrow is a dependency, and each dependency can be
/// reached along the arrows.
pub(super) fn diagram(document: &str, metadata: &Value) -> Vec<String> {
    let packages = || metadata["packages"].as_array().into_iter().flatten();
    // The diagram describes the tools and the fuzz targets in words.
    let is_drawn = |name: &&str| name.starts_with("kbo") && *name != "kbo-fuzz";
    let mut real = BTreeSet::new();
    for package in packages() {
        let dependencies = package["dependencies"].as_array().into_iter().flatten();
        let names = dependencies
            .filter(|on| on["kind"] != "dev")
            .filter_map(|on| on["name"].as_str());
        let name = package["name"].as_str().filter(is_drawn);
        real.extend(names.filter(is_drawn).filter_map(|on| Some((name?, on))));
    }
    let mut drawn = BTreeSet::new();
    let lines = document
        .lines()
        .filter(|line| line.starts_with("    ") && line.contains("kbo"));
    for chain in lines.flat_map(|line| line.split("   ")) {
        let links: Vec<&str> = chain.trim().split(" -> ").collect();
        for pair in links.windows(2).filter(|pair| is_drawn(&pair[1])) {
            drawn.extend(pair[0].split(", ").filter(is_drawn).map(|from| (from, pair[1])));
        }
    }
    let wrong = drawn.difference(&real);
    let wrong = wrong.map(|(from, to)| format!("the diagram of the crates has {from} -> {to}, which no manifest has"));
    let missing = real.iter().filter(|(from, to)| !reaches(&drawn, from, to));
    let missing = missing.map(|(from, to)| format!("the diagram of the crates has no way from {from} to {to}"));
    wrong.chain(missing).collect()
}

pub(super) fn reaches(arrows: &BTreeSet<(&str, &str)>, from: &str, to: &str) -> bool {
    let mut reached = BTreeSet::from([from]);
    while let Some((_, next)) = arrows
        .iter()
        .find(|(one, other)| reached.contains(one) && !reached.contains(other))
    {
        reached.insert(next);
    }
    reached.contains(to)
}

/// Returns forbidden dependencies.
fn edges(metadata: &Value) -> Vec<String> {
    let mut findings = vec![];
    let packages: Vec<&Value> = metadata["packages"].as_array().into_iter().flatten().collect();
    let ours: Vec<&str> = packages.iter().filter_map(|package| package["name"].as_str()).collect();
    for package in &packages {
        let name = package["name"].as_str().unwrap_or("?");
        let Some(rule) = RULES.iter().find(|rule| rule.name == name) else {
            findings.push(format!(
                "{name}: there is no rule for its dependencies (xtask/src/tidy/crates.rs)"
            ));
            continue;
        };
        for dependency in package["dependencies"].as_array().into_iter().flatten() {
            let on = dependency["name"].as_str().unwrap_or("?");
            // Tests may use all crates except those above their own in the hierarchy. kbo-testing is allowed for all, and so is
            // kbo-node, which writes real archives.
            let in_tests = dependency["kind"] == "dev";
            let is_for_tests = in_tests && (on == "kbo-testing" || on == "kbo-node" && name != "kbo-core");
            let upwards = ours.contains(&on) && on != name && !rule.may.contains(&on) && !is_for_tests;
            if upwards || (!in_tests && rule.never.contains(&on)) {
                findings.push(format!("{name} must not depend on {on}"));
            }
            if name == "kbo-core" && on == "tokio" && !in_tests {
                let features = dependency["features"].as_array().into_iter().flatten();
                for feature in features
                    .filter_map(Value::as_str)
                    .filter(|feature| IO_FEATURES.contains(feature))
                {
                    findings.push(format!("kbo-core must not use the feature {feature} of tokio"));
                }
            }
        }
    }
    findings
}

fn inherits_lints(manifest: &str) -> bool {
    let mut lines = manifest
        .lines()
        .map(str::trim)
        .skip_while(|line| *line != "[lints]")
        .skip(1);
    lines
        .next()
        .is_some_and(|line| line.replace(' ', "") == "workspace=true")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn found(dependencies: Value) -> Vec<String> {
        edges(&json!({"packages": [
            {"name": "kbo-core", "dependencies": dependencies},
            {"name": "kbo-cli", "dependencies": [{"name": "kbo-core", "kind": null}]},
        ]}))
    }

    #[test]
    fn what_the_rules_allow_is_no_finding() {
        assert!(
            found(json!([{"name": "serde", "kind": null}, {"name": "tokio", "kind": null, "features": ["sync"]}]))
                .is_empty()
        );
        assert!(found(json!([{"name": "kbo-testing", "kind": "dev"}, {"name": "tar", "kind": "dev"}])).is_empty());
    }

    #[test]
    fn an_edge_upwards_and_input_output_in_the_domain_are_findings() {
        assert_eq!(
            found(json!([{"name": "kbo-cli", "kind": "dev"}])),
            ["kbo-core must not depend on kbo-cli"]
        );
        assert_eq!(
            found(json!([{"name": "ssh2", "kind": null}])),
            ["kbo-core must not depend on ssh2"]
        );
        let net = json!([{"name": "tokio", "kind": null, "features": ["net"]}]);
        assert_eq!(found(net), ["kbo-core must not use the feature net of tokio"]);
    }

    #[test]
    fn the_diagram_has_the_dependencies_of_the_manifests_and_no_others() {
        let on = |names: &[&str]| Value::from_iter(names.iter().map(|name| json!({"name": name, "kind": null})));
        let metadata = json!({"packages": [
            {"name": "kbo-cli", "dependencies": on(&["kbo", "kbo-core", "clap"])},
            {"name": "kbo", "dependencies": on(&["kbo-core"])},
        ]});
        assert_eq!(diagram("    kbo-cli -> kbo -> kbo-core", &metadata), [""; 0]);
        assert_eq!(
            diagram("    kbo-cli -> kbo     kbo-cli, kbo-certs -> kbo-core", &metadata),
            [
                "the diagram of the crates has kbo-certs -> kbo-core, which no manifest has",
                "the diagram of the crates has no way from kbo to kbo-core"
            ]
        );
    }

    #[test]
    fn a_crate_without_a_rule_is_a_finding() {
        let metadata = json!({"packages": [{"name": "kbo-new", "dependencies": []}]});
        assert_eq!(edges(&metadata).len(), 1);
    }

    #[test]
    fn lints_are_inherited_in_their_own_table_only() {
        assert!(inherits_lints("[package]\nname = \"a\"\n\n[lints]\nworkspace = true\n"));
        assert!(!inherits_lints("[package]\nname = \"a\"\nworkspace = true\n"));
        assert!(!inherits_lints("[lints]\n\n[dependencies]\n"));
    }
}
