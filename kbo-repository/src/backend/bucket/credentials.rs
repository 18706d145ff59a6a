//! The access key of a bucket, from a file or a command.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::{fmt, fs, io};

use async_trait::async_trait;
use jiff::{SignedDuration, Timestamp};
use kbo_core::config::bucket::Credentials;
use kbo_disk::regular;
use object_store::CredentialProvider;
use object_store::aws::AwsCredential;
use parking_lot::Mutex;
use serde::Deserialize;

use super::problem::Problem;

/// No file with access keys is longer.
const LONGEST: u64 = 1 << 20;
/// A key that expires is replaced so long before.
const EARLY: SignedDuration = SignedDuration::from_mins(5);

/// Gets the access key where it is needed, and again before it expires.
pub(super) struct Keys {
    from: Source,
    known: Mutex<Option<(Arc<AwsCredential>, Option<Timestamp>)>>,
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keys").field("from", &self.from).finish_non_exhaustive()
    }
}

#[derive(Debug, Clone)]
enum Source {
    File { path: PathBuf, profile: String },
    Command(String),
}

impl Keys {
    /// Those of a configuration; `None` if the library finds them by itself: in the environment, or by the role of this machine.
    pub(super) fn new(from: &Credentials) -> Option<Self> {
        let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let usual = || {
            let home = std::env::home_dir().unwrap_or_else(|| PathBuf::from("/root"));
            variable("AWS_SHARED_CREDENTIALS_FILE").map_or_else(|| home.join(".aws/credentials"), PathBuf::from)
        };
        let profile = |given: Option<&String>| {
            let profile = given.cloned().or_else(|| variable("AWS_PROFILE"));
            profile.unwrap_or_else(|| "default".to_owned())
        };
        let from = match from {
            Credentials::Command(command) => Source::Command(command.clone()),
            Credentials::File { path, profile: given } => Source::File {
                path: path.clone().unwrap_or_else(usual),
                profile: profile(given.as_ref()),
            },
            Credentials::Usual => {
                let others = [
                    "AWS_ACCESS_KEY_ID",
                    "AWS_WEB_IDENTITY_TOKEN_FILE",
                    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
                ];
                if others.into_iter().any(|name| variable(name).is_some()) || !usual().is_file() {
                    return None;
                }
                Source::File {
                    path: usual(),
                    profile: profile(None),
                }
            }
        };
        Some(Self {
            from,
            known: Mutex::default(),
        })
    }
}

#[async_trait]
impl CredentialProvider for Keys {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let known = self.known.lock().clone();
        // A file does not say when its key expires, and may have a new one at any time.
        let lasts = matches!(self.from, Source::Command(_));
        if let Some((key, until)) = &known
            && until.map_or(lasts, |until| Timestamp::now() + EARLY < until)
        {
            return Ok(Arc::clone(key));
        }
        let from = self.from.clone();
        // A command may ask another server.
        let found = tokio::task::spawn_blocking(move || from.read()).await;
        let found = found.unwrap_or_else(|join| Err(join.to_string()));
        let (key, until) = match (found, known) {
            (Ok((key, until)), _) => (Arc::new(key), until),
            // Somebody may be writing the file.
            (Err(_), Some((key, None))) => (key, None),
            // The command's own server may be away for a while.
            (Err(_), Some((key, Some(until)))) if Timestamp::now() < until => (key, Some(until)),
            (Err(why), known) => {
                let server = "the source of the access key";
                let problem = match known {
                    Some(_) => Problem::lost(server, &std::io::Error::other(why)),
                    None => Problem::Other(why),
                };
                return Err(problem.into());
            }
        };
        *self.known.lock() = Some((Arc::clone(&key), until));
        Ok(key)
    }
}

impl Source {
    fn read(&self) -> Result<(AwsCredential, Option<Timestamp>), String> {
        match self {
            Self::File { path, profile } => of_file(path, profile).map(|key| (key, None)),
            Self::Command(command) => of_command(command),
        }
    }
}

fn of_file(path: &Path, profile: &str) -> Result<AwsCredential, String> {
    let shown = path.display();
    let failed = |error: io::Error| format!("the access key cannot be read from {shown}: {error}");
    let mode = fs::metadata(path).map_err(failed)?.mode();
    if mode & 0o077 != 0 {
        let quoted = kbo_core::text::quoted(&path.display().to_string());
        return Err(format!(
            "other users can read the access key in {shown} (mode {:04o}): chmod 600 {quoted}",
            mode & 0o7777
        ));
    }
    let text = regular::read_to_string(path, LONGEST)
        .map(regular::plain)
        .map_err(failed)?;
    section(&text, profile).ok_or_else(|| format!("{shown} has no access key in its section [{profile}]"))
}

/// The access key in a section of a file of the AWS command line.
fn section(text: &str, profile: &str) -> Option<AwsCredential> {
    let head = format!("[{profile}]");
    let lines = text.lines().map(str::trim).skip_while(|line| *line != head).skip(1);
    let (mut key_id, mut secret_key, mut token) = (None, None, None);
    for (name, value) in lines
        .take_while(|line| !line.starts_with('['))
        .filter_map(|line| line.split_once('='))
    {
        let value = Some(value.trim().to_owned());
        match name.trim() {
            "aws_access_key_id" => key_id = value,
            "aws_secret_access_key" => secret_key = value,
            "aws_session_token" => token = value,
            _ => {}
        }
    }
    Some(AwsCredential {
        key_id: key_id?,
        secret_key: secret_key?,
        token,
    })
}

/// What a `credential_process` of the AWS command line prints.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Printed {
    access_key_id: String,
    secret_access_key: String,
    session_token: Option<String>,
    expiration: Option<Timestamp>,
}

fn of_command(command: &str) -> Result<(AwsCredential, Option<Timestamp>), String> {
    const KEY: &str = "s3.credentials_command";
    let output = Command::new("sh")
        .args(["-c", command])
        .stdin(Stdio::null())
        .stderr(Stdio::inherit())
        .output()
        .map_err(|error| format!("{KEY} cannot be run: {error}"))?;
    if !output.status.success() {
        return Err(format!("{KEY} ended with {}", output.status));
    }
    // The error of the parser could quote the secret.
    let printed: Printed = serde_json::from_slice(&output.stdout)
        .map_err(|_| format!("{KEY} does not print JSON with AccessKeyId and SecretAccessKey"))?;
    let key = AwsCredential {
        key_id: printed.access_key_id,
        secret_key: printed.secret_access_key,
        token: printed.session_token,
    };
    Ok((key, printed.expiration))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    const FILE: &str = "[default]\naws_access_key_id = one\naws_secret_access_key = a\n\n[kbo]\naws_secret_access_key=b=\naws_access_key_id=two\n";

    #[test]
    fn a_key_is_read_from_its_section_of_a_closed_file() {
        let temp = tempfile::tempdir().unwrap();
        let file = temp.path().join("credentials");
        fs::write(&file, FILE).unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o644)).unwrap();
        assert!(of_file(&file, "kbo").unwrap_err().contains("chmod 600"));
        fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
        let key = of_file(&file, "kbo").unwrap();
        assert_eq!((key.key_id.as_str(), key.secret_key.as_str()), ("two", "b="));
        assert!(of_file(&file, "other").unwrap_err().contains("[other]"));
    }

    #[test]
    fn a_token_that_was_renewed_in_the_file_is_used() {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join("credentials");
        let from = Credentials::File {
            path: Some(path.clone()),
            profile: Some("default".to_owned()),
        };
        let (keys, runtime) = (Keys::new(&from).unwrap(), tokio::runtime::Runtime::new().unwrap());
        let used = |more: &str| {
            fs::write(&path, format!("[default]\naws_access_key_id = a\n{more}")).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
            runtime.block_on(keys.get_credential()).unwrap().token.clone()
        };
        for token in ["first", "second"] {
            let text = format!("aws_secret_access_key = b\naws_session_token = {token}\n");
            assert_eq!(used(&text).as_deref(), Some(token));
        }
        assert_eq!(used("").as_deref(), Some("second"), "somebody is writing it");
    }

    #[test]
    fn a_command_that_has_worked_may_fail_for_a_while() {
        let (temp, runtime) = (tempfile::tempdir().unwrap(), tokio::runtime::Runtime::new().unwrap());
        let file = temp.path().join("printed");
        let keys = || Keys::new(&Credentials::Command(format!("cat {} 2> /dev/null", file.display()))).unwrap();
        let after_one_success = |minutes| {
            let (keys, until) = (keys(), Timestamp::now() + SignedDuration::from_mins(minutes));
            let printed = format!(r#"{{"AccessKeyId":"one","SecretAccessKey":"a","Expiration":"{until}"}}"#);
            fs::write(&file, printed).unwrap();
            runtime.block_on(keys.get_credential()).unwrap();
            fs::remove_file(&file).unwrap();
            runtime.block_on(keys.get_credential())
        };
        assert_eq!(after_one_success(3).unwrap().key_id, "one", "it has not expired yet");
        assert!(Problem::of(&after_one_success(-1).unwrap_err()).passes(1));
        let never = runtime.block_on(keys().get_credential()).unwrap_err();
        assert!(!Problem::of(&never).passes(1));
    }

    #[test]
    fn a_key_is_read_from_a_command_whose_output_no_error_repeats() {
        let command = |printed: &str| of_command(&format!("echo '{printed}'"));
        let printed = r#"{"Version":1,"AccessKeyId":"one","SecretAccessKey":"a","Expiration":"2026-12-22T00:00:00Z"}"#;
        let (key, until) = command(printed).unwrap();
        assert_eq!(
            (key.key_id.as_str(), until),
            ("one", Some("2026-12-22T00:00:00Z".parse().unwrap()))
        );
        let told = command(r#"{"SecretAccessKey":"hunter2"}"#).unwrap_err();
        assert!(told.contains("AccessKeyId") && !told.contains("hunter2"), "{told}");
        assert!(of_command("exit 3").unwrap_err().contains('3'));
    }
}
