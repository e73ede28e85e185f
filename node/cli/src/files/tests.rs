//! A replaced file keeps its readers. Only root can run the checks of other users' files.

use super::*;
use rustix::fs::{XattrFlags, setxattr};
use std::os::unix::fs::{chown, lchown, symlink};

const NODE: u32 = 7400;

fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

fn create(path: &Path, mode: u32) {
    fs::write(path, "old").unwrap();
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

fn mode_of(path: &Path) -> u32 {
    fs::metadata(path).unwrap().mode() & 0o777
}

#[test]
fn replacement_keeps_the_owner_and_the_mode() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("n1.pem");
    for mode in [0o400, 0o640, 0o666] {
        create(&path, mode);
        if is_root() {
            chown(&path, Some(NODE), Some(NODE + 1)).unwrap();
        }
        let before = FileAccess::of(&path).unwrap();
        replace(&path, b"public").unwrap();
        assert_eq!(FileAccess::of(&path).unwrap(), before);
        replace_private(&path, b"private", None).unwrap();
        assert_eq!(FileAccess::of(&path).unwrap(), before);
        assert_eq!(fs::read(&path).unwrap(), b"private");
        fs::remove_file(&path).unwrap();
    }
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0, "a temporary file is left");
}

#[test]
fn new_private_files_and_secrets_are_closed_to_other_users() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("secrets.json");
    replace_private(&path, b"key", None).unwrap();
    assert_eq!(mode_of(&path), 0o600);
    create(&path, 0o644);
    replace_secret(&path, b"key").unwrap();
    assert_eq!(mode_of(&path), 0o640);
}

#[test]
fn secret_is_not_given_to_the_user_who_planted_its_file() {
    let directory = tempfile::tempdir().unwrap();
    fs::set_permissions(directory.path(), Permissions::from_mode(0o1777)).unwrap();
    let path = directory.path().join("secrets.json");
    create(&path, 0o600);
    replace_secret(&path, b"own").unwrap();
    if is_root() {
        chown(&path, Some(NODE), None).unwrap();
        let error = replace_secret(&path, b"key").unwrap_err();
        assert!(format!("{error:#}").contains("belongs to user 7400"), "{error:#}");
        assert!(copy_secret_access(&path, &tempfile::tempfile().unwrap()).is_err());
    }
    assert_eq!(fs::read(&path).unwrap(), b"own");
}

#[test]
fn given_owner_applies_to_new_and_existing_files() {
    let directory = tempfile::tempdir().unwrap();
    let existing = directory.path().join("node.pem");
    create(&existing, 0o640);
    for (path, mode) in [(existing, 0o640), (directory.path().join("node.key"), 0o600)] {
        let result = replace_private(&path, b"new", Some((NODE, NODE + 1)));
        assert_eq!(result.is_ok(), is_root());
        if is_root() {
            let metadata = fs::metadata(&path).unwrap();
            assert_eq!([metadata.uid(), metadata.gid(), mode_of(&path)], [NODE, NODE + 1, mode]);
        }
    }
}

#[test]
fn replacement_keeps_the_acl() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("n1.pem");
    create(&path, 0o600);
    // The result of `setfacl -m u:7400:r`: a version, then each entry's tag, permissions and ID.
    let mut acl = 2_u32.to_le_bytes().to_vec();
    for (tag, permissions, id) in [(1_u16, 6_u16, !0), (2, 4, NODE), (4, 0, !0), (16, 4, !0), (32, 0, !0)] {
        acl.extend([&tag.to_le_bytes()[..], &permissions.to_le_bytes(), &id.to_le_bytes()].concat());
    }
    if let Err(error) = setxattr(&path, access::ACL, &acl, XattrFlags::empty()) {
        return eprintln!("skipped: the file system has no ACLs: {error}");
    }
    replace(&path, b"new").unwrap();
    let mut kept = vec![0; acl.len()];
    rustix::fs::getxattr(&path, access::ACL, kept.as_mut_slice()).unwrap();
    assert_eq!(kept, acl);
}

#[test]
fn link_stays_unless_another_user_could_have_planted_it() {
    let directory = tempfile::tempdir().unwrap();
    let target = directory.path().join("target");
    let link = directory.path().join("n1.pem");
    create(&target, 0o640);
    symlink("target", &link).unwrap();
    replace(&link, b"new").unwrap();
    assert!(link.is_symlink());
    if is_root() {
        lchown(&link, Some(NODE), None).unwrap();
        let error = replace(&link, b"redirected").unwrap_err();
        assert!(format!("{error:#}").contains("symbolic link of user 7400"), "{error:#}");
    }
    assert_eq!(fs::read(&target).unwrap(), b"new");
}

#[test]
fn neighbours_and_special_files_are_left_alone() {
    let directory = tempfile::tempdir().unwrap();
    let neighbour = directory.path().join("n1.new");
    create(&neighbour, 0o644);
    replace(&directory.path().join("n1.pem"), b"new").unwrap();
    assert_eq!(fs::read(&neighbour).unwrap(), b"old");
    let socket = directory.path().join("socket");
    let _listener = std::os::unix::net::UnixListener::bind(&socket).unwrap();
    let error = replace(&socket, b"new").unwrap_err();
    assert!(format!("{error:#}").contains("not a regular file"), "{error:#}");
}
