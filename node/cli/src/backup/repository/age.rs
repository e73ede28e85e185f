//! Encrypts and decrypts through the `age` program. The `age` crate would add about 80 dependencies.
//!
//! Invariant: a secret key reaches neither a disk nor a message.

use crate::failure::Failure;
use bytes::Bytes;
use rustix::io::{FdFlags, fcntl_setfd};
use std::fs::File;
use std::io::{self, PipeReader, Read};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

/// The time limit for one segment. A plugin may wait for a key service.
const TIMEOUT: Duration = Duration::from_secs(120);
/// Enough for thousands of keys.
const IDENTITY_BYTES_MAX: usize = 1 << 20;
/// The start of a binary file that age has encrypted, such as an identity with a passphrase.
const ENCRYPTED_PREFIX: &[u8] = b"age-encryption.org/";

/// An identity file. It is read once, since it can be a pipe, and age runs for each segment.
#[derive(Clone)]
pub struct AgeIdentity {
    path: PathBuf,
    content: Bytes,
}

impl AgeIdentity {
    /// Reads the files of `--identity`; `-` is stdin.
    pub fn read_all(paths: &[PathBuf]) -> Result<Vec<AgeIdentity>, Failure> {
        paths.iter().map(|path| AgeIdentity::read(path)).collect()
    }

    fn read(path: &Path) -> Result<AgeIdentity, Failure> {
        if is_secret(&path.to_string_lossy()) {
            return Err(Failure::usage("--identity is a secret key; name the file that holds it"));
        }
        let content = if path == Path::new("-") {
            read_keys(io::stdin())
        } else {
            File::open(path).and_then(read_keys)
        };
        let content =
            content.map_err(|error| Failure::usage(format!("--identity {}: {error}", path.display())))?;
        Ok(AgeIdentity { path: path.to_owned(), content })
    }

    /// A pipe with the content, which child processes inherit.
    fn pipe(&self) -> io::Result<PipeReader> {
        let (reader, mut writer) = io::pipe()?;
        fcntl_setfd(&reader, FdFlags::empty())?;
        let content = self.content.clone();
        // The content can exceed the pipe's buffer. The write fails only once no reader is left.
        std::thread::Builder::new().spawn(move || io::Write::write_all(&mut writer, &content))?;
        Ok(reader)
    }
}

/// Reads an identity file, and undoes what age refuses: a byte order mark, UTF-16 and spaces around a line.
fn read_keys(source: impl Read) -> io::Result<Bytes> {
    let mut bytes: Vec<u8> = Vec::new();
    if source.take(IDENTITY_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)? > IDENTITY_BYTES_MAX {
        return Err(io::Error::other("it is too large for a file of keys"));
    }
    if bytes.starts_with(ENCRYPTED_PREFIX) {
        return Ok(Bytes::from(bytes));
    }
    let (text, ..) = encoding_rs::UTF_8.decode(&bytes);
    let lines = text.lines().flat_map(|line| line.split('\r'));
    Ok(Bytes::from(lines.flat_map(|line| [line.trim(), "\n"]).collect::<String>()))
}

fn is_secret(argument: &str) -> bool {
    argument.contains("AGE-SECRET-KEY-") || argument.contains("PRIVATE KEY-----")
}

/// Encrypts `plain`, so that each of the recipients can decrypt it.
pub async fn encrypt(plain: &[u8], recipients: &[String]) -> Result<Vec<u8>, Failure> {
    let mut command = Command::new("age");
    for recipient in recipients {
        // age would repeat it in its error message.
        if is_secret(recipient) {
            return Err(Failure::usage("--recipient is a secret key; `age-keygen -y` prints its public key"));
        }
        command.arg("--recipient").arg(recipient.trim_start_matches('\u{feff}').trim());
    }
    run(command, plain, "check --recipient").await.map_err(|failure| failure.at("cannot encrypt"))
}

pub(super) async fn decrypt(encrypted: &[u8], identities: &[AgeIdentity]) -> Result<Vec<u8>, Failure> {
    if identities.is_empty() {
        return Err(Failure::usage("it is encrypted; name the file of its secret key with --identity"));
    }
    let mut command = Command::new("age");
    command.arg("--decrypt");
    let pipes: io::Result<Vec<PipeReader>> = identities.iter().map(AgeIdentity::pipe).collect();
    let pipes = pipes.map_err(|error| Failure::usage(format!("cannot pass --identity to age: {error}")))?;
    let names: Vec<String> = pipes.iter().map(|pipe| format!("/dev/fd/{}", pipe.as_raw_fd())).collect();
    for name in &names {
        command.arg("--identity").arg(name);
    }
    let advice = "pass the --identity of a recipient that it was written for";
    run(command, encrypted, advice).await.map_err(|mut failure| {
        // age quotes the name of the pipe, which the user does not know.
        for (name, identity) in names.iter().zip(identities) {
            let path = identity.path.display().to_string();
            failure.line = failure.line.replace(&format!("\"{name}\""), &path);
        }
        failure.at("cannot decrypt")
    })
}

async fn run(mut command: Command, input: &[u8], advice: &str) -> Result<Vec<u8>, Failure> {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command
        .spawn()
        .map_err(|error| Failure::usage(format!("cannot run `age`: {error}; install the package age")))?;
    let mut stdin = child.stdin.take().ok_or_else(|| Failure::bug("age has no standard input"))?;
    // The pipe closes when this block ends.
    let write = async move { stdin.write_all(input).await };
    let both = futures_util::future::join(write, child.wait_with_output());
    let Ok((written, output)) = tokio::time::timeout(TIMEOUT, both).await else {
        return Err(Failure::usage(format!("age did not finish within {} s; {advice}", TIMEOUT.as_secs())));
    };
    let output = output.map_err(Failure::usage)?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        let reason = stderr.lines().next().map_or_else(|| format!("age: {}", output.status), str::to_owned);
        return Err(Failure::usage(reason).and(advice));
    }
    written.map_err(Failure::usage)?;
    Ok(output.stdout)
}

#[cfg(test)]
mod tests {
    use super::{AgeIdentity, read_keys};
    use std::os::fd::AsRawFd;
    use std::path::Path;
    use std::process::Command;

    #[test]
    fn identity_is_read_as_editors_save_it() {
        let windows = "\u{feff}# a\r\nKEY\r\n";
        let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for file in [windows.as_bytes(), utf16.as_slice(), b"# a\r KEY ".as_slice()] {
            assert_eq!(read_keys(file).unwrap(), "# a\nKEY\n");
        }
        let encrypted = b"age-encryption.org/v1\n\xff \r".as_slice();
        assert_eq!(read_keys(encrypted).unwrap(), encrypted);
        assert!(read_keys(std::io::repeat(0)).is_err());
    }

    #[test]
    fn identity_reaches_every_child_process() {
        let identity = AgeIdentity { path: "-".into(), content: "KEY\n".repeat(50_000).into() };
        for _ in 0..2 {
            let pipe = identity.pipe().unwrap();
            let output = Command::new("cat").arg(format!("/dev/fd/{}", pipe.as_raw_fd())).output().unwrap();
            assert_eq!(identity.content, output.stdout);
        }
    }

    #[test]
    fn secret_key_in_place_of_its_file_is_not_repeated() {
        let failure = AgeIdentity::read(Path::new("AGE-SECRET-KEY-1QQQ")).map(drop).unwrap_err();
        assert!(!failure.line.contains("QQQ"), "{failure}");
    }
}
