//! The CronJob of `packaging/kubernetes`, with a real S3 server.

use anyhow::{Result, ensure};

use super::site::{ID, PATIENCE};
use super::{Case, Site};
use crate::e2e::nodes::wait_until;
use crate::{lab, s3};

pub(super) const CASES: &[Case] = &[Case::new(
    "a_cronjob_fills_a_bucket_from_which_a_lost_namespace_comes_back",
    nightly,
)
.long()];

/// The node's own address, which pods reach.
const ADDRESS: &str = "10.96.0.1:9000";

fn nightly(site: &mut Site) -> Result<()> {
    let server = s3::Running::behind(&site.cluster.inside(), ADDRESS, &site.kbo.scratch().join("s3"))?;
    let (packaging, kubectl) = (
        lab::workspace()?.join("packaging"),
        site.cluster.path("k8s/bin/kubectl"),
    );
    let (packaging, kubectl, program) = (packaging.display(), kubectl.display(), site.kbo.program().display());
    site.admin(&format!(
        "mkdir -p image/tree/bin image/context; cd image; cp '{program}' tree/bin/kbo; cp '{packaging}/../LICENSE' tree
        TREE=tree OUT=kbo.tar.gz IMAGE=kbo-lab/kbo VERSION=1 ARCH=amd64 SOURCE_DATE_EPOCH=0 TRYING=1 sh -e '{packaging}/image.sh'
        docker load -i kbo.tar.gz; cp '{kubectl}' '{packaging}/kubernetes/Dockerfile' context
        # Unlike Kubernetes' own build, conda-forge's kubectl needs a loader.
        mkdir base; cp -L --parents /lib64/ld-linux-x86-64.so.2 base; printf 'FROM kbo-lab/kbo\\nCOPY . /' >base/Dockerfile
        export DOCKER_BUILDKIT=0; docker build -t kbo-lab/kbo base
        docker build --build-arg BASE=kbo-lab/kbo -t kbo-kubectl:1 context; cd ..; rm -r image"
    ))?;
    site.cluster.import("kbo-kubectl:1")?;
    let (mut kbo, mut key) = (site.kbo.behind(site.cluster.inside()), String::new());
    for (name, value) in server.variables() {
        (kbo, key) = (kbo.with(name, value), format!("{key}{name}={value}; "));
    }
    site.expect(0, "init --yes --force --out nightly.toml")?;
    site.admin(&format!(
        r#"sed -i "/^context/d; /^cold/a repository = 's3://{}/kafka'\npassword_file = '$PWD/repository.password'" nightly.toml
        printf '[s3]\nendpoint = "{}"\n' >>nightly.toml"#,
        s3::BUCKET,
        server.endpoint()
    ))?;
    kbo.expect(0, &["--config", "nightly.toml", "repository", "init"])?;
    let first = format!(
        "mkdir -p job; cp nightly.toml job/kbo.toml; cp repository.password '{packaging}/kubernetes/cronjob.yml' job; cd job; {key}{}",
        site.commands_of("kubernetes.md", "cronjob.yml")?
    );
    let mut digest = Default::default();
    for (night, script) in [
        ("first", first.as_str()),
        ("second", "kubectl create job second --from cronjob/kbo-backup"),
    ] {
        digest = site.write()?;
        site.admin(script)?;
        let end = || {
            site.admin(&format!(
                "kubectl get job {night} -o 'jsonpath={{.status.conditions[*].type}}'"
            ))
        };
        wait_until("the Job has ended", PATIENCE, || Ok(!end()?.is_empty()))?;
        let log = site.admin(&format!("kubectl logs job/{night}"))?;
        ensure!(!end()?.contains("Fail"), "the {night} backup has failed: {log}");
    }
    site.uninstall()?;
    site.install(ID)?;
    kbo.expect(0, &["--config", "nightly.toml", "restore", "latest", "--yes"])?;
    site.has(&digest)
}
