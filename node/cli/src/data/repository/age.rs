//! Encrypts and decrypts through the `age` program. The `age` crate would add about 80 dependencies.

use crate::failure::Failure;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

/// The time limit for one segment. A plugin may wait for a key service.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Encrypts `plain`, so that each of the recipients can decrypt it.
pub async fn encrypt(plain: &[u8], recipients: &[String]) -> Result<Vec<u8>, Failure> {
    let mut command = Command::new("age");
    for recipient in recipients {
        // age would repeat it in its error message.
        if recipient.contains("AGE-SECRET-KEY-") {
            return Err(Failure::usage("--recipient is a secret key; `age-keygen -y` prints its public key"));
        }
        command.arg("--recipient").arg(recipient);
    }
    run(command, plain, "check --recipient").await.map_err(|failure| failure.at("cannot encrypt"))
}

pub(super) async fn decrypt(encrypted: &[u8], identities: &[PathBuf]) -> Result<Vec<u8>, Failure> {
    if identities.is_empty() {
        return Err(Failure::usage("it is encrypted; name the file of its secret key with --identity"));
    }
    let mut command = Command::new("age");
    command.arg("--decrypt");
    for identity in identities {
        command.arg("--identity").arg(identity);
    }
    let advice = "pass the --identity of a recipient that it was written for";
    run(command, encrypted, advice).await.map_err(|failure| failure.at("cannot decrypt"))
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
