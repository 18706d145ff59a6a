//! Refuses an OpenSSL without locks, which would corrupt kbo's memory. OpenSSL drops them in a static build, unless that build reads
//! this repository's `.cargo/config.toml`.

use std::path::Path;
use std::{env, fs};

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let headers = env::var_os("DEP_OPENSSL_INCLUDE").unwrap_or_default();
    // The OpenSSL of a distribution has locks, and may keep its settings in another file.
    let settings = fs::read_to_string(Path::new(&headers).join("openssl/configuration.h")).unwrap_or_default();
    if env::var_os("DEP_OPENSSL_VENDORED").is_some() && !settings.contains("define OPENSSL_THREADS") {
        println!(
            "cargo::error=OpenSSL was built without locks, as it is with `-C target-feature=+crt-static`. Leave that flag out: kbo \
             does not need it. Or build in an empty target directory, with OPENSSL_SRC_PERL={}/../.cargo/perl-for-openssl",
            env!("CARGO_MANIFEST_DIR")
        );
    }
}
