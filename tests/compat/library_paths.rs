//! Imports the public Rust paths that are missing from `rust-api.txt`. The imports only have to compile.

#![allow(unused_imports)]

use uo2cb::core::heartbeat::played::{DEAD_THRESHOLD, Kernel, Played, STEP};
use uo2cb::core::judge::service::{self, Breach as _, Fault, Fence as _, Instance, Judge as _, Service};
use uo2cb::core::judge::{Aim, Breach, Event, Judge, Lack, Link, Rule, Verdict};
use uo2cb::core::membership::{
    Action, Departure, Fence, Group, Incarnation, Input, Member, Message, Note, Phase, Reason, Ring, Seen,
    View,
};
use uo2cb::core::{printable, unprintable, visible, visible_json};
use uo2cb::program::{NotStarted, check, not_started};
use uo2cb_fusefs::apart::{Apart as _, KIND as _, mount as _};
use uo2cb_fusefs::look::{Ident as _, Kind as _, Link as _, open as _, step as _};
use uo2cb_fusefs::mounts::{Device as _, Id as _, Mount as _, Mounts as _, SUBTYPE as _};
use uo2cb_fusefs::patience::{
    Awaited as _, Patience as _, Worker as _, side_by_side as _, wait as _, within as _,
};
use uo2cb_fusefs::procfs::{
    field as _, is_capable as _, is_gone as _, name as _, proc_is_own as _, set as _, state_and_parent as _,
};
use uo2cb_fusefs::programs::{command as _, find as _, path as _};
use uo2cb_fusefs::text::{Make as _, mount as _};

mod up_to_0_4_0 {
    use uo2cb::core::Good;
    use uo2cb::core::heartbeat::Telling;
    use uo2cb::core::heartbeat::disk::{Left, Own};
    use uo2cb::core::net::Stranger;
    use uo2cb::core::quorum::Held;
    use uo2cb::core::tree::{Made, Op};
    use uo2cb::lan::{Cable, Wire};
    use uo2cb::mountpoint::Place;
    use uo2cb::protocol::{
        Blind, Broken, BrokenRule, Cables, Checked, Decided, Enough, Facts, Followed, Late, Lost, NoTime,
        Started, Waited,
    };
    use uo2cb::setup::{Mistake, Mistakes};
    use uo2cb::{Builder, Node, ShutdownHandle, lab::Lab};
    use uo2cb_blockio::{Best, Room, best};

    const _: fn() = || {
        let _ = (Builder::like, Builder::strict, Builder::seen, Builder::others, Builder::stopper);
        let _ = (Node::stopper, ShutdownHandle::is_asked, ShutdownHandle::is_put_off);
        let _ = (Lab::judge, Lab::lose, Op::looks);
    };
}

mod up_to_0_6_0 {
    use uo2cb::core::heartbeat::disk::{DiskInfo, Found, OwnSlot, Slot};
    use uo2cb::core::heartbeat::kernel_mirror::SyntheticHeartbeat;
    use uo2cb::core::heartbeat::{Context, Disk, Method};
    use uo2cb::core::judge::{Checker, Violation};
    use uo2cb::core::net::wire::Kind as _;
    use uo2cb::core::net::{Closing, User};
    use uo2cb::core::nodeman::Cluster;
    use uo2cb::core::quorum::Decision;
    use uo2cb::core::tree::{Attribute, Described, Items, Kind, NoTarget, Op, Subsystem, Tree};
    use uo2cb::core::{Action, Beats, DiskPhase, DiskStatus, Effects, Engine, FenceMethod, Name, OwnNode};
    use uo2cb::core::{Refusal, Stamp, Topic, Up, not_bound};
    use uo2cb_fusefs::Service;

    const _: fn() = || {
        let _ = (Engine::own, Engine::add_other, Engine::beats, Engine::overview, Engine::up, Engine::events);
        let _ = (Engine::waiting, Engine::overdue, Engine::wait_longer, Context::joined, Context::left);
        let _ = (Slot::judge, Slot::live, Slot::unchanged, Slot::stop, Slot::expected, Slot::idle);
        let _ = (DiskStatus::silent, DiskStatus::start_takes, DiskStatus::start_is_lost, OwnSlot::meaning);
        let _ =
            (DiskPhase::word, FenceMethod::word, Topic::word, DiskInfo::takes, Effects::act, Action::writes);
        let _ = (Name::is, Kind::is, Kind::attribute, Attribute::waiting, Refusal::rule, Refusal::explained);
        let _ = (
            Decision::fences,
            Cluster::starting,
            Tree::take_away,
            Tree::end,
            Op::described,
            Items::link_body,
        );
        let _ = (SyntheticHeartbeat::beating, SyntheticHeartbeat::is_followed);
        let _ = (<dyn Subsystem>::make, <dyn Subsystem>::detains);
        let _ = (<dyn Service>::look, <dyn Service>::traces, <dyn Service>::thread);
    };
}
