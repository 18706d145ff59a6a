//! What makes kbo independent of a node's C library.
//!
//! The packages are linked statically. `cargo install --git` and programs that embed kbo link dynamically; such a program takes this
//! machine's loader and libraries along to the nodes.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// File name of the loader on a node, and so the name of the process. The program in a helper container has the same.
pub(crate) const LOADER: &str = "kbo-agent";
/// The loader's option for the folder of the libraries.
pub(crate) const LIBRARY_PATH: &str = "--library-path";

/// The loader and the libraries of a program, by the names that they need on a node. None for a static program or a script.
pub(crate) fn libraries(path: &Path, file: &File) -> io::Result<Vec<(String, PathBuf)>> {
    // A program whose loader is not here was built for the nodes.
    let Some(loader) = loader(file).filter(|loader| loader.exists()) else {
        return Ok(vec![]);
    };
    // After an upgrade, the running program has no path any more.
    let path = path.canonicalize().unwrap_or_else(|_| "/proc/self/fd/0".into());
    let mut list = Command::new(&loader);
    list.arg("--list").arg(path).env_remove("LD_PRELOAD");
    let listed = list.stdin(file.try_clone()?).output()?;
    if !listed.status.success() {
        let said = String::from_utf8_lossy(&listed.stderr);
        return Err(io::Error::other(format!(
            "its libraries are not found: {}",
            said.trim()
        )));
    }
    let mut found = vec![(LOADER.to_owned(), loader)];
    for line in String::from_utf8_lossy(&listed.stdout).lines() {
        let library = line
            .trim()
            .rsplit_once(" (")
            .and_then(|(line, _address)| line.split_once(" => "));
        let Some((name, path)) = library.filter(|(name, _)| !name.contains('/')) else {
            continue;
        };
        found.push((name.to_owned(), path.into()));
        if name == "libc.so.6" {
            // Before version 2.34, glibc loads these when it resolves the first name.
            let later = ["libnss_files.so.2", "libnss_dns.so.2", "libresolv.so.2"];
            let later = later.map(|name| (name.to_owned(), Path::new(path).with_file_name(name)));
            found.extend(later.into_iter().filter(|(_, path)| path.exists()));
        }
    }
    Ok(found)
}

/// The loader that a 64-bit little-endian ELF file names.
fn loader(file: &File) -> Option<PathBuf> {
    const PT_INTERP: u64 = 3;
    let number = |at: u64, width: usize| {
        let mut bytes = [0; 8];
        file.read_exact_at(&mut bytes[..width], at).ok()?;
        Some(u64::from_le_bytes(bytes))
    };
    number(0, 6).filter(|magic| magic.to_le_bytes().starts_with(b"\x7fELF\x02\x01"))?;
    let (table, size, count) = (number(32, 8)?, number(54, 2)?, number(56, 2)?);
    let mut headers = (0..count).map(|index| table.saturating_add(index * size));
    let header = headers.find(|header| number(*header, 4) == Some(PT_INTERP))?;
    let mut name = [0; 4096];
    file.read_at(&mut name, number(header + 8, 8)?).ok()?;
    Some(OsStr::from_bytes(name.split(|byte| *byte == 0).next()?).into())
}

/// The arguments with which `/proc/self/exe` runs a command of this program. Over SSH that file may be the loader.
pub fn own_arguments(command: &str) -> Vec<OsString> {
    let line = fs::read("/proc/self/cmdline").unwrap_or_default();
    let words: Vec<&OsStr> = line.split(|byte| *byte == 0).map(OsStr::from_bytes).collect();
    match words[..] {
        [_, option, folder, program, ..] if option == LIBRARY_PATH => {
            vec![option.into(), folder.into(), program.into(), command.into()]
        }
        _ => vec![command.into()],
    }
}

/// Keeps glibc from loading the modules that nsswitch.conf names, if it is not the glibc of this system: `myhostname` and `systemd` crash
/// a static program. It runs before `main`, since it must precede all threads, also in a program that embeds kbo.
#[cfg(target_env = "gnu")]
#[expect(unsafe_code, reason = "glibc offers this only as a C function")]
#[used]
#[unsafe(link_section = ".init_array")]
static NO_FOREIGN_MODULES: extern "C" fn() = {
    use std::ffi::{c_char, c_int};

    unsafe extern "C" {
        fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
    }
    extern "C" fn configure() {
        if cfg!(target_feature = "crt-static") || std::env::current_exe().is_ok_and(|own| own.ends_with(LOADER)) {
            for (database, services) in [(c"hosts", c"files dns"), (c"passwd", c"files"), (c"services", c"files")] {
                // SAFETY: Both texts are constants that end with a zero, and there is no other thread yet.
                unsafe { __nss_configure_lookup(database.as_ptr(), services.as_ptr()) };
            }
        }
    }
    configure
};
