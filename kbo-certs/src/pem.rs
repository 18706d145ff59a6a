//! Parses PEM (RFC 7468) as found in practice. There may be text around the blocks, concatenated files, any line endings
//! and byte order marks, and the headers of OpenSSL's older format.
//!
//! It is hand-written because existing crates stop at the first broken block and leave copies of keys in memory.
//! Everything that looks like a block is either parsed or reported as broken, never silently skipped.

mod text;

use base64::Engine as _;
use base64::alphabet::STANDARD as ALPHABET;
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig, STANDARD};
use zeroize::Zeroizing;

use text::{Piece, ascii, is_der_in_base64, pieces};

/// Like OpenSSL, accept a last character with non-zero spare bits.
const LENIENT: GeneralPurpose = GeneralPurpose::new(
    &ALPHABET,
    GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true),
);

/// What a PEM file holds between one BEGIN line and its END line.
pub struct Block {
    /// The label after BEGIN, such as `CERTIFICATE`.
    pub label: String,
    /// `Proc-Type` and `DEK-Info`, used by OpenSSL's older format of encrypted keys.
    pub headers: Vec<(String, String)>,
    /// The body, decoded from Base64. It is wiped from memory when dropped.
    pub data: Zeroizing<Vec<u8>>,
    /// Line number of its BEGIN, from 1.
    pub line: usize,
}

/// A block that could not be parsed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Broken {
    /// The label after BEGIN, truncated.
    pub label: String,
    /// Line number of its BEGIN, from 1, or of its END if there is no BEGIN.
    pub line: usize,
    /// What is wrong.
    pub why: &'static str,
}

/// The blocks of a file.
#[derive(Default)]
pub struct Blocks {
    /// Valid blocks, in the order of the file.
    pub whole: Vec<Block>,
    /// Blocks that could not be parsed.
    pub broken: Vec<Broken>,
}

impl std::fmt::Debug for Block {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "Block({}, line {}, {} bytes)",
            self.label,
            self.line,
            self.data.len()
        )
    }
}

struct Open {
    label: String,
    line: usize,
    headers: Vec<(String, String)>,
    /// An error found before the end of the block.
    fault: Option<&'static str>,
}

const DAMAGED_BEGIN: &str = "its first line is damaged: it needs five dashes on both sides, and BEGIN in capitals";
const DAMAGED_END: &str = "its last line is damaged: it needs five dashes on both sides, and END in capitals";

/// Finds all blocks. Text around them is ignored.
pub fn blocks(bytes: &[u8]) -> Blocks {
    let text = ascii(bytes);
    let mut found = Blocks::default();
    let mut open: Option<Open> = None;
    // Line number of a block that has lost both its markers.
    let mut bare: Option<usize> = None;
    // One buffer for all blocks, as large as the text. It never grows, so no copies of a key are left in memory. And a
    // file full of BEGIN lines takes no more memory than any other.
    let mut body = Zeroizing::new(String::with_capacity(text.len()));
    for (line, piece) in pieces(&text) {
        match piece {
            Piece::Begin(label) | Piece::LikeBegin(label) => {
                if let Some(open) = open.take() {
                    found.broken(&open, "it has no END before the next BEGIN");
                }
                found.bare(bare.take());
                body.clear();
                open = Some(Open {
                    label: label.to_owned(),
                    line,
                    headers: vec![],
                    fault: matches!(piece, Piece::LikeBegin(_)).then_some(DAMAGED_BEGIN),
                });
            }
            Piece::End(label) | Piece::LikeEnd(label) => match open.take() {
                Some(open) if matches!(piece, Piece::LikeEnd(_)) => found.broken(&open, DAMAGED_END),
                Some(open) if open.label != label => found.broken(&open, "its END has another label"),
                Some(open) => found.close(open, &body),
                None => {
                    bare = None;
                    found.broken.push(Broken {
                        label: label.to_owned(),
                        line,
                        why: "it has an END but no BEGIN",
                    });
                }
            },
            Piece::Text(content) => {
                if let Some(open) = &mut open {
                    open.take(content, &mut body);
                } else if bare.is_none() && is_der_in_base64(content) {
                    bare = Some(line);
                }
            }
        }
    }
    if let Some(open) = open {
        found.broken(&open, "it has no END: the file is truncated");
    }
    found.bare(bare);
    found
}

/// DER data outside the blocks, as in `cat leaf.der chain.pem`.
pub(crate) fn der_outside(bytes: &[u8]) -> Vec<&[u8]> {
    let behind =
        |bytes: &[u8], what: &[u8]| Some(bytes.windows(what.len()).position(|part| part == what)? + what.len());
    let begin = b"-----BEGIN ";
    let (mut outside, mut rest) = (vec![], bytes);
    while let Some(label) = behind(rest, begin) {
        outside.push(&rest[..label - begin.len()]);
        rest = &rest[label..];
        let end = behind(rest, b"-----END ").and_then(|end| Some(end + behind(&rest[end..], b"-----")?));
        rest = end.map_or(&[][..], |end| &rest[end..]);
    }
    outside.push(rest);
    // A SEQUENCE whose length takes more than one byte, or one that starts with an INTEGER, as short keys do. No text
    // begins like this.
    let is_der = |part: &&[u8]| matches!(part, [0x30, 0x81..=0x84, ..] | [0x30, ..=0x7f, 0x02, ..]);
    outside
        .into_iter()
        .map(<[u8]>::trim_ascii_start)
        .filter(is_der)
        .collect()
}

/// Encodes a block, with 64 characters per line.
pub fn encode(label: &str, der: &[u8]) -> Zeroizing<String> {
    let base64 = Zeroizing::new(STANDARD.encode(der));
    let mut text = Zeroizing::new(String::with_capacity(
        base64.len() + base64.len() / 64 + 2 * label.len() + 40,
    ));
    text.push_str("-----BEGIN ");
    text.push_str(label);
    text.push_str("-----\n");
    let mut rest = base64.as_str();
    while !rest.is_empty() {
        let (line, after) = rest.split_at(rest.len().min(64));
        text.push_str(line);
        text.push('\n');
        rest = after;
    }
    text.push_str("-----END ");
    text.push_str(label);
    text.push_str("-----\n");
    text
}

impl Open {
    fn take(&mut self, line: &str, body: &mut String) {
        let line = line.trim();
        if let Some((name, value)) = line.split_once(':') {
            // Only OpenSSL's older key format has headers, and no more than two.
            if body.is_empty() && self.headers.len() < 16 {
                self.headers.push((name.trim().to_owned(), value.trim().to_owned()));
                return;
            }
        }
        line.split_ascii_whitespace().for_each(|part| body.push_str(part));
    }
}

impl Blocks {
    fn close(&mut self, open: Open, body: &str) {
        if open.fault.is_some() {
            return self.broken(&open, DAMAGED_BEGIN);
        }
        let mut data = Zeroizing::new(Vec::with_capacity(body.len()));
        match LENIENT.decode_vec(body.as_bytes(), &mut data) {
            Ok(()) if data.is_empty() => self.broken(&open, "it is empty"),
            Ok(()) => self.whole.push(Block {
                label: open.label,
                headers: open.headers,
                data,
                line: open.line,
            }),
            Err(_) => self.broken(&open, "its base64 is damaged"),
        }
    }

    fn bare(&mut self, line: Option<usize>) {
        self.broken.extend(line.map(|line| Broken {
            label: "without a name".to_owned(),
            line,
            why: "its BEGIN and END lines are missing",
        }));
    }

    /// Only the first error is reported, since it may have caused the others.
    fn broken(&mut self, open: &Open, why: &'static str) {
        self.broken.push(Broken {
            label: open.label.clone(),
            line: open.line,
            why: open.fault.unwrap_or(why),
        });
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_file_of_nothing_but_begin_lines_costs_no_more_than_another() {
        let line = "-----BEGIN A-----\n";
        let text = line.repeat((1 << 20) / line.len());
        let begun = Instant::now();
        let found = blocks(text.as_bytes());
        assert!(begun.elapsed() < Duration::from_secs(2), "{:?}", begun.elapsed());
        assert!(found.whole.is_empty());
        assert_eq!(found.broken.len(), (1 << 20) / line.len());
    }

    #[test]
    fn what_stands_in_one_block_is_not_in_the_next() {
        let text = "-----BEGIN A-----\nQUFB\n-----BEGIN B-----\nQkJC\n-----END B-----\n";
        let found = blocks(text.as_bytes());
        assert_eq!(found.broken.len(), 1);
        assert_eq!(found.broken[0].label, "A");
        assert_eq!(found.whole[0].data.as_slice(), b"BBB");
    }

    #[test]
    fn a_block_cut_short_anywhere_is_no_block() {
        let text = encode("CERTIFICATE", &[7; 100]);
        for end in 0..text.len() - 1 {
            assert!(blocks(&text.as_bytes()[..end]).whole.is_empty(), "{end}");
        }
    }

    proptest! {
        #[test]
        fn what_is_written_is_read_whatever_is_around_it_and_however_lines_end(
            ders in vec(vec(any::<u8>(), 1..300), 1..5),
            around in "[a-zA-Z :.]{0,40}",
            ending in prop_oneof![Just("\n"), Just("\r\n"), Just("\r")],
            mark in any::<bool>(),
        ) {
            let mut text = if mark { "\u{feff}".to_owned() } else { String::new() };
            for der in &ders {
                text.push_str(&around);
                text.push('\n');
                text.push_str(&encode("CERTIFICATE", der));
            }
            let found = blocks(text.replace('\n', ending).as_bytes());
            prop_assert!(found.broken.is_empty());
            let read: Vec<Vec<u8>> = found.whole.iter().map(|block| block.data.to_vec()).collect();
            prop_assert_eq!(read, ders);
        }

        #[test]
        fn no_bytes_make_it_panic(bytes in vec(any::<u8>(), 0..2000)) {
            let _ = blocks(&bytes);
        }
    }
}
