//! The stream between the sender and the receiver of scp: JSON records, one per line, and the data of each file.

use std::ffi::{OsStr, OsString};
use std::fs::{self, DirBuilder, File, FileTimes, Permissions};
use std::io::{self, BufRead, Read as _, Seek as _, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use uo2cb_sys::error::CommandError;

const MAX_CHUNK_SIZE: u64 = 64 << 10;
const MAX_RECORD_SIZE: u64 = 16 << 10;

/// The options of scp(1) that affect the receiver.
#[derive(Clone, Copy)]
pub struct ReceiveOptions {
    /// Whether to preserve modes and times (`-p`).
    pub preserve: bool,
    /// Whether the target must be a directory.
    pub into_directory: bool,
}

#[derive(Serialize, Deserialize)]
enum Record {
    /// Starts the stream with the number of sources.
    Sources(usize),
    /// Starts a file, which consists of `Data` records.
    File(Attributes),
    /// Starts a directory, which consists of files and directories.
    Directory(Attributes),
    /// This many bytes follow the line.
    Data(u64),
    /// Ends the innermost file or directory, or the stream.
    End,
}

#[derive(Serialize, Deserialize)]
struct Attributes {
    name: OsString,
    mode: u32,
    /// The access and modification times, relative to the epoch.
    times: [Duration; 2],
}

fn report(path: &Path, error: &io::Error) {
    CommandError::new(format!("scp: {}", CommandError::at(path, error).message)).report();
}

/// Sends files and directories, following symlinks. Returns false, after printing why, if anything was left out.
pub fn send(sources: &[OsString], recursive: bool, output: impl Write) -> bool {
    let mut sender = Sender { output, recursive, is_complete: true };
    let mut send_all = || {
        sender.write(&Record::Sources(sources.len()))?;
        sources.iter().try_for_each(|source| sender.send(source.as_ref()))?;
        sender.write(&Record::End)?;
        sender.output.flush()
    };
    let sent = send_all();
    // After a broken pipe, the receiver has printed its own error.
    if let Some(error) = sent.as_ref().err().filter(|error| error.kind() != io::ErrorKind::BrokenPipe) {
        CommandError::new(format!("scp: {error}")).report();
    }
    sent.is_ok() && sender.is_complete
}

struct Sender<W> {
    output: W,
    recursive: bool,
    is_complete: bool,
}

enum Content {
    File(File),
    Directory(Vec<fs::DirEntry>),
}

impl<W: Write> Sender<W> {
    fn write(&mut self, record: &Record) -> io::Result<()> {
        writeln!(self.output, "{}", serde_json::to_string(record)?)
    }

    fn open(&self, path: &Path) -> io::Result<(Attributes, Content)> {
        let metadata = fs::metadata(path)?;
        let content = if metadata.is_file() {
            Content::File(File::open(path)?)
        } else if !metadata.is_dir() {
            return Err(io::Error::other("not a regular file"));
        } else if self.recursive {
            Content::Directory(fs::read_dir(path)?.collect::<io::Result<_>>()?)
        } else {
            return Err(io::Error::other("is a directory; pass -r to copy it"));
        };

        // The source DIR/. stands for the content of DIR.
        let name = if path.as_os_str().as_bytes().ends_with(b"/.") { None } else { path.file_name() };
        let times = [metadata.accessed()?, metadata.modified()?];
        let attributes = Attributes {
            name: name.unwrap_or(".".as_ref()).into(),
            mode: metadata.permissions().mode() & 0o7777,
            times: times.map(|time| time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()),
        };
        Ok((attributes, content))
    }

    /// Sends a file or directory. If `path` cannot be opened, prints the reason and skips it. Fails only if
    /// the stream cannot be continued.
    fn send(&mut self, path: &Path) -> io::Result<()> {
        match self.open(path) {
            Err(error) => {
                report(path, &error);
                self.is_complete = false;
                return Ok(());
            }
            Ok((attributes, Content::Directory(entries))) => {
                self.write(&Record::Directory(attributes))?;
                entries.iter().try_for_each(|entry| self.send(&entry.path()))?;
            }
            Ok((attributes, Content::File(file))) => {
                self.write(&Record::File(attributes))?;
                let mut chunk = Vec::with_capacity(MAX_CHUNK_SIZE as usize);
                let failed = |error| io::Error::other(CommandError::at(path, error).message);
                while (&file).take(MAX_CHUNK_SIZE).read_to_end(&mut chunk).map_err(failed)? > 0 {
                    self.write(&Record::Data(chunk.len() as u64))?;
                    self.output.write_all(&chunk)?;
                    chunk.clear();
                }
            }
        }
        self.write(&Record::End)
    }
}

/// Stores the received files inside `target` if it is a directory, and otherwise as `target` itself. If
/// anything could not be stored, prints the reason and returns false.
pub fn receive(target: &Path, options: ReceiveOptions, input: impl BufRead) -> bool {
    let mut receiver = Receiver { input, preserve: options.preserve, is_complete: true };
    let mut receive_all = || {
        let Record::Sources(count) = receiver.read()? else { return Err(invalid_stream()) };
        let is_directory = target.is_dir();
        if !is_directory && (options.into_directory || count > 1) {
            return Err(io::Error::other("the target of several sources must be an existing directory"));
        }
        receiver.receive_entries(target, is_directory)
    };
    receive_all().inspect_err(|error| report(target, error)).is_ok() && receiver.is_complete
}

fn invalid_stream() -> io::Error {
    io::Error::other("the transfer was interrupted")
}

struct Receiver<R> {
    input: R,
    preserve: bool,
    is_complete: bool,
}

/// An error from any of these methods means that the stream cannot be continued.
impl<R: BufRead> Receiver<R> {
    fn read(&mut self) -> io::Result<Record> {
        let mut line = Vec::new();
        (&mut self.input).take(MAX_RECORD_SIZE).read_until(b'\n', &mut line)?;
        serde_json::from_slice(&line).map_err(|_| invalid_stream())
    }

    /// Receives files and directories up to the next `End`. Stores them inside the directory `target` if
    /// `is_inside` is set, and otherwise as `target` itself.
    fn receive_entries(&mut self, target: &Path, is_inside: bool) -> io::Result<()> {
        let path = |name: &OsStr| {
            if name == ".." || name.as_bytes().contains(&b'/') {
                return Err(invalid_stream());
            }
            Ok(if is_inside { target.join(name) } else { target.to_owned() })
        };

        loop {
            match self.read()? {
                Record::File(attributes) => self.receive_file(&path(&attributes.name)?, &attributes)?,
                Record::Directory(attributes) => {
                    self.receive_directory(&path(&attributes.name)?, &attributes)?
                }
                Record::End => return Ok(()),
                Record::Sources(_) | Record::Data(_) => return Err(invalid_stream()),
            }
        }
    }

    fn receive_directory(&mut self, path: &Path, attributes: &Attributes) -> io::Result<()> {
        if !path.is_dir() {
            // The owner must be able to fill the directory.
            DirBuilder::new().mode(attributes.mode & 0o777 | 0o700).create(path)?;
        }
        self.receive_entries(path, true)?;
        let finished = File::open(path).and_then(|directory| self.apply(attributes, &directory));
        self.check(path, finished);
        Ok(())
    }

    fn receive_file(&mut self, path: &Path, attributes: &Attributes) -> io::Result<()> {
        // Truncate the file only after writing it. On a shared file system, the sender may be reading this
        // very file.
        let mut file =
            File::options().write(true).create(true).truncate(false).mode(attributes.mode & 0o777).open(path);
        loop {
            let mut chunk = match self.read()? {
                Record::Data(size @ ..=MAX_CHUNK_SIZE) => vec![0; size as usize],
                Record::End => break,
                _ => return Err(invalid_stream()),
            };
            self.input.read_exact(&mut chunk).map_err(|_| invalid_stream())?;
            file = file.and_then(|mut file| file.write_all(&chunk).map(|()| file));
        }

        let finish = |mut file: File| {
            // The target may be a device, such as /dev/null.
            if file.metadata()?.is_file() {
                let size = file.stream_position()?;
                file.set_len(size)?;
                self.apply(attributes, &file)?;
            }
            Ok(())
        };
        let finished = file.and_then(finish);
        self.check(path, finished);
        Ok(())
    }

    fn apply(&self, attributes: &Attributes, file: &File) -> io::Result<()> {
        if !self.preserve {
            return Ok(());
        }
        let time =
            |at: usize| SystemTime::UNIX_EPOCH.checked_add(attributes.times[at]).ok_or_else(invalid_stream);
        file.set_permissions(Permissions::from_mode(attributes.mode))?;
        file.set_times(FileTimes::new().set_accessed(time(0)?).set_modified(time(1)?))
    }

    fn check(&mut self, path: &Path, result: io::Result<()>) {
        if let Err(error) = result {
            report(path, &error);
            self.is_complete = false;
        }
    }
}
