//! The checksum in every record file. Pure.
//!
//! A file is [`MARK`], the record, and a trailer with the hash of both. Mark and trailer consist of pairs of a space and
//! another whitespace character. JSON parsers skip such a pair, and protobuf parsers read it as an unknown field 4. Releases
//! without checksums therefore read these files, and a file that they rewrite has no checksum that could be out of date.

use std::io::{self, Write};

use xxhash_rust::xxh3::Xxh3Default;

/// Shows that a file had a trailer, even if it was truncated.
const MARK: &[u8] = b" \t \r \t \n";
/// The second byte of a pair encodes two bits.
const DIGITS: [u8; 4] = *b" \t\n\r";
const TRAILER: usize = 64;

/// The running hash of a record's file.
pub(super) struct Checksum(Xxh3Default);

impl Checksum {
    pub(super) fn new() -> Self {
        let mut hash = Xxh3Default::new();
        hash.update(MARK);
        Self(hash)
    }

    pub(super) fn of(record: &[u8]) -> Self {
        let mut checksum = Self::new();
        checksum.0.update(record);
        checksum
    }

    fn trailer(&self) -> [u8; TRAILER] {
        let hash = self.0.digest();
        std::array::from_fn(|at| if at % 2 == 0 { b' ' } else { DIGITS[(hash >> (at - 1)) as usize % 4] })
    }

    /// The hash of the whole file, as a release without checksums computes it.
    pub(super) fn file_hash(mut self) -> u64 {
        let trailer = self.trailer();
        self.0.update(&trailer);
        self.0.digest()
    }

    /// Passes what `write` writes on to `file`, adds it to the hash, and returns its size.
    pub(super) fn measure(&mut self, file: &mut dyn Write, write: &mut super::Writing<'_>) -> io::Result<usize> {
        let mut measured = Measured { file, hash: &mut self.0, size: 0 };
        write(&mut measured)?;
        Ok(measured.size)
    }
}

struct Measured<'a> {
    file: &'a mut dyn Write,
    hash: &'a mut Xxh3Default,
    size: usize,
}

impl Write for Measured<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(bytes)?;
        self.hash.update(&bytes[..written]);
        self.size += written;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// Writes the file of the record that `record` writes.
pub(super) fn write(file: &mut dyn Write, record: &mut super::Writing<'_>) -> io::Result<()> {
    let mut checksum = Checksum::new();
    file.write_all(MARK)?;
    checksum.measure(file, record)?;
    file.write_all(&checksum.trailer())
}

/// The record in `file`. A file with neither mark nor trailer is from an earlier release, and is returned unchecked.
pub(super) fn verify(mut file: Vec<u8>) -> io::Result<Vec<u8>> {
    let is_pair = |pair: &[u8]| pair[0] == b' ' && DIGITS.contains(&pair[1]);
    let parts = file.split_last_chunk::<TRAILER>();
    if !file.starts_with(MARK) && !parts.is_some_and(|(_, trailer)| trailer.chunks(2).all(is_pair)) {
        return Ok(file);
    }
    let parts = parts.and_then(|(rest, trailer)| Some((rest.strip_prefix(MARK)?, trailer)));
    if parts.is_none_or(|(record, trailer)| Checksum::of(record).trailer() != *trailer) {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the file is damaged: its checksum does not match"));
    }
    file.truncate(file.len() - TRAILER);
    file.drain(..MARK.len());
    Ok(file)
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;
    use crate::proto;

    fn file(record: &[u8]) -> Vec<u8> {
        let mut file = Vec::new();
        write(&mut file, &mut |file| file.write_all(record)).unwrap();
        file
    }

    #[test]
    fn every_flipped_bit_and_every_truncation_is_detected() {
        for record in [&b""[..], br#"{"format":1,"plans":[]}"#, &[8, 1, 16, 64]] {
            let file = file(record);
            assert_eq!(verify(file.clone()).unwrap(), record);
            for bit in 0..8 * file.len() {
                let mut damaged = file.clone();
                damaged[bit / 8] ^= 1 << (bit % 8);
                assert!(verify(damaged).is_err(), "bit {bit}");
            }
            // Anything shorter is only whitespace, which has no format version.
            for length in MARK.len()..file.len() {
                assert!(verify(file[..length].to_vec()).is_err(), "{length} bytes");
            }
        }
    }

    #[test]
    fn a_reader_without_checksums_parses_json_and_protobuf() {
        assert_eq!(serde_json::from_slice::<Vec<u8>>(&file(b"[1,2]")).unwrap(), [1, 2]);
        let epoch = proto::StoredEpoch { format: 1, epoch: 64 };
        assert_eq!(proto::StoredEpoch::decode(&file(&epoch.encode_to_vec())[..]).unwrap(), epoch);
        let list = proto::StoredList { format: 1, resource: "list".into() };
        assert_eq!(proto::StoredList::decode(&file(&list.encode_to_vec())[..]).unwrap(), list);
        let values = vec![proto::StoredFact { key: "about".to_owned(), value: "value".into() }];
        let stored = proto::StoredFacts { format: 1, facts: values.clone(), records: values };
        assert_eq!(proto::StoredFacts::decode(&file(&stored.encode_to_vec())[..]).unwrap(), stored);
    }
}
