//! Encrypts and decrypts backups, in chunks that cannot be left out, exchanged or reordered unnoticed.

use std::io::{self, Read, Write};

use muster_sql::Key;

const MAGIC: &[u8; 24] = b"muster encrypted backup\n";
const CHUNK_BYTES: usize = 1 << 20;

/// The magic is followed by a random id of the file, and each chunk follows its length. An empty chunk is the last one.
pub fn encrypt(key: &Key, mut from: impl Read, mut to: impl Write) -> io::Result<()> {
    let id: [u8; 16] = rand::random();
    to.write_all(MAGIC)?;
    to.write_all(&id)?;
    for number in 0..u64::MAX {
        let mut chunk = Vec::new();
        let is_last = from.by_ref().take(CHUNK_BYTES as u64).read_to_end(&mut chunk)? == 0;
        let encrypted = key.encrypt(&purpose(id, number), chunk);
        to.write_all(&u32::try_from(encrypted.len()).expect("chunks are small").to_be_bytes())?;
        to.write_all(&encrypted)?;
        if is_last {
            break;
        }
    }
    to.flush()
}

pub fn is_encrypted(from: impl Read) -> io::Result<bool> {
    let mut start = Vec::new();
    from.take(MAGIC.len() as u64).read_to_end(&mut start)?;
    Ok(start == MAGIC)
}

pub fn decrypt(key: &Key, mut from: impl Read, mut to: impl Write) -> io::Result<()> {
    let invalid = |reason: &'static str| io::Error::new(io::ErrorKind::InvalidData, reason);
    let mut read = |buffer: &mut [u8]| {
        let explain = |error: io::Error| {
            if error.kind() == io::ErrorKind::UnexpectedEof { invalid("it is incomplete") } else { error }
        };
        from.read_exact(buffer).map_err(explain)
    };
    let (mut magic, mut id, mut length) = ([0; MAGIC.len()], [0; 16], [0; 4]);
    read(&mut magic)?;
    read(&mut id)?;
    for number in 0..u64::MAX {
        read(&mut length)?;
        let mut encrypted = vec![0; (u32::from_be_bytes(length) as usize).min(2 * CHUNK_BYTES)];
        read(&mut encrypted)?;
        let reason = if number == 0 { "it was encrypted with another key, or is damaged" } else { "it is damaged" };
        let chunk = key.decrypt(&purpose(id, number), &encrypted).ok_or_else(|| invalid(reason))?;
        if chunk.is_empty() {
            break;
        }
        to.write_all(&chunk)?;
    }
    to.flush()
}

fn purpose(id: [u8; 16], number: u64) -> Vec<u8> {
    [&MAGIC[..], &id[..], &number.to_be_bytes()[..]].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_file_is_decrypted_and_only_with_its_key() {
        let key = Key::new(b"one");
        let decrypted = |key: &Key, file: &[u8]| {
            let mut plain = Vec::new();
            decrypt(key, file, &mut plain).map(|()| plain).map_err(|error| error.to_string())
        };
        for size in [0, 1, CHUNK_BYTES, CHUNK_BYTES + 1] {
            let (plain, mut file) = (vec![7; size], Vec::new());
            encrypt(&key, &plain[..], &mut file).unwrap();
            assert!(is_encrypted(&file[..]).unwrap() && !is_encrypted(&plain[..]).unwrap());
            assert!(decrypted(&key, &file).unwrap() == plain);
            assert!(decrypted(&Key::new(b"two"), &file).unwrap_err().contains("another key"));
            // Without its last chunk.
            assert_eq!(decrypted(&key, &file[..file.len() - 44]).unwrap_err(), "it is incomplete");
        }
    }
}
