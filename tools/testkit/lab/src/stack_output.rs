//! Copies the output of the stacks to their output files and to the nodes' logs.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::{ioctl_fionbio, ioctl_fionread};
use rustix::pipe::{PipeFlags, pipe_with};
use uo2cb_process::spawn;
use uo2cb_sys::error::CommandError;
use uo2cb_sys::procfs::fd_path;

use crate::LabDir;
use crate::output_log::LoggedOutput;
use crate::tail_file::TailFile;

/// The open output pipes of one lab. Each belongs to a thread that copies from it.
#[derive(Clone, Default)]
pub struct OutputPipes(Arc<Mutex<Vec<Weak<Mutex<Copier>>>>>);

/// The output of one command.
#[derive(Clone)]
pub(crate) struct Output(Arc<Mutex<Copier>>);

impl Output {
    /// Quotes the end of what the command has printed so far.
    pub(crate) fn last_lines(&self) -> String {
        let mut copier = self.0.lock();
        copier.copy_available();
        copier.output.last_lines()
    }

    /// Returns another write end of the pipe, if processes of the command still hold it open.
    pub(crate) fn reopen(&self) -> Option<OwnedFd> {
        let copier = self.0.lock();
        let writer = copier.is_open.then(|| File::options().write(true).open(fd_path(&*copier.pipe)));
        Some(writer?.ok()?.into())
    }
}

struct Copier {
    pipe: Arc<File>,
    /// Reads from `pipe`.
    output: LoggedOutput<Arc<File>>,
    file: Option<TailFile>,
    /// Whether the thread will go on copying.
    is_open: bool,
}

impl OutputPipes {
    /// Returns the write end of a new pipe, whose data goes to the log of `node`, and to `path`.
    pub(crate) fn open(&self, lab: &Path, node: u8, path: Option<&Path>) -> io::Result<(OwnedFd, Output)> {
        let (reader, writer) = pipe_with(PipeFlags::CLOEXEC)?;
        ioctl_fionbio(&reader, true)?;
        let pipe = Arc::new(File::from(reader));

        let failed = |error: CommandError| io::Error::other(error.message);
        let lab_dir = LabDir::open(lab).map_err(failed)?;
        let output = LoggedOutput::new(Arc::clone(&pipe), &lab_dir, node).map_err(failed)?;
        let file = path.map(TailFile::open).transpose()?;
        let copier = Arc::new(Mutex::new(Copier { pipe: Arc::clone(&pipe), output, file, is_open: true }));
        let output = Output(Arc::clone(&copier));

        let mut copiers = self.0.lock();
        copiers.retain(|copier| copier.strong_count() > 0);
        copiers.push(Arc::downgrade(&copier));

        let copy_until_closed = move || {
            while copier.lock().copy_available() {
                let _ = poll(&mut [PollFd::new(&pipe, PollFlags::IN)], None);
            }
        };
        spawn("output", copy_until_closed).map_err(failed)?;
        Ok((writer, output))
    }

    /// Returns once all that the stacks have printed so far is in the files. Joining the threads would not do, because
    /// a stack may still be running.
    pub fn flush(&self) {
        for copier in self.0.lock().iter().filter_map(Weak::upgrade) {
            let mut copier = copier.lock();
            copier.copy_available();
            // If the pipe has been closed, this logs a last line that has no newline.
            copier.copy_available();
        }
    }
}

impl Copier {
    /// Copies what the pipe holds now. Returns false once it is empty and all writers have closed it.
    fn copy_available(&mut self) -> bool {
        let available = ioctl_fionread(&self.pipe).unwrap_or(0);
        let mut buffer = vec![0; available as usize + 1];
        let Ok(count) = self.output.read(&mut buffer) else { return true };

        // On a full disk, keep reading, so that the stack does not get SIGPIPE.
        if let Some(file) = &mut self.file {
            let _ = file.write_all(&buffer[..count]);
        }
        self.is_open = count > 0;
        self.is_open
    }
}
