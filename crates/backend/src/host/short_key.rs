//! Reads the ECDSA P-256 keys that the SSH library rejects: about one in 500, whose private number has fewer than 32 bytes.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use russh::keys::PrivateKey;
use russh::keys::ssh_encoding::{Decode, Encode};
use russh::keys::ssh_key::private::KeypairData;
use russh::keys::ssh_key::{Cipher, Kdf};
use zeroize::Zeroizing;

const MAGIC: &[u8] = b"openssh-key-v1\0";
const ALGORITHM: &str = "ecdsa-sha2-nistp256";
const NUMBER_BYTES: usize = 32;

/// Decodes a file in OpenSSH's format by padding the number. Returns `None` for any other key, or a wrong passphrase.
pub(super) fn decode(text: &str, passphrase: Option<&str>) -> Option<PrivateKey> {
    let body: Zeroizing<String> =
        Zeroizing::new(text.lines().filter(|line| !line.starts_with("-----")).collect());
    let bytes = Zeroizing::new(STANDARD.decode(body.as_bytes()).ok()?);
    let file = &mut bytes.strip_prefix(MAGIC)?;
    let (cipher, kdf) = (Cipher::decode(file).ok()?, Kdf::decode(file).ok()?);
    let (_count, _public) = (u32::decode(file).ok()?, field(file)?);
    let mut private = field(file)?;
    if cipher.is_some() {
        let (key, nonce) = kdf.derive_key_and_iv(cipher, passphrase?).ok()?;
        cipher.decrypt(&key, &nonce, &mut private, (*file).try_into().ok()).ok()?;
    }

    // Two check numbers come first.
    let fields = &mut private.get(8..)?;
    let algorithm = field(fields).filter(|name| name.as_slice() == ALGORITHM.as_bytes())?;
    let (curve, point, number) = (field(fields)?, field(fields)?, field(fields)?);
    let mut padded = Zeroizing::new(vec![0; NUMBER_BYTES]);
    padded[NUMBER_BYTES.checked_sub(number.len())?..].copy_from_slice(&number);
    let mut pair = Zeroizing::new(Vec::with_capacity(private.len() + NUMBER_BYTES));
    for part in [algorithm, curve, point, padded] {
        part.as_slice().encode(&mut *pair).ok()?;
    }
    PrivateKey::new(KeypairData::decode(&mut pair.as_slice()).ok()?, "").ok()
}

fn field(reader: &mut &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    Vec::decode(reader).ok().map(Zeroizing::new)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The curve's generator, which is the public key for the private number 1.
    const POINT: &str =
        "BGsX0fLhLEJH+Lzm5WOkQPJ3A32BLeszoPShOUXYmMKWT+NC4v4af5uO5+tKfA+eFivOM1drMV7Oy7ZAaDe/UfU=";

    fn fields(parts: &[&[u8]]) -> Vec<u8> {
        parts.iter().flat_map(|part| part.encode_vec().unwrap()).collect()
    }

    fn key_file(cipher: Cipher) -> String {
        let public = fields(&[ALGORITHM.as_bytes(), b"nistp256", &STANDARD.decode(POINT).unwrap()]);
        let mut private = [vec![7; 8], public.clone(), fields(&[&[1], b""])].concat();
        private.extend((1..=15).take(private.len().next_multiple_of(16) - private.len()));
        let (mut kdf, mut tag) = (Kdf::None, Vec::new());
        if cipher.is_some() {
            kdf = Kdf::Bcrypt { salt: vec![1; 16], rounds: 1 };
            let (key, nonce) = kdf.derive_key_and_iv(cipher, "right").unwrap();
            tag.extend(cipher.encrypt(&key, &nonce, &mut private).unwrap().into_iter().flatten());
        }
        let start =
            [MAGIC.to_vec(), cipher.encode_vec().unwrap(), kdf.encode_vec().unwrap(), vec![0, 0, 0, 1]];
        let body = STANDARD.encode([start.concat(), fields(&[&public, &private]), tag].concat());
        format!("-----BEGIN OPENSSH PRIVATE KEY-----\n{body}\n-----END OPENSSH PRIVATE KEY-----\n")
    }

    #[test]
    fn reads_a_key_that_the_library_rejects() {
        for cipher in [Cipher::None, Cipher::Aes256Ctr, Cipher::Aes256Gcm] {
            let text = key_file(cipher);
            assert!(russh::keys::decode_secret_key(&text, Some("right")).is_err(), "this module is obsolete");
            let key = decode(&text, Some("right")).expect("a key");
            let number = key.key_data().ecdsa().expect("an ECDSA key").private_key_bytes();
            assert_eq!(number.split_last(), Some((&1, &[0; 31][..])));
            assert_eq!(decode(&text, Some("wrong")).is_none(), cipher.is_some());
        }
    }
}
