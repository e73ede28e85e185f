//! Temporary files of records. They have no names, so they never outlive the process.
//!
//! Each record is preceded by its length and its checksum.

use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, Write};
use std::marker::PhantomData;
use std::path::Path;

/// A file that is being written.
pub(super) struct ScratchWriter(BufWriter<File>);

/// A file of records of one type that is being read.
pub(super) struct ScratchReader<T> {
    file: BufReader<File>,
    record: PhantomData<T>,
}

pub(super) fn encode(record: &impl Serialize) -> io::Result<Vec<u8>> {
    postcard::to_allocvec(record).map_err(|error| io::Error::other(error.to_string()))
}

impl ScratchWriter {
    pub fn new(directory: &Path) -> io::Result<ScratchWriter> {
        Ok(ScratchWriter(BufWriter::new(tempfile::tempfile_in(directory)?)))
    }

    /// Appends the result of [`encode`].
    pub fn append(&mut self, encoded: &[u8]) -> io::Result<()> {
        self.0.write_all(&u32::try_from(encoded.len()).map_err(io::Error::other)?.to_le_bytes())?;
        self.0.write_all(&crc32c::crc32c(encoded).to_le_bytes())?;
        self.0.write_all(encoded)
    }

    pub fn finish<T: DeserializeOwned>(self) -> io::Result<ScratchReader<T>> {
        ScratchReader::rewound(self.0.into_inner()?)
    }
}

impl<T: DeserializeOwned> ScratchReader<T> {
    fn rewound(mut file: File) -> io::Result<ScratchReader<T>> {
        file.rewind()?;
        Ok(ScratchReader { file: BufReader::new(file), record: PhantomData })
    }

    /// Another reader, from the first record on. It shares the file's position with this one.
    pub fn restart(&self) -> io::Result<ScratchReader<T>> {
        ScratchReader::rewound(self.file.get_ref().try_clone()?)
    }

    pub fn next(&mut self) -> io::Result<Option<T>> {
        if self.file.fill_buf()?.is_empty() {
            return Ok(None);
        }
        let length = self.read_u32()?;
        let checksum = self.read_u32()?;
        let mut encoded = vec![0; length as usize];
        self.file.read_exact(&mut encoded)?;
        if crc32c::crc32c(&encoded) != checksum {
            return Err(io::Error::other("a file is corrupt"));
        }
        postcard::from_bytes(&encoded).map(Some).map_err(|error| io::Error::other(error.to_string()))
    }

    fn read_u32(&mut self) -> io::Result<u32> {
        let mut bytes = [0; 4];
        self.file.read_exact(&mut bytes)?;
        Ok(u32::from_le_bytes(bytes))
    }
}
