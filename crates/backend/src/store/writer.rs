//! Writes a file on a dedicated thread and reads it back from disk while data is still arriving.
//!
//! One thread writes blocks. After `SEGMENT_SIZE` bytes, a second thread flushes each completed segment,
//! drops it from the page cache and reads it back, so little work remains after the last byte.

use super::verify::Verifier;
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::thread::{self, JoinHandle};

/// The number of bytes written at a time.
const BLOCK_SIZE: usize = 512 * 1024;
const MAX_QUEUED_BLOCKS: usize = 16;
/// The number of bytes flushed and read back at a time.
const SEGMENT_SIZE: u64 = 16 * 1024 * 1024;

/// The number of bytes read back, and their hex-encoded SHA-256 digest or a description of the defect.
pub(super) type ReadBack = (u64, Result<String, String>);

/// A file that is being written.
pub(super) struct Writer {
    blocks: Option<SyncSender<Vec<u8>>>,
    pending: Vec<u8>,
    thread: Option<JoinHandle<io::Result<ReadBack>>>,
}

impl Writer {
    /// Starts the writer thread. `file` must be empty and open for both reading and writing. The data read
    /// back is passed to `verifier`.
    pub(super) fn new(file: File, verifier: Box<dyn Verifier>) -> Self {
        let (blocks, incoming) = sync_channel(MAX_QUEUED_BLOCKS);
        let thread = thread::spawn(move || write_blocks(file, verifier, &incoming));
        Self { blocks: Some(blocks), pending: Vec::with_capacity(BLOCK_SIZE), thread: Some(thread) }
    }

    /// Appends `bytes`, waiting if too many blocks are queued for the disk.
    pub(super) async fn write(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let count = (BLOCK_SIZE - self.pending.len()).min(bytes.len());
            self.pending.extend_from_slice(&bytes[..count]);
            bytes = &bytes[count..];
            if self.pending.len() == BLOCK_SIZE {
                self.send_block().await?;
            }
        }
        Ok(())
    }

    async fn send_block(&mut self) -> io::Result<()> {
        let block = std::mem::replace(&mut self.pending, Vec::with_capacity(BLOCK_SIZE));
        let Some(blocks) = &self.blocks else { return Err(thread_exited()) };
        let sent = match blocks.try_send(block) {
            Ok(()) => true,
            Err(TrySendError::Full(block)) => {
                let blocks = blocks.clone();
                let waiting = crate::entropy::blocking(move || blocks.send(block));
                waiting.await.is_ok_and(|sent| sent.is_ok())
            }
            Err(TrySendError::Disconnected(_)) => false,
        };
        // The writer thread exits early only on an error, so join it to get that error.
        if sent { Ok(()) } else { self.join().await.and(Err(thread_exited())) }
    }

    /// Writes the remaining data and waits until the whole file has been read back.
    pub(super) async fn finish(mut self) -> io::Result<ReadBack> {
        self.send_block().await?;
        self.join().await
    }

    async fn join(&mut self) -> io::Result<ReadBack> {
        self.blocks = None;
        let thread = self.thread.take().ok_or_else(thread_exited)?;
        let joined = crate::entropy::blocking(move || thread.join()).await;
        joined.map_err(io::Error::other)?.map_err(|_| thread_exited())?
    }
}

fn thread_exited() -> io::Error {
    io::Error::other("the writer thread exited")
}

fn write_blocks(
    file: File,
    verifier: Box<dyn Verifier>,
    incoming: &Receiver<Vec<u8>>,
) -> io::Result<ReadBack> {
    let file = Arc::new(file);
    let mut reader = ReaderThread::Idle(TrailingReader::new(Arc::clone(&file), verifier));
    let mut requested = 0;
    let mut size = 0;
    for block in incoming {
        (&*file).write_all(&block)?;
        size += block.len() as u64;
        if size - requested >= SEGMENT_SIZE {
            requested = size;
            reader = reader.advance(size);
        }
    }
    reader.finish(size)
}

enum ReaderThread {
    Idle(TrailingReader),
    Running(SyncSender<u64>, JoinHandle<io::Result<TrailingReader>>),
}

impl ReaderThread {
    fn advance(self, size: u64) -> Self {
        let (sender, thread) = match self {
            Self::Running(sender, thread) => (sender, thread),
            Self::Idle(mut reader) => {
                let (sender, segments) = sync_channel(1);
                let read_segments = move || {
                    for end in segments {
                        reader.read_to(end)?;
                    }
                    Ok(reader)
                };
                (sender, thread::spawn(read_segments))
            }
        };

        // If the reader has failed, `finish` returns its error.
        let _ = sender.send(size);
        Self::Running(sender, thread)
    }

    fn finish(self, size: u64) -> io::Result<ReadBack> {
        let mut reader = match self {
            Self::Idle(reader) => reader,
            Self::Running(sender, thread) => {
                drop(sender);
                thread.join().map_err(|_| thread_exited())??
            }
        };
        reader.file.sync_all()?;
        reader.read_to(size)?;
        Ok((reader.position, reader.verifier.finish()))
    }
}

/// Reads a file back from disk, trailing the writer.
struct TrailingReader {
    file: Arc<File>,
    verifier: Box<dyn Verifier>,
    position: u64,
    buffer: Vec<u8>,
}

impl TrailingReader {
    fn new(file: Arc<File>, verifier: Box<dyn Verifier>) -> Self {
        Self { file, verifier, position: 0, buffer: vec![0; 256 * 1024] }
    }

    /// Flushes the file and reads up to `end`, or to the end of the file if that comes first.
    fn read_to(&mut self, end: u64) -> io::Result<()> {
        self.file.sync_data()?;
        drop_page_cache(&self.file, self.position, end - self.position);
        while self.position < end {
            let length = usize::try_from(end - self.position).unwrap_or(usize::MAX).min(self.buffer.len());
            let count = self.file.read_at(&mut self.buffer[..length], self.position)?;
            if count == 0 {
                break;
            }
            self.verifier.update(&self.buffer[..count]);
            self.position += count as u64;
        }
        Ok(())
    }
}

/// Advises the kernel to drop a file's clean pages from the page cache, so that the next read comes from
/// disk. The kernel may ignore the advice.
pub(super) fn drop_page_cache(file: &File, offset: u64, length: u64) {
    #[cfg(target_os = "linux")]
    let _ =
        rustix::fs::fadvise(file, offset, std::num::NonZeroU64::new(length), rustix::fs::Advice::DontNeed);
    #[cfg(not(target_os = "linux"))]
    let _ = (file, offset, length);
}

#[cfg(test)]
mod tests {
    use super::super::part::hex;
    use super::super::verify::Checksum;
    use super::*;
    use ring::digest::{SHA256, digest};

    async fn write_and_read_back(content: &[u8], chunk_size: usize) -> ReadBack {
        let mut writer = Writer::new(tempfile::tempfile().expect("file"), Box::new(Checksum::default()));
        for bytes in content.chunks(chunk_size) {
            writer.write(bytes).await.expect("write");
        }
        writer.finish().await.expect("end")
    }

    #[tokio::test]
    async fn reads_back_files_of_any_length() {
        let max_length = usize::try_from(SEGMENT_SIZE).expect("a size") * 2 + BLOCK_SIZE + 7;
        let content: Vec<u8> =
            (0..max_length).map(|index| u8::try_from(index * 31 % 251).expect("a byte")).collect();
        for length in [0, 1, BLOCK_SIZE, BLOCK_SIZE + 1, max_length] {
            let expected = hex(digest(&SHA256, &content[..length]).as_ref());
            assert_eq!(
                write_and_read_back(&content[..length], 32 * 1024).await,
                (length as u64, Ok(expected)),
                "{length}"
            );
        }
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn reports_full_disk_on_write_and_finish() {
        let full = || std::fs::OpenOptions::new().write(true).open("/dev/full").expect("open");
        let mut writer = Writer::new(full(), Box::new(Checksum::default()));
        let mut failed = None;
        for _ in 0..4 * MAX_QUEUED_BLOCKS {
            failed = writer.write(&vec![1; BLOCK_SIZE]).await.err();
            if failed.is_some() {
                break;
            }
        }
        assert_eq!(failed.expect("full").kind(), io::ErrorKind::StorageFull);
        let mut writer = Writer::new(full(), Box::new(Checksum::default()));
        writer.write(b"a few").await.expect("waits");
        assert_eq!(writer.finish().await.expect_err("full").kind(), io::ErrorKind::StorageFull);
    }
}
