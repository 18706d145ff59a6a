//! Names what has happened to a seed file on its way, so that nobody takes it for damaged.

use std::io::{Read, Seek};
use std::path::Path;

use kbo_core::ports::whole::MANIFEST;
use kbo_core::text::quoted;

use crate::store::document::PIN;

/// How such files begin, what they are, and the command that prints their content.
const PACKED: [(&[u8], &str, &str); 5] = [
    (b"\x1f\x8b", "compressed with gzip", "gzip -dc"),
    (b"\x28\xb5\x2f\xfd", "compressed with zstd", "zstd -dc"),
    (b"\xfd7zXZ\0", "compressed with xz", "xz -dc"),
    (b"BZh", "compressed with bzip2", "bzip2 -dc"),
    (b"PK\x03\x04", "a zip file", "unzip -p"),
];

/// Why a file does not open as a seed, and what to do, if it shows that. This blocks.
pub fn mangled(path: &Path) -> Option<(String, String)> {
    let (mut file, mut head) = (kbo_disk::regular::open(path).ok()?, vec![]);
    (&file).take(4096).read_to_end(&mut head).ok()?;
    let (shown, argument) = (path.display(), quoted(&path.to_string_lossy()));
    let named = |what: &str, hint: String| Some((format!("{shown} {what}"), hint));
    if let Some((_, what, command)) = PACKED.iter().find(|(magic, ..)| head.starts_with(magic)) {
        return named(
            &format!("is {what}"),
            format!("unpack it, and use the new file: {command} {argument} >unpacked.tar"),
        );
    }
    let text = String::from_utf8_lossy(&head)
        .trim_start_matches('\u{feff}')
        .trim_start()
        .to_ascii_lowercase();
    if text.starts_with("version https://git-lfs") {
        return named(
            "is no seed",
            "it is a pointer of Git LFS: run `git lfs pull`".to_owned(),
        );
    }
    if ["<!doctype", "<html", "<?xml", "<head"]
        .iter()
        .any(|start| text.starts_with(start))
    {
        return named(
            "is a web page, such as a login or an error",
            "download the file again, with your credentials and from its raw address".to_owned(),
        );
    }
    head.get(257..262).filter(|magic| *magic == b"ustar")?;
    if text.contains("{\r\n") {
        let hint = "get it again as a binary file; in git, add `*.tar binary` to .gitattributes, and commit the original again";
        return named("has had its line ends converted to CRLF", hint.to_owned());
    }
    file.rewind().ok()?;
    let mut archive = tar::Archive::new(file);
    let entries = archive
        .entries_with_seek()
        .ok()?
        .take(1000)
        .map_while(Result::ok)
        .filter(|entry| entry.header().entry_type().is_file());
    let names = Vec::from_iter(entries.filter_map(|entry| Some(entry.path().ok()?.to_str()?.to_owned())));
    let is_called = |name: &str, base: &str| Path::new(name).file_name().is_some_and(|own| own == base);
    match names.iter().position(|name| is_called(name, MANIFEST)) {
        None => {
            let inner = names.iter().find(|name| name.ends_with(".tar"))?;
            named(
                "is a tar of other files",
                format!("take the seed out: tar -xOf {argument} {} >unpacked.tar", quoted(inner)),
            )
        }
        Some(at)
            if names[..at].iter().all(|name| is_called(name, PIN))
                && !names.iter().any(|name| name.contains("/._")) =>
        {
            None
        }
        Some(at) => {
            let folder = Path::new(&names[at]).parent()?;
            let (above, id) = (
                quoted(&format!("unpacked/{}", folder.parent()?.display())),
                quoted(folder.file_name()?.to_str()?),
            );
            let hint = format!(
                "pack it with the manifest first: mkdir unpacked && tar -xf {argument} -C unpacked && \
                 (cd {above} && COPYFILE_DISABLE=1 tar -cf - {id}/{MANIFEST} {id}/SHA256SUMS {id}/*.tar*) >repacked.tar"
            );
            named("was packed again by tar, in another order", hint)
        }
    }
}
