//! The messages that group members exchange, and their wire format.

use super::{FencePolicy, Incarnation, Ring};

/// The first byte of each message. Messages with another version are ignored, so their sender is never
/// linked.
const VERSION: u8 = 1;
/// The maximum length of a list of incarnations in a message. A message with a longer list is ignored.
pub(super) const MAX_INCARNATIONS: usize = 4096;

/// A message to the group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Message {
    /// The sender's view of the group.
    View(View),
    /// The fence of this incarnation is confirmed. The flag says whether the sender already knew that the
    /// incarnation was dead.
    Fenced(Incarnation, bool),
    /// A message from the sender to itself. Its delivery proves that the cluster engine is working.
    Echo(u64),
}

/// A member's view of the group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct View {
    /// The ring in which the view was sent.
    pub ring: Ring,
    /// The sender's incarnation number.
    pub number: u64,
    /// The sender's policy for removing the links of dead nodes.
    pub fence: FencePolicy,
    /// The sender's links and their states.
    pub links: Vec<(Incarnation, ReportedLink)>,
    /// The incarnations that the sender considers dead, whether or not it has a link for them.
    pub dead: Vec<Incarnation>,
}

/// The state of a link on the node that sends the view.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReportedLink {
    /// The node is alive, and the link is being created. A sender that vouches for nobody reports its own link so too.
    Asked,
    /// The node is alive, the link exists, and every consumer on the sender's node has been notified.
    Up,
    /// The node is dead, and its fence is not yet confirmed.
    Unfenced,
}

impl View {
    pub(super) fn link_state(&self, incarnation: Incarnation) -> Option<ReportedLink> {
        self.links.iter().find(|(linked, _)| *linked == incarnation).map(|(_, state)| *state)
    }
}

impl Message {
    /// Encodes the message. Numbers are little-endian, and lists are prefixed with their length.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::from([VERSION]);
        match self {
            Self::View(view) => {
                out.push(0);
                out.extend(view.ring.node.to_le_bytes());
                out.extend(view.ring.seq.to_le_bytes());
                out.extend(view.number.to_le_bytes());
                out.extend(view.fence.to_millis().to_le_bytes());

                out.extend((view.links.len() as u32).to_le_bytes());
                for (incarnation, state) in &view.links {
                    write_incarnation(&mut out, incarnation);
                    out.push(*state as u8);
                }

                out.extend((view.dead.len() as u32).to_le_bytes());
                for dead in &view.dead {
                    write_incarnation(&mut out, dead);
                }
            }
            Self::Fenced(incarnation, dead) => {
                out.extend([1, u8::from(*dead)]);
                write_incarnation(&mut out, incarnation);
            }
            Self::Echo(number) => {
                out.push(2);
                out.extend(number.to_le_bytes());
            }
        }
        out
    }

    /// Decodes a message, or returns `None` if the bytes are not a valid message.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut rest = bytes;
        let [VERSION, kind] = take(&mut rest)? else { return None };

        let message = match kind {
            0 => Self::View(View {
                ring: Ring { node: u32::from_le_bytes(take(&mut rest)?), seq: read_u64(&mut rest)? },
                number: read_u64(&mut rest)?,
                fence: FencePolicy::from_millis(read_u64(&mut rest)?),
                links: read_list(&mut rest, |rest| Some((read_incarnation(rest)?, read_link_state(rest)?)))?,
                dead: read_list(&mut rest, read_incarnation)?,
            }),
            1 => {
                let [dead] = take(&mut rest)?;
                Self::Fenced(read_incarnation(&mut rest)?, dead != 0)
            }
            2 => Self::Echo(read_u64(&mut rest)?),
            _ => return None,
        };
        rest.is_empty().then_some(message)
    }
}

fn write_incarnation(out: &mut Vec<u8>, incarnation: &Incarnation) {
    out.extend(incarnation.node.to_le_bytes());
    out.extend(incarnation.number.to_le_bytes());
}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    let (first, more) = rest.split_first_chunk()?;
    *rest = more;
    Some(*first)
}

fn read_u64(rest: &mut &[u8]) -> Option<u64> {
    Some(u64::from_le_bytes(take(rest)?))
}

fn read_incarnation(rest: &mut &[u8]) -> Option<Incarnation> {
    Some(Incarnation { node: u32::from_le_bytes(take(rest)?), number: read_u64(rest)? })
}

fn read_link_state(rest: &mut &[u8]) -> Option<ReportedLink> {
    let [state] = take(rest)?;
    [ReportedLink::Asked, ReportedLink::Up, ReportedLink::Unfenced].get(usize::from(state)).copied()
}

fn read_list<T>(rest: &mut &[u8], read_item: impl Fn(&mut &[u8]) -> Option<T>) -> Option<Vec<T>> {
    let count = u32::from_le_bytes(take(rest)?) as usize;
    if count > MAX_INCARNATIONS {
        return None;
    }

    let mut list = Vec::new();
    for _ in 0..count {
        list.push(read_item(rest)?);
    }
    Some(list)
}
