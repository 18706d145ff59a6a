//! Reads the passwords of stores from a file, a program or the environment, never from the command line.

use std::process::Stdio;
use std::time::Duration;

use kbo_core::config::certs::PasswordSource;
use kbo_core::secret::Secret;
use tokio::io::AsyncReadExt;
use tokio::process::Command;

use crate::Error;
use crate::access::passphrases::read_secret;

/// Time limit for a password program. It may ask somebody.
const TO_ANSWER: Duration = Duration::from_secs(120);
/// Size limit for the output of a password program.
const MOST_BYTES: u64 = 4096;

/// Reads the password for `key`, such as `certs.password`.
pub(super) async fn read(source: &PasswordSource, key: &str) -> Result<Secret, Error> {
    let from = match source {
        PasswordSource::File(_) => format!("{key}_file"),
        PasswordSource::Command(_) => format!("{key}_command"),
        PasswordSource::Environment(_) => format!("{key}_env"),
    };
    let secret = match source {
        PasswordSource::File(path) => read_secret(path, "passphrase"),
        PasswordSource::Command(words) => first_line_of(words).await,
        PasswordSource::Environment(name) => std::env::var(name).map(Secret::new).map_err(|_| {
            let text = format!("the environment variable {name} is not set, or is not valid text");
            Error::usage(text).hint(format!("export {name}, or set {key}_file or {key}_command"))
        }),
    };
    let secret = secret.map_err(|error| error.of(&from))?;
    if secret.expose().is_empty() {
        return Err(Error::usage("the password is empty").of(from));
    }
    Ok(secret)
}

/// The first line that a program prints. It is called without a shell, and its stderr is passed through.
async fn first_line_of(words: &[String]) -> Result<Secret, Error> {
    let Some((program, arguments)) = words.split_first() else {
        return Err(Error::usage("no program given"));
    };
    // The arguments are not shown, since they may contain secrets.
    let failed = |why: String| Error::usage(format!("{program} {why}"));
    let mut child = Command::new(program)
        .args(arguments)
        .stdout(Stdio::piped())
        .stderr(Stdio::inherit())
        .kill_on_drop(true)
        .spawn()
        .map_err(|error| failed(format!("cannot be started: {error}")))?;
    let mut text = zeroize::Zeroizing::new(Vec::with_capacity(4097));
    let stdout = child.stdout.take();
    let answered = async {
        if let Some(stdout) = stdout {
            stdout.take(MOST_BYTES + 1).read_to_end(&mut text).await?;
        }
        child.wait().await
    };
    let status = match tokio::time::timeout(TO_ANSWER, answered).await {
        Err(_) => return Err(failed(format!("did not end within {} s", TO_ANSWER.as_secs()))),
        Ok(status) => status.map_err(|error| failed(format!("cannot be read: {error}")))?,
    };
    if text.len() as u64 > MOST_BYTES {
        return Err(failed(format!(
            "printed more than {MOST_BYTES} bytes, which cannot be a password"
        )));
    }
    if !status.success() {
        return Err(failed(format!("failed: {status}")));
    }
    let text = std::str::from_utf8(&text).map_err(|_| failed("did not print UTF-8 text".to_owned()))?;
    Ok(Secret::new(text.lines().next().unwrap_or_default()))
}
