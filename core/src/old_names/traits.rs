//! The released names of trait methods.
//!
//! The engine calls only the new names. The default of each new method calls the old one, so an implementation of the
//! old names keeps working.

/// Declares the old methods of `Method`, with the defaults that apply if neither name is implemented.
macro_rules! method_defaults {
    () => {
        #[doc(hidden)]
        fn telling(&self) -> EventScope {
            EventScope::Regions
        }

        #[doc(hidden)]
        fn group(&self) -> &'static ItemType {
            static GROUP: ItemType =
                ItemType { name: "heartbeat group", makes: true, links: false, attributes: &[] };
            &GROUP
        }

        #[doc(hidden)]
        fn region(&self) -> &'static ItemType {
            static REGION: ItemType =
                ItemType { name: "region", makes: false, links: false, attributes: &[] };
            &REGION
        }

        #[doc(hidden)]
        fn detains(&mut self, _: ItemId) -> bool {
            false
        }

        #[doc(hidden)]
        fn stays(&mut self, _: ItemId) {}

        #[doc(hidden)]
        fn cancel(&mut self, _: Context<'_>, _: RequestId) {}

        #[doc(hidden)]
        fn message(&mut self, _: Context<'_>, _: ItemId, _: u16, _: NodeNum, _: &[u8]) -> i32 {
            0
        }

        #[doc(hidden)]
        fn answered(&mut self, _: Context<'_>, _: ItemId, _: u16, _: NodeNum, _: Result<i32, SendError>) {}

        #[doc(hidden)]
        fn stopping(&self) -> bool {
            false
        }

        #[doc(hidden)]
        fn timeout(&mut self, _: Context<'_>) {}

        #[doc(hidden)]
        fn good(&self) -> Option<FenceDeadlines> {
            None
        }

        #[doc(hidden)]
        fn stop_uncleanly(&mut self, _: &mut crate::Effects) {}
    };
}

/// Implements the old methods of `Method` through the new ones, for programs that wrap a built-in method.
///
/// The type must implement the new name of each forwarded method, or the two names would call each other forever.
macro_rules! forward_method {
    (properties) => {
        fn telling(&self) -> EventScope {
            self.event_scope()
        }

        fn group(&self) -> &'static ItemType {
            self.group_type()
        }

        fn region(&self) -> &'static ItemType {
            self.region_type()
        }
    };
    (disk) => {
        crate::old_names::forward_method!(properties);

        fn detains(&mut self, region: ItemId) -> bool {
            self.defer_removal(region)
        }

        fn stays(&mut self, region: ItemId) {
            self.cancel_removal(region);
        }

        fn cancel(&mut self, cx: Context<'_>, request: RequestId) {
            self.cancel_store(cx, request);
        }

        fn message(
            &mut self,
            cx: Context<'_>,
            id: ItemId,
            message: u16,
            from: NodeNum,
            payload: &[u8],
        ) -> i32 {
            self.handle_message(cx, id, message, from, payload)
        }

        fn answered(
            &mut self,
            cx: Context<'_>,
            id: ItemId,
            message: u16,
            to: NodeNum,
            result: Result<i32, SendError>,
        ) {
            self.handle_reply(cx, id, message, to, result);
        }

        fn stopping(&self) -> bool {
            self.is_stopping()
        }

        fn timeout(&mut self, cx: Context<'_>) {
            self.handle_timeout(cx);
        }

        fn good(&self) -> Option<FenceDeadlines> {
            self.fence_deadlines()
        }

        fn stop_uncleanly(&mut self, effects: &mut crate::Effects) {
            for region in self.forget_devices() {
                effects.push_action(crate::Action::Disk(region, DiskRequest::Close));
            }
        }
    };
}

/// Declares the old methods of `Subsystem`, with the defaults that apply if neither name is implemented.
macro_rules! subsystem_defaults {
    () => {
        #[doc(hidden)]
        fn make(&mut self, _: &Context<'_>, _: ItemId, _: &Name, _: ItemId) -> Result<NewDirectory, Refusal> {
            Err(Refusal::NothingMadeHere)
        }

        #[doc(hidden)]
        fn detains(&mut self, _: ItemId) -> bool {
            false
        }
    };
}

pub(crate) use {forward_method, method_defaults, subsystem_defaults};
