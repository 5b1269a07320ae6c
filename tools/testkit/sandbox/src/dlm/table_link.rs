//! A sandbox's connection to its lock table.

use std::collections::HashMap;
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::thread;

use parking_lot::Mutex;
use uo2cb_process::json_line;

use super::table::{Answer, Request, SOCKET, Table};
use crate::paths::RUNTIME_DIR;

type Callback = Box<dyn FnOnce(Answer) + Send>;

#[derive(Clone)]
pub(super) struct TableLink {
    /// The table, and the number of the last request.
    table: Arc<Mutex<(Place, u64)>>,
    /// The unanswered requests. `None` once the lab has closed the connection.
    callbacks: Arc<Mutex<Option<HashMap<u64, Callback>>>>,
}

enum Place {
    Own(Box<Table>),
    Lab(UnixStream),
}

impl TableLink {
    fn new(place: Place) -> Self {
        Self {
            table: Arc::new(Mutex::new((place, 0))),
            callbacks: Arc::new(Mutex::new(Some(HashMap::new()))),
        }
    }

    /// A table that only this sandbox uses.
    pub(super) fn own() -> Self {
        Self::new(Place::Own(Box::default()))
    }

    /// Connects to the table of the lab, in which this node has the number `node`.
    pub(super) fn to_lab(node: u8) -> io::Result<Self> {
        let mut socket = UnixStream::connect(Path::new(RUNTIME_DIR).join(SOCKET))?;
        socket.write_all(json_line(&node).as_bytes())?;
        let mut lines = BufReader::new(socket.try_clone()?).lines();
        lines.next().ok_or(io::ErrorKind::ConnectionReset)??;

        let link = Self::new(Place::Lab(socket));
        let receiver = link.clone();
        thread::Builder::new().name("dlm-answers".into()).spawn(move || {
            for (number, answer) in lines.map_while(|line| serde_json::from_str(&line.ok()?).ok()) {
                receiver.deliver(number, answer);
            }
            let unanswered = receiver.callbacks.lock().take();
            unanswered.into_iter().flatten().for_each(|(_, callback)| callback(Err(libc::EIO)));
        })?;
        Ok(link)
    }

    /// Sends a request, and returns its number. `callback` runs on any thread, and must not use the link.
    pub(super) fn send(&self, request: Request, callback: impl FnOnce(Answer) + Send + 'static) -> u64 {
        let (place, number) = &mut *self.table.lock();
        *number += 1;
        match &mut *self.callbacks.lock() {
            Some(callbacks) => drop(callbacks.insert(*number, Box::new(callback))),
            None => callback(Err(libc::EIO)),
        }

        match place {
            Place::Own(table) => {
                table.request(0, *number, request);
                table.take_answers().into_iter().for_each(|(_, number, answer)| self.deliver(number, answer));
            }
            Place::Lab(socket) => {
                if socket.write_all(json_line(&(*number, request)).as_bytes()).is_err() {
                    self.deliver(*number, Err(libc::EIO));
                }
            }
        }
        *number
    }

    /// Sends a request that does not wait for a lock, and returns its answer.
    pub(super) fn ask(&self, request: Request) -> Answer {
        let (sender, receiver) = mpsc::channel();
        self.send(request, move |answer| drop(sender.send(answer)));
        receiver.recv().unwrap_or(Err(libc::EIO))
    }

    fn deliver(&self, number: u64, answer: Answer) {
        let callback = self.callbacks.lock().as_mut().and_then(|callbacks| callbacks.remove(&number));
        if let Some(callback) = callback {
            callback(answer);
        }
    }
}
