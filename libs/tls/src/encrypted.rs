//! Decrypts PKCS#8 private keys.
//!
//! The `pkcs5` crate has PBES2, which is the default since OpenSSL 1.1. It rejects the older
//! schemes, but RocketMQ's TLS guide uses one of them, and Java 8 reads no others. Their two key
//! derivations are here.

use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt as _, InnerIvInit as _, KeyInit};
use md5::Md5;
use pkcs5::der::asn1::{AnyRef, OctetStringRef};
use pkcs5::der::{self, Decode as _};
use pkcs5::{AlgorithmIdentifierRef, EncryptionScheme};
use rc4::{Rc4, StreamCipher as _};
use sha1::{Digest, Sha1};

/// Thousands of times what tools write. A corrupt count must not stall the start.
const ITERATIONS_MAX: u32 = 10_000_000;
const SHA1_BLOCK_BYTES: usize = 64;
/// What the PKCS#12 derivation is to produce.
const KEY: u8 = 1;
const IV: u8 = 2;

/// Why a key was not decrypted.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    Malformed,
    /// With the OID of the scheme.
    Unsupported(String),
    WrongPassword,
}

impl From<der::Error> for Failure {
    fn from(_: der::Error) -> Self {
        Self::Malformed
    }
}

/// Takes an `EncryptedPrivateKeyInfo` and returns the `PrivateKeyInfo`, both in DER.
pub(crate) fn decrypt(info: &[u8], password: &str) -> Result<Vec<u8>, Failure> {
    let (algorithm, data) = AnyRef::from_der(info)?.sequence(|fields| {
        let algorithm = AlgorithmIdentifierRef::decode(fields)?;
        der::Result::Ok((algorithm, <&OctetStringRef>::decode(fields)?.as_bytes()))
    })?;
    let oid = algorithm.oid.to_string();
    let pbe = || Pbe::new(algorithm, password);
    let key = match oid.strip_prefix("1.2.840.113549.1.") {
        Some("5.3") => pbe()?.pkcs5_des::<Md5>(data),
        Some("5.10") => pbe()?.pkcs5_des::<Sha1>(data),
        Some("12.1.1") => pbe()?.pkcs12_rc4(16, data),
        Some("12.1.2") => pbe()?.pkcs12_rc4(5, data),
        Some("12.1.3") => pbe()?.pkcs12_cbc::<des::TdesEde3>(24, data),
        Some("12.1.4") => pbe()?.pkcs12_cbc::<des::TdesEde2>(16, data),
        Some("12.1.5") => pbe()?.pkcs12_cbc::<rc2::Rc2>(16, data),
        Some("12.1.6") => pbe()?.pkcs12_cbc::<rc2::Rc2>(5, data),
        _ => match EncryptionScheme::try_from(algorithm) {
            Ok(EncryptionScheme::Pbes2(scheme)) => scheme.decrypt(password, data).ok(),
            _ => return Err(Failure::Unsupported(oid)),
        },
    };
    // These schemes have no checksum, so a wrong password may yield random bytes.
    let is_key = |key: &Vec<u8>| {
        AnyRef::from_der(key).is_ok_and(|info| matches!(info.value(), [2, 1, 0 | 1, ..]))
    };
    key.filter(is_key).ok_or(Failure::WrongPassword)
}

/// The inputs of the schemes before PBES2.
struct Pbe<'a> {
    password: &'a str,
    salt: &'a [u8],
    iterations: u32,
}

impl<'a> Pbe<'a> {
    fn new(algorithm: AlgorithmIdentifierRef<'a>, password: &'a str) -> Result<Self, Failure> {
        let parameters = algorithm.parameters.ok_or(Failure::Malformed)?;
        parameters.sequence(|fields| {
            let salt = <&OctetStringRef>::decode(fields)?.as_bytes();
            match u32::decode(fields)? {
                iterations @ 1..=ITERATIONS_MAX => Ok(Self {
                    password,
                    salt,
                    iterations,
                }),
                _ => Err(Failure::Malformed),
            }
        })
    }

    fn hash<D: Digest>(&self, input: &[u8]) -> Vec<u8> {
        let hash = (1..self.iterations).fold(D::digest(input), |hash, _| D::digest(hash));
        hash.to_vec()
    }

    /// RFC 8018, section 6.1.
    fn pkcs5_des<D: Digest>(&self, data: &[u8]) -> Option<Vec<u8>> {
        let derived = self.hash::<D>(&[self.password.as_bytes(), self.salt].concat());
        decrypt_cbc::<des::Des>(derived.get(..8)?, derived.get(8..16)?, data)
    }

    fn pkcs12_rc4(&self, key_bytes: usize, data: &[u8]) -> Option<Vec<u8>> {
        let mut cipher = Rc4::new_from_slice(&self.pkcs12_derive(KEY, key_bytes)).ok()?;
        let mut plain = data.to_vec();
        cipher.apply_keystream(&mut plain);
        Some(plain)
    }

    fn pkcs12_cbc<C>(&self, key_bytes: usize, data: &[u8]) -> Option<Vec<u8>>
    where
        C: BlockCipherDecrypt + KeyInit,
    {
        let key = self.pkcs12_derive(KEY, key_bytes);
        decrypt_cbc::<C>(&key, &self.pkcs12_derive(IV, 8), data)
    }

    /// RFC 7292, appendix B.2.
    fn pkcs12_derive(&self, purpose: u8, length: usize) -> Vec<u8> {
        let fill_blocks = |bytes: &[u8]| -> Vec<u8> {
            let length = bytes.len().next_multiple_of(SHA1_BLOCK_BYTES);
            bytes.iter().copied().cycle().take(length).collect()
        };
        let password = self.password.encode_utf16().chain([0]);
        let password: Vec<u8> = password.flat_map(u16::to_be_bytes).collect();
        let mut input = [&[purpose][..], self.salt, &password]
            .map(fill_blocks)
            .concat();
        let mut derived = Vec::new();
        while derived.len() < length {
            let hash = self.hash::<Sha1>(&input);
            let addend = fill_blocks(&hash);
            // Each block but the first becomes block + addend + 1, as big-endian numbers.
            for block in input.chunks_mut(SHA1_BLOCK_BYTES).skip(1) {
                let mut carry = 1_u8;
                for (byte, add) in block.iter_mut().zip(&addend).rev() {
                    let sum = u16::from(*byte) + u16::from(*add) + u16::from(carry);
                    [carry, *byte] = sum.to_be_bytes();
                }
            }
            derived.extend(hash);
        }
        derived.truncate(length);
        derived
    }
}

fn decrypt_cbc<C>(key: &[u8], iv: &[u8], data: &[u8]) -> Option<Vec<u8>>
where
    C: BlockCipherDecrypt + KeyInit,
{
    let mode = cbc::Decryptor::inner_iv_slice_init(C::new_from_slice(key).ok()?, iv).ok()?;
    let mut buffer = data.to_vec();
    Some(mode.decrypt_padded::<Pkcs7>(&mut buffer).ok()?.to_vec())
}

#[cfg(test)]
mod tests {
    use base64::prelude::{BASE64_STANDARD, Engine as _};

    use super::*;

    const PASSWORD: &str = "größe #1";

    /// One Ed25519 key, after `openssl pkcs8 -topk8` with the options at the start of each line.
    fn samples() -> impl Iterator<Item = (&'static str, Vec<u8>)> {
        include_str!("encrypted-keys.txt").lines().map(|line| {
            let (options, key) = line.split_once(": ").unwrap();
            (options, BASE64_STANDARD.decode(key).unwrap())
        })
    }

    #[test]
    fn the_schemes_of_openssl_are_decrypted() {
        let mut samples = samples();
        let (_, plain) = samples.next().unwrap();
        for (options, key) in samples {
            let decrypted = decrypt(&key, PASSWORD);
            if options.contains("camellia") {
                assert!(matches!(decrypted, Err(Failure::Unsupported(_))));
                continue;
            }
            assert_eq!(decrypted.as_ref(), Ok(&plain), "{options}");
            assert_eq!(decrypt(&key, ""), Err(Failure::WrongPassword), "{options}");
        }
    }

    #[test]
    fn corrupt_keys_cause_no_panic() {
        for (_, key) in samples().filter(|(options, _)| options.ends_with("-iter 2")) {
            for at in 0..key.len() {
                assert!(decrypt(&key[..at], PASSWORD).is_err());
                let mut corrupt = key.clone();
                corrupt[at] ^= 0x55;
                drop(decrypt(&corrupt, PASSWORD));
            }
        }
    }
}
