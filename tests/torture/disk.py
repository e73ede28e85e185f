"""A node's disk: ext4 on a loop device, which can lose its power and run out of space."""

import errno
import fcntl
import os
import struct
import subprocess
import time
from pathlib import Path

# The image is sparse. A node takes a quarter of this size as its default memory target, which suffices
# for one shard.
SIZE_BYTES = 768 << 20
EXT4_IOC_SHUTDOWN = 0x8004587D
EXT4_GOING_FLAGS_NOLOGFLUSH = 2
ATTEMPTS_MAX = 100
CONTROL_ATTEMPTS = 3


def run_patiently(*command: str | Path) -> None:
    """Repeats a command that fails while a device is busy, or while another run takes the same one."""
    for _ in range(ATTEMPTS_MAX):
        result = subprocess.run(command, capture_output=True, text=True)
        if result.returncode == 0:
            return
        time.sleep(0.1)
    raise RuntimeError(f"{command} failed: {result.stderr}")


class Disk:
    def __init__(self, root: Path, shards: int = 1) -> None:
        self.root = root
        self.image = root.with_suffix(".image")
        self.filler = root / "filler"
        root.mkdir()
        with self.image.open("wb") as image:
            image.truncate(SIZE_BYTES * shards)
        subprocess.run(["mkfs.ext4", "-q", "-m", "0", "-b", "4096", "-N", "8192", self.image], check=True)
        self.mount()

    def mount(self) -> None:
        # The loop device is released with its mount. `discard` keeps the image small.
        run_patiently("mount", "-o", "loop,discard,noinit_itable", self.image, self.root)

    def cut_power(self) -> None:
        """Stops all writes to the device, without flushing the data or the journal."""
        root = os.open(self.root, os.O_RDONLY)
        try:
            fcntl.ioctl(root, EXT4_IOC_SHUTDOWN, struct.pack("I", EXT4_GOING_FLAGS_NOLOGFLUSH))
        finally:
            os.close(root)

    def restore_power(self) -> None:
        """Drops the page cache, and replays the journal. No process may have a file open."""
        run_patiently("umount", self.root)
        self.mount()

    def fill(self, free_bytes: int) -> None:
        """Takes all space but `free_bytes`, as another program would."""
        with self.filler.open("ab") as filler:
            status = os.statvfs(self.root)
            excess = status.f_bavail * status.f_frsize - free_bytes
            try:
                if excess > 0:
                    os.posix_fallocate(filler.fileno(), filler.tell(), excess)
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise

    def free(self) -> None:
        self.filler.unlink(missing_ok=True)
        # Otherwise a power failure could bring the filler back.
        sync_directory(self.root)

    def sync(self) -> None:
        subprocess.run(["sync", "--file-system", self.root], check=True)

    def destroy(self) -> None:
        run_patiently("umount", self.root)
        self.image.unlink()


def sync_directory(path: Path) -> None:
    directory = os.open(path, os.O_RDONLY)
    try:
        os.fsync(directory)
    finally:
        os.close(directory)


def check_power_failure(root: Path) -> None:
    """The control for power failures: synced data stays, and both an unsynced file and overwrite vanish."""
    disk = Disk(root)
    try:
        # Another program's `sync` can flush the data by chance, so one loss is proof enough.
        assert any(loses_unsynced_data(disk) for _ in range(CONTROL_ATTEMPTS)), "unsynced data has survived"
    finally:
        disk.destroy()


def loses_unsynced_data(disk: Disk) -> bool:
    old = disk.root / "old"
    new = disk.root / "new"
    new.unlink(missing_ok=True)
    with old.open("wb", buffering=0) as file:
        file.write(b"synced")
        os.fsync(file.fileno())
        sync_directory(disk.root)
        os.pwrite(file.fileno(), b"cached", 0)
    new.write_bytes(b"cached")
    disk.cut_power()
    disk.restore_power()
    assert old.read_bytes() in (b"synced", b"cached"), "synced data has vanished"
    return old.read_bytes() == b"synced" and not (new.exists() and new.read_bytes())
