//! Probe operations for stat(2) and statfs(2). Their results omit values that vary between runs.

use rustix::fs::{self, AtFlags, CWD, Stat, StatFs};
use rustix::time::{ClockId, clock_gettime};

use super::args::Args;
use super::{Failure, OpResult, Probe};

/// The timestamps of an object, in nanoseconds.
#[derive(Clone, Copy)]
pub(super) struct Times {
    access: i128,
    modify: i128,
    change: i128,
}

impl Probe {
    /// Passes unknown verbs on to `listing_verb`.
    pub(super) fn status_verb(&mut self, verb: &str, args: &mut Args<'_>) -> OpResult {
        match verb {
            "stat" => Ok(describe(&stat(args, AtFlags::empty())?)),
            "lstat" => Ok(describe(&stat(args, AtFlags::SYMLINK_NOFOLLOW)?)),
            "mark" => self.mark(args),
            "times" => self.times(args, AtFlags::empty()),
            "ltimes" => self.times(args, AtFlags::SYMLINK_NOFOLLOW),
            "atimes" => atimes(args),
            "statfs" => {
                let StatFs {
                    f_bsize,
                    f_frsize,
                    f_blocks,
                    f_bfree,
                    f_bavail,
                    f_files,
                    f_ffree,
                    f_namelen,
                    ..
                } = fs::statfs(args.path()?)?;
                Ok(format!(
                    "bsize={f_bsize} frsize={f_frsize} blocks={f_blocks} bfree={f_bfree} bavail={f_bavail} \
                     files={f_files} ffree={f_ffree} namelen={f_namelen}"
                ))
            }
            "fstype" => Ok(format!("{:x}", fs::statfs(args.path()?)?.f_type)),
            "fsflags" => Ok(format!("{:x}", fs::statfs(args.path()?)?.f_flags)),
            _ => self.listing_verb(verb, args),
        }
    }

    /// `mark NAME PATH`: records the timestamps of an object. Then waits for the coarse clock to tick, so
    /// that a later change gets a different timestamp.
    fn mark(&mut self, args: &mut Args<'_>) -> OpResult {
        let name = args.token()?;
        let times = Times::of(&stat(args, AtFlags::SYMLINK_NOFOLLOW)?);
        self.marks.insert(name.to_owned(), times);
        let start = clock_gettime(ClockId::RealtimeCoarse);
        while clock_gettime(ClockId::RealtimeCoarse) == start {
            std::thread::yield_now();
        }
        Ok(String::new())
    }

    /// `times PATH [MARK]`: compares the object's mtime with its ctime. With MARK, also compares each
    /// timestamp with the value that `mark` recorded under that name.
    fn times(&mut self, args: &mut Args<'_>, how: AtFlags) -> OpResult {
        let times = Times::of(&stat(args, how)?);
        let mut result = format!("m{}c", relation(times.modify, times.change));
        if let Some(name) = args.optional() {
            let mark = self.marks.get(name).ok_or(Failure::Invalid)?;
            let modify = relation(mark.modify, times.modify);
            let change = relation(mark.change, times.change);
            result.push_str(&format!(" m:{modify} c:{change}"));
        }
        Ok(result)
    }
}

impl Times {
    fn of(stat: &Stat) -> Self {
        let join =
            |seconds: i64, nanoseconds: u64| i128::from(seconds) * 1_000_000_000 + i128::from(nanoseconds);
        Self {
            access: join(stat.st_atime, stat.st_atime_nsec),
            modify: join(stat.st_mtime, stat.st_mtime_nsec),
            change: join(stat.st_ctime, stat.st_ctime_nsec),
        }
    }
}

fn relation(left: i128, right: i128) -> char {
    match left.cmp(&right) {
        std::cmp::Ordering::Less => '<',
        std::cmp::Ordering::Equal => '=',
        std::cmp::Ordering::Greater => '>',
    }
}

/// `atimes PATH`: returns atime and mtime in seconds if they were set explicitly, or `now` if they came from
/// the clock.
fn atimes(args: &mut Args<'_>) -> OpResult {
    let times = Times::of(&stat(args, AtFlags::SYMLINK_NOFOLLOW)?);
    let show = |time: i128| match time / 1_000_000_000 {
        seconds if seconds < 1_000_000_000 => seconds.to_string(),
        _ => "now".to_owned(),
    };
    Ok(format!("{} {}", show(times.access), show(times.modify)))
}

fn stat(args: &mut Args<'_>, how: AtFlags) -> Result<Stat, Failure> {
    Ok(fs::statat(CWD, args.path()?, how)?)
}

pub(super) fn describe(stat: &Stat) -> String {
    format!(
        "{:06o} {} {} {} {} {} {}",
        stat.st_mode, stat.st_nlink, stat.st_size, stat.st_blocks, stat.st_blksize, stat.st_uid, stat.st_gid
    )
}
