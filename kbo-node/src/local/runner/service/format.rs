//! Runs `kafka-storage` of a service's own installation, as its user.
//!
//! The script is looked for beside `kafka-server-start`, in `$KAFKA_HOME/bin`, and in the unit's `PATH`.

use std::fs;
use std::os::unix::fs::{DirBuilderExt, chown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use kbo_core::ports::node::{FormatRequest, NodeError, NodeErrorKind};
use kbo_kafka::settings::config::NodeKafkaConfig;
use kbo_kafka::settings::launch::Launch;
use kbo_transport::systemd::systemctl::output;
use tokio::process::Command;

use super::{Service, text};
use crate::local::dirs::format::{SCRIPT, arguments, owner, settings};

const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
const LIMIT: Duration = Duration::from_secs(120);

/// A folder that is removed when it is dropped.
struct Scratch(PathBuf);

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

impl Service {
    /// Fills `staged` with formatted log dirs, and returns what the tool has said. Kafka's user may not enter kbo's work folder, and root
    /// must not run what that user can change, so the tool writes elsewhere.
    pub(in crate::local) async fn format(
        &self,
        request: &FormatRequest,
        config: &NodeKafkaConfig,
        staged: &[PathBuf],
    ) -> Result<String, NodeError> {
        let failed = |text: String| NodeError::new(NodeErrorKind::State, text);
        let (systemctl, status) = self.status().await?;
        let account = self.account(systemctl, &status).await;
        if account.name.is_empty() {
            let text = format!(
                "the user of {} does not exist while it is down, as with DynamicUser=",
                self.unit
            );
            return Err(failed(text).hint("format it with ExecStartPre= in the unit, or give it a permanent User="));
        }
        let (uid, gid) = owner(&request.body.0, &serde_json::Value::Null);
        let folder = std::env::temp_dir().join(format!("kbo-format-{}-{}", request.run, std::process::id()));
        let io = |error| {
            NodeError::new(
                NodeErrorKind::Io,
                format!("cannot create {}: {error}", folder.display()),
            )
        };
        fs::DirBuilder::new().mode(0o700).create(&folder).map_err(io)?;
        let scratch = Scratch(folder.clone());
        let is_root = rustix::process::geteuid().is_root();
        if is_root {
            chown(&scratch.0, Some(uid), Some(gid)).map_err(io)?;
        }
        let at = |name: &str| scratch.0.join(name).display().to_string();
        let real = |path: &str| Path::new(path).canonicalize().unwrap_or_else(|_| path.into());
        let moved = |dir: &str| {
            let own = request.targets.iter().position(|target| real(target) == real(dir));
            at(&own.map_or_else(|| "other".to_owned(), |number| number.to_string()))
        };

        let (env, process) = (
            status.environment(),
            status.process(&account.home, systemctl.user.is_some()),
        );
        let variable = |name: &str| {
            env.iter()
                .find(|(known, _)| known == name)
                .map(|(_, value)| value.as_str())
        };
        let program = Launch::of(&process, &env, &text).program.map(PathBuf::from);
        // In the tarball, `bin` is beside `config` and `config/kraft`.
        let homes = config.source.iter().flat_map(|file| file.ancestors().skip(2).take(2));
        let homes = variable("KAFKA_HOME").map(Path::new).into_iter().chain(homes);
        let beside = program
            .iter()
            .filter_map(|program| program.parent())
            .map(Path::to_owned);
        let folders = beside.chain(homes.map(|home| home.join("bin")));
        let folders = folders.map(|folder| folder.display().to_string());
        let path: Vec<String> = folders.chain([variable("PATH").unwrap_or(PATH).to_owned()]).collect();

        let mut command = Command::new(if is_root { "runuser" } else { "env" });
        if is_root {
            command.args(["-u", &account.name, "--", "env"]);
        }
        command
            .env_clear()
            .current_dir("/")
            .envs(variable("JAVA_HOME").map(|home| ("JAVA_HOME", home)))
            .envs([
                ("PATH", PATH),
                ("LOG_DIR", &at("logs")),
                ("KBO_SETTINGS_FILE", &at("properties")),
            ])
            .env("KBO_SETTINGS", settings(config, request, moved))
            .args([
                &format!("PATH={}", path.join(":")),
                "/bin/sh",
                "-c",
                &format!("exec >&2; {SCRIPT}"),
            ])
            .args(arguments(request, &at("properties")));
        let said = output(&mut command, LIMIT).await.map_err(|why| {
            failed(format!("kafka-storage failed as {}: {why}", account.name))
                .hint("kbo looks for it beside kafka-server-start, in bin of KAFKA_HOME, and in PATH of the unit")
        })?;
        if is_root {
            // From here on that user cannot put a link in the place of a log dir.
            chown(&scratch.0, Some(0), Some(0)).map_err(io)?;
        }
        for (number, staged) in staged.iter().enumerate() {
            let made = scratch.0.join(number.to_string());
            if made.symlink_metadata().is_ok_and(|meta| meta.is_dir()) {
                // Entry by entry, so that the staged directory keeps its mode.
                let entries = fs::read_dir(&made).map_err(io)?.flatten().map(|entry| entry.path());
                let copied = output(Command::new("cp").arg("-RPp").args(entries).arg(staged), LIMIT).await;
                copied.map_err(|why| failed(format!("cannot copy to {}: {why}", staged.display())))?;
            }
        }
        Ok(said)
    }
}
