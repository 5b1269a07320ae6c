//! Walks a path one component at a time. This module implements the kernel's rules for following symlinks.
//! Each [`Walker`] decides how to handle directories, mounts and errors.

use std::borrow::Cow;

use rustix::io::Errno;

use super::PATH_MAX;

/// The maximum number of symlinks that the kernel follows in one path.
const MAX_LINKS: u32 = 40;

/// Looks up the components of a path for [`follow`].
pub trait Walker {
    /// A position in the file system, usually a directory.
    type Place;
    /// The error that stops the walk.
    type Stop;

    /// Returns the root directory, where an absolute symlink restarts the walk.
    fn root(&mut self) -> Result<Self::Place, Self::Stop>;

    /// Looks up the component `name`, which may be `.` or `..`, in `dir`. `rest` holds the remaining
    /// components.
    fn step(
        &mut self,
        dir: Self::Place,
        name: &[u8],
        rest: &Names<'_>,
    ) -> Result<Met<Self::Place>, Self::Stop>;

    /// Returns the error that stops the walk when the symlink `name` cannot be followed.
    fn fail(&mut self, name: &[u8], errno: Errno) -> Self::Stop;
}

/// The result of looking up one component.
pub enum Met<P> {
    /// The next position of the walk.
    Place(P),
    /// A symlink. The fields are the directory that contains the symlink, and the symlink's target.
    Link(P, Vec<u8>),
    /// The object that a /proc magic link refers to, regardless of the link's text.
    Jump(P),
    /// The walk ends at this position, and any remaining components are ignored.
    End(P),
}

/// Resolves `path`, starting at `current`.
pub fn follow<W: Walker>(walker: &mut W, mut current: W::Place, path: &[u8]) -> Result<W::Place, W::Stop> {
    let mut names = Names::new(path);
    let mut links = 0;
    while let Some(name) = names.next() {
        let step = walker.step(current, &name, &names)?;
        if matches!(step, Met::Link(..) | Met::Jump(_)) {
            links += 1;
        }
        if links > MAX_LINKS {
            return Err(walker.fail(&name, Errno::LOOP));
        }

        current = match step {
            Met::Place(next) | Met::Jump(next) => next,
            Met::End(last) => return Ok(last),
            Met::Link(_, body) if body.is_empty() => return Err(walker.fail(&name, Errno::NOENT)),
            Met::Link(_, body) if body.len() >= PATH_MAX => {
                return Err(walker.fail(&name, Errno::NAMETOOLONG));
            }
            Met::Link(dir, body) => {
                let start = if body[0] == b'/' { walker.root()? } else { dir };
                names.insert(body);
                start
            }
        };
    }
    Ok(current)
}

/// An iterator over the components of a path. When the walk meets a symlink, it inserts the symlink's target
/// before the remaining components.
#[derive(Clone)]
pub struct Names<'a> {
    /// A stack of paths, each with the number of bytes already consumed. The top one is walked first.
    stack: Vec<(Cow<'a, [u8]>, usize)>,
}

impl<'a> Names<'a> {
    /// The components of a path.
    #[must_use]
    pub fn new(path: &'a [u8]) -> Self {
        Self { stack: vec![(Cow::Borrowed(path), 0)] }
    }

    fn insert(&mut self, body: Vec<u8>) {
        self.stack.push((Cow::Owned(body), 0));
    }
}

impl<'a> Iterator for Names<'a> {
    type Item = Cow<'a, [u8]>;

    /// Returns the next component, which is never empty.
    fn next(&mut self) -> Option<Self::Item> {
        while let Some((text, consumed)) = self.stack.last_mut() {
            let rest = &text[*consumed..];
            let Some(start) = rest.iter().position(|&byte| byte != b'/') else {
                self.stack.pop();
                continue;
            };
            let start = *consumed + start;
            let length = text[start..].iter().position(|&byte| byte == b'/').unwrap_or(text.len() - start);
            *consumed = start + length;
            return Some(match text {
                Cow::Borrowed(text) => Cow::Borrowed(&text[start..start + length]),
                Cow::Owned(text) => Cow::Owned(text[start..start + length].to_vec()),
            });
        }
        None
    }
}
