//! A file that completes each write late, and any number of them at once: a FUSE file system whose
//! root is that file. The formats are those of `linux/fuse.h`, version 7.28.

use std::ffi::CString;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use super::delay::Delayed;

const BYTES: u64 = 64 << 30;
const WRITE_MAX: u32 = 1 << 20;

const GETATTR: u32 = 3;
const OPEN: u32 = 14;
const READ: u32 = 15;
const WRITE: u32 = 16;
const INIT: u32 = 26;
/// `FORGET`, `INTERRUPT` and `BATCH_FORGET`.
const ONE_WAY: [u32; 3] = [2, 36, 42];
/// `ASYNC_READ`, `BIG_WRITES`, `ASYNC_DIO` and `MAX_PAGES`.
const FEATURES: u32 = 1 | 1 << 5 | 1 << 15 | 1 << 22;

/// Mounts the image over the file at `path`, and returns the device with its requests.
pub(super) fn mount(path: &Path) -> io::Result<File> {
    let device = File::options().read(true).write(true).open("/dev/fuse")?;
    let options = format!(
        "fd={},rootmode=100000,user_id=0,group_id=0,allow_other",
        device.as_raw_fd()
    );
    let (options, target) = (
        CString::new(options)?,
        CString::new(path.as_os_str().as_bytes())?,
    );
    let fuse = c"fuse".as_ptr();
    // SAFETY: a plain system call; the strings live until it returns.
    match unsafe { libc::mount(fuse, target.as_ptr(), fuse, 0, options.as_ptr().cast()) } {
        0 => Ok(device),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Serves the image from `content`, which is never flushed, until it is unmounted.
pub(super) fn serve(mut device: File, content: &File, delay: Duration) -> io::Result<()> {
    content.set_len(BYTES)?;
    let late = Delayed::new(device.try_clone()?, delay, drop);
    let mut request = vec![0; WRITE_MAX as usize + 4096];
    while device.read(&mut request).is_ok() {
        let word = |at: usize| u32::from_le_bytes(std::array::from_fn(|i| request[at + i]));
        let (code, size) = (word(4), word(56));
        let offset = u64::from(word(48)) | u64::from(word(52)) << 32;
        let body = match code {
            INIT => Ok(words(
                &[7, 28, 0, FEATURES, 256 | 256 << 16, WRITE_MAX, 1, 256],
                64,
            )),
            GETATTR => {
                let mut fields = [0; 21];
                (fields[0], fields[4], fields[7]) = (u32::MAX, 1, (BYTES >> 32) as u32);
                (fields[19], fields[20]) = (libc::S_IFREG | 0o600, 1);
                Ok(words(&fields, 104))
            }
            OPEN => Ok(words(&[], 16)),
            READ => {
                let mut bytes = vec![0; size as usize];
                content.read_at(&mut bytes, offset).map(|_| bytes)
            }
            WRITE => {
                let written = content.write_all_at(&request[80..][..size as usize], offset);
                written.map(|()| words(&[size], 8))
            }
            _ if ONE_WAY.contains(&code) => continue,
            _ => Err(io::Error::from_raw_os_error(libc::ENOSYS)),
        };
        let (error, body) = match body {
            Ok(body) => (0, body),
            Err(error) => (-error.raw_os_error().unwrap_or(libc::EIO), Vec::new()),
        };
        let header = [16 + body.len() as u32, error as u32, word(8), word(12)];
        let response = [words(&header, 16), body].concat();
        if code != WRITE {
            device.write_all(&response)?;
        } else if !late.write(response) {
            break;
        }
    }
    Ok(())
}

/// A struct of `size` bytes that begins with these fields.
fn words(fields: &[u32], size: usize) -> Vec<u8> {
    let mut bytes = Vec::from_iter(fields.iter().flat_map(|field| field.to_le_bytes()));
    bytes.resize(size, 0);
    bytes
}
