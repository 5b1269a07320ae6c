//! What the members' views prove: which nodes are up, and whether any member can have evicted this node.

use super::{Group, Link};
use crate::membership::{Incarnation, Member, ReportedLink, View};

impl Group {
    /// Whether the ring is quorate and every member has sent its view in it.
    pub(super) fn has_all_views(&self) -> bool {
        self.has_established_views() && self.newcomers.is_empty()
    }

    /// Like `has_all_views`, but does not require a view from `newcomers`, because they cannot have evicted
    /// this node.
    pub(super) fn has_established_views(&self) -> bool {
        self.all_established_current(|_| false)
    }

    /// Whether the ring is quorate and no member can have evicted this node. Every member except the
    /// newcomers must meet one of these conditions:
    ///
    /// - It has sent its view in this ring. An eviction would have shown in that view.
    /// - It has stayed in the same ring as this node since its last view.
    pub(super) fn is_surely_not_evicted(&self) -> bool {
        self.all_established_current(|member| self.never_separated.contains(member))
    }

    fn all_established_current(&self, is_exempt: impl Fn(&Member) -> bool) -> bool {
        let Some((ring, true)) = self.ring() else { return false };
        let mut established = self.members.iter().filter(|(member, _)| !self.newcomers.contains(member));
        self.members.contains_key(&self.own)
            && established.all(|(member, view)| {
                view.as_ref().is_some_and(|view| view.ring == ring || is_exempt(member))
            })
    }

    /// Whether the linked incarnation is still a member.
    pub(super) fn is_in_group(&self, link: &Link) -> bool {
        // The pid may have been reused by a new incarnation, so compare the number in the member's view.
        let view = self.members.get(&Member { node: link.incarnation.node, pid: link.pid });
        view.is_some_and(|view| view.as_ref().is_none_or(|view| view.number == link.incarnation.number))
    }

    pub(super) fn is_up_in(&self, view: &View) -> bool {
        view.link_state(self.incarnation) == Some(ReportedLink::Up)
    }

    /// Whether a view from `sender` proves that this node has been fenced. A member that is up keeps its link for a
    /// dead incarnation until then. Unlike the confirmation itself, this proof outlasts a partition of any length.
    pub(super) fn is_fenced_in(&self, sender: Incarnation, view: &View) -> bool {
        view.dead.contains(&self.incarnation)
            && view.link_state(self.incarnation).is_none()
            && view.link_state(sender) == Some(ReportedLink::Up)
    }

    pub(super) fn views(&self) -> impl Iterator<Item = (Member, &View)> {
        self.members.iter().filter_map(|(member, view)| Some((*member, view.as_ref()?)))
    }

    pub(super) fn member_incarnations(&self) -> impl Iterator<Item = (Member, Incarnation)> {
        self.views().map(|(member, view)| (member, Incarnation { node: member.node, number: view.number }))
    }

    pub(super) fn views_of_up(&self) -> impl Iterator<Item = &View> {
        // A node that was partitioned may still report itself as up after the others have evicted it.
        let up = self.views().filter(|(member, view)| {
            let incarnation = Incarnation { node: member.node, number: view.number };
            view.link_state(incarnation) == Some(ReportedLink::Up) && !self.dead.contains(&incarnation)
        });
        up.map(|(_, view)| view)
    }
}
