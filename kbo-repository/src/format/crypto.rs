//! Encryption and authentication in restic's format: a random nonce of 16 bytes, AES-256-CTR, and a Poly1305-AES tag over
//! the ciphertext.

use std::ops::Range;

use bytes::Bytes;
pub(crate) use kbo_disk::hash::of as hash;
use openssl::cipher_ctx::CipherCtx;
use openssl::error::ErrorStack;
use openssl::pkey::{Id, PKey};
use openssl::sign::Signer;
use openssl::symm::{Cipher, Crypter, Mode};
use openssl::{cipher, memcmp};
use zeroize::Zeroize;

use crate::error::Error;

/// Length of the nonce before the ciphertext, and of the tag behind it.
const PART: usize = 16;
/// How many bytes longer the sealed form is.
pub(crate) const OVERHEAD: usize = 2 * PART;

type Nonce = [u8; PART];

/// An encryption key with its authentication key.
#[derive(Clone)]
pub(crate) struct Key {
    pub(crate) encrypt: [u8; 32],
    /// The two halves of the Poly1305-AES key.
    pub(crate) k: [u8; 16],
    pub(crate) r: [u8; 16],
}

impl Drop for Key {
    fn drop(&mut self) {
        self.encrypt.zeroize();
        self.k.zeroize();
        self.r.zeroize();
    }
}

pub(crate) fn random<const N: usize>() -> Result<[u8; N], Error> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(|error| broken("cannot get random numbers from the system", error))?;
    Ok(bytes)
}

fn broken(what: &str, why: impl ToString) -> Error {
    Error::Unusable {
        path: what.to_owned(),
        why: why.to_string(),
    }
}

fn refused(error: ErrorStack) -> Error {
    broken("OpenSSL", error)
}

impl Key {
    pub(crate) fn random() -> Result<Self, Error> {
        Ok(Self {
            encrypt: random()?,
            k: random()?,
            r: random()?,
        })
    }

    pub(crate) fn seal(&self, plain: &[u8]) -> Result<Vec<u8>, Error> {
        let mut sealed = Vec::with_capacity(plain.len() + OVERHEAD);
        self.seal_onto(plain, &mut sealed).map(|()| sealed)
    }

    /// Appends the sealed form to `out`, which an error leaves as it was.
    pub(crate) fn seal_onto(&self, plain: &[u8], out: &mut Vec<u8>) -> Result<(), Error> {
        let (nonce, before) = (random::<PART>()?, out.len());
        out.extend(nonce);
        out.extend_from_slice(plain);
        let content = &mut out[before + PART..];
        match self.apply(&nonce, content).and_then(|()| self.tag(&nonce, content)) {
            Ok(tag) => out.extend(tag),
            Err(error) => {
                out.truncate(before);
                return Err(refused(error));
            }
        }
        Ok(())
    }

    /// Returns the plaintext, or `None` if the data was changed or sealed with another key.
    pub(crate) fn open(&self, sealed: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        let Some((nonce, encrypted)) = self.authentic(sealed)? else {
            return Ok(None);
        };
        let mut plain = sealed[encrypted].to_vec();
        self.apply(&nonce, &mut plain).map_err(refused)?;
        Ok(Some(plain))
    }

    /// The same in the memory of the sealed form.
    pub(crate) fn open_in_place(&self, mut sealed: Vec<u8>) -> Result<Option<Bytes>, Error> {
        let Some((nonce, content)) = self.authentic(&sealed)? else {
            return Ok(None);
        };
        self.apply(&nonce, &mut sealed[content.clone()]).map_err(refused)?;
        Ok(Some(Bytes::from(sealed).slice(content)))
    }

    /// The nonce and the place of the ciphertext, if the tag is right.
    fn authentic(&self, sealed: &[u8]) -> Result<Option<(Nonce, Range<usize>)>, Error> {
        let (Some((nonce, rest)), true) = (sealed.split_first_chunk::<PART>(), sealed.len() >= OVERHEAD) else {
            return Ok(None);
        };
        let (encrypted, tag) = rest.split_at(rest.len() - PART);
        let is_right = memcmp::eq(&self.tag(nonce, encrypted).map_err(refused)?, tag);
        Ok(is_right.then_some((*nonce, PART..PART + encrypted.len())))
    }

    /// Encrypts or decrypts: CTR mode is the same in both directions.
    fn apply(&self, nonce: &[u8; PART], bytes: &mut [u8]) -> Result<(), ErrorStack> {
        let mut context = CipherCtx::new()?;
        context.encrypt_init(Some(cipher::Cipher::aes_256_ctr()), Some(&self.encrypt), Some(nonce))?;
        context.cipher_update_inplace(bytes, bytes.len()).map(drop)
    }

    fn tag(&self, nonce: &[u8; PART], encrypted: &[u8]) -> Result<[u8; PART], ErrorStack> {
        // Poly1305 needs a new key for each message: `r`, and the nonce encrypted with `k`.
        let mut block = [0; 2 * PART];
        let mut crypter = Crypter::new(Cipher::aes_128_ecb(), Mode::Encrypt, &self.k, None)?;
        crypter.pad(false);
        crypter.update(nonce, &mut block)?;
        let mut once = [0; 2 * PART];
        once[..PART].copy_from_slice(&self.r);
        once[PART..].copy_from_slice(&block[..PART]);
        let key = PKey::private_key_from_raw_bytes(&once, Id::POLY1305)?;
        once.zeroize();
        let mut tag = [0; PART];
        Signer::new_without_digest(&key)?.sign_oneshot(&mut tag, encrypted)?;
        Ok(tag)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key() -> Key {
        Key {
            encrypt: [1; 32],
            k: [2; 16],
            r: [3; 16],
        }
    }

    #[test]
    fn what_is_sealed_is_opened_and_every_bit_of_it_counts() {
        for length in [0, 1, 15, 16, 17, 1000] {
            let plain = vec![7; length];
            let sealed = key().seal(&plain).unwrap();
            assert_eq!(sealed.len(), length + OVERHEAD);
            assert_eq!(key().open_in_place(sealed.clone()).unwrap().unwrap(), plain);
            assert_eq!(key().open(&sealed).unwrap(), Some(plain));
            for at in 0..sealed.len() {
                let mut changed = sealed.clone();
                changed[at] ^= 0x10;
                assert_eq!(key().open(&changed).unwrap(), None, "byte {at} of {length}");
                assert_eq!(key().open_in_place(changed).unwrap(), None, "byte {at} of {length}");
            }
            assert_eq!(key().open(&sealed[1..]).unwrap(), None);
        }
        assert_eq!(key().open(&[]).unwrap(), None);
    }

    #[test]
    fn the_checksum_is_poly1305_aes() {
        // The first example of D. J. Bernstein, The Poly1305-AES message-authentication code, appendix B.
        let from = |text: &str| hex::decode(text).unwrap();
        let mut key = key();
        key.r.copy_from_slice(&from("851fc40c3467ac0be05cc20404f3f700"));
        key.k.copy_from_slice(&from("ec074c835580741701425b623235add6"));
        let nonce = from("fb447350c4e868c52ac3275cf9d4327e").try_into().unwrap();
        let tag = key.tag(&nonce, &from("f3f6")).unwrap();
        assert_eq!(hex::encode(tag), "f4c633c3044fc145f84f335cb81953de");
    }
}
