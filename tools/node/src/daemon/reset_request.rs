//! Passes `reset` requests from the control server, which must not block, to the thread that owns the node.

use crossbeam_channel::Sender;

/// Receives the result of a reset.
pub(crate) type ResetReply = Box<dyn FnOnce(Result<(), String>) + Send>;

/// How a node treats `reset` requests.
#[derive(Clone, Debug)]
pub(crate) enum ResetPolicy {
    Accept(Sender<ResetReply>),
    /// The text completes the sentence "cannot reset a node that".
    Refuse(&'static str),
}

impl Default for ResetPolicy {
    fn default() -> Self {
        Self::Refuse("is embedded in a program; start a new node instead")
    }
}

impl ResetPolicy {
    pub(crate) fn submit(&self, reply: ResetReply) {
        match self {
            Self::Accept(requests) => {
                if let Err(unsent) = requests.send(reply) {
                    unsent.into_inner()(Err("the node is stopping".to_owned()));
                }
            }
            Self::Refuse(why) => reply(Err(format!("cannot reset a node that {why}"))),
        }
    }
}
