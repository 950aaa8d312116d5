//! Path resolution.

use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::{env, fs};

/// The maximum number of symlinks to follow, as in the kernel.
const LINKS_LIMIT: usize = 40;

/// Resolves all symbolic links in a path. A missing file resolves to where it would be created, also through a dangling
/// link.
pub fn resolved(path: &Path) -> io::Result<PathBuf> {
    let parts =
        |path: &Path| -> Vec<OsString> { path.components().rev().map(|part| part.as_os_str().to_owned()).collect() };
    let mut place = if path.is_absolute() { PathBuf::new() } else { env::current_dir()? };
    let mut left = parts(path);
    let mut links = 0;
    while let Some(part) = left.pop() {
        if part == "." {
            continue;
        }
        if part == ".." {
            // The prefix contains no symlinks, so `..` can be resolved lexically.
            place.pop();
            continue;
        }
        let next = place.join(part);
        match fs::read_link(&next) {
            Ok(_) if links == LINKS_LIMIT => return Err(io::Error::other("too many links")),
            Ok(target) => {
                links += 1;
                left.extend(parts(&target));
            }
            Err(error) if is_no_link(error.kind()) => place = next,
            Err(error) => return Err(error),
        }
    }
    Ok(place)
}

fn is_no_link(error: ErrorKind) -> bool {
    matches!(error, ErrorKind::InvalidInput | ErrorKind::NotFound | ErrorKind::NotADirectory)
}

#[cfg(test)]
mod tests {
    use crate::access::{AccessPolicy, Resource};
    use rarog_testkit::{Scratch, assert_fails};
    use std::fs;
    use std::os::unix::fs::symlink;
    use std::path::Path;

    #[test]
    fn private_files_are_refused_by_any_name() {
        let scratch = Scratch::new("private");
        fs::create_dir_all(scratch.join("state/copies")).expect("create directory");
        for (target, link) in [("version-1", "key"), ("key", "alias"), ("state", "shortcut"), ("/proc/self", "own")] {
            symlink(target, scratch.join(link)).expect("a link can be made");
        }
        let policy = AccessPolicy::default().with_private([scratch.join("key"), scratch.join("state")]);
        for private in ["key", "version-1", "alias", "state/copies/new", "shortcut/x", "x/../state/x", "own/environ"] {
            assert_fails(policy.check(Resource::File(&scratch.join(private))), "programs cannot use its keys");
        }
        for open in [scratch.join("keys"), scratch.join("state-2/x"), "/dev/stdout".into()] {
            assert_eq!(policy.check(Resource::File(&open)), Ok(()), "{}", open.display());
        }
    }

    #[test]
    fn symlinks_and_dots_cannot_escape() {
        let scratch = Scratch::new("access");
        let folder = scratch.join("access");
        fs::create_dir_all(folder.join("data/sub")).expect("create directory");
        fs::write(folder.join("outside"), "").expect("it is writable");
        for (target, link) in [
            ("../outside", "data/to-a-file"),
            ("../missing", "data/to-nothing"),
            ("..", "data/up"),
            ("/", "data/root"),
            ("again", "data/again"),
            ("sub", "data/inner"),
            ("data", "way-in"),
        ] {
            symlink(target, folder.join(link)).expect("a link can be made");
        }
        let policy = AccessPolicy::new(&[folder.join("way-in")], &[], &[]).expect("it is a folder");
        let is_allowed = |path: &str| policy.check(Resource::File(&folder.join(path))).is_ok();
        for inside in
            ["data/new", "data/sub/new", "data/inner/new", "way-in/new", "data/up/data/new", "data/sub/../new"]
        {
            assert!(is_allowed(inside), "{inside}");
        }
        for outside in [
            "outside",
            "data-too",
            "data/../outside",
            "data/inner/../../outside",
            "data/to-a-file",
            "data/to-nothing",
            "data/up/outside",
            "data/root/etc/passwd",
            "data/again",
        ] {
            assert!(!is_allowed(outside), "{outside}");
        }
        assert_fails(policy.check(Resource::File(Path::new("relative"))), "the file relative is not allowed");
    }
}
