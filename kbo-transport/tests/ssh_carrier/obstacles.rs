//! Hosts that accept the key and still run no command: both clients name the cause.

use std::time::{Duration, Instant};

use kbo_transport::carriers::ssh::SshCarrier;

use crate::identity::refusal;
use crate::program::echoes;
use crate::sshd::Sshd;

async fn is_explained(options: &str, cause: &str) {
    let Some(sshd) = Sshd::start(options) else { return };
    let builtin = sshd.settings(&["echo"]);
    let sshd = sshd.for_openssh();
    for mut settings in [builtin, sshd.settings(&["echo"])] {
        settings.retries = 2;
        let begun = Instant::now();
        let error = refusal(settings).await;
        assert!(
            error.hint.as_ref().is_some_and(|hint| hint.contains(cause)),
            "{error:?}"
        );
        assert!(
            begun.elapsed() < Duration::from_secs(19),
            "it has waited for a timeout: {error:?}"
        );
    }
}

#[tokio::test]
async fn a_second_factor_is_named() {
    let options = "PasswordAuthentication yes\nAuthenticationMethods publickey,password";
    is_explained(options, "`AuthenticationMethods publickey`").await;
}

#[tokio::test]
async fn the_user_of_a_cloud_image_is_named() {
    let options = r#"ForceCommand echo 'Please login as the user "ubuntu" rather than the user "root".'; exit 142"#;
    is_explained(options, r#"user = "ubuntu""#).await;
}

#[tokio::test]
async fn a_shell_that_waits_for_the_end_of_its_input_fails_in_seconds() {
    is_explained("ForceCommand cat > /dev/null", "exec fish").await;
}

#[tokio::test]
async fn a_slow_login_script_is_waited_for() {
    let options = r#"ForceCommand mkdir {here}/once 2> /dev/null && sleep 6; eval "$SSH_ORIGINAL_COMMAND""#;
    let Some(sshd) = Sshd::start(options).map(Sshd::for_openssh) else {
        return;
    };
    echoes(&SshCarrier::new(sshd.settings(&["echo"]))).await;
}
