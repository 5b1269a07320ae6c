// Made by tests/compat/types.py.
use std::error::Error;
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::panic::{RefUnwindSafe, UnwindSafe};

fn _0_apart(value: uo2cb::CallFaultError) { match value { uo2cb::CallFaultError::Syntax => {  } uo2cb::CallFaultError::TooLong => {  } uo2cb::CallFaultError::Call(field0) => { let _: (&String,) = (&field0,); } uo2cb::CallFaultError::Path(field0) => { let _: (&String,) = (&field0,); } uo2cb::CallFaultError::Effect(field0) => { let _: (&String,) = (&field0,); } uo2cb::CallFaultError::Time(field0) => { let _: (&String,) = (&field0,); } uo2cb::CallFaultError::Number(field0) => { let _: (&String,) = (&field0,); } _ => {} } }
fn _1_apart(value: uo2cb::Entry) -> uo2cb::Entry { let uo2cb::Entry { name, is_dir, is_link } = value; let _: (&String, &bool, &bool,) = (&name, &is_dir, &is_link,); uo2cb::Entry { name, is_dir, is_link } }
fn _2_apart(value: uo2cb::Error) { match value { uo2cb::Error::Refused(field0) => { let _: (&uo2cb::Refusal,) = (&field0,); } uo2cb::Error::Setup(field0, field1) => { let _: (&String, &uo2cb::Refusal,) = (&field0, &field1,); } uo2cb::Error::Cluster(field0) => { let _: (&uo2cb::setup::ConfigProblems,) = (&field0,); } uo2cb::Error::NoMountPoint(field0) => { let _: (&std::path::PathBuf,) = (&field0,); } uo2cb::Error::NotADirectory(field0) => { let _: (&std::path::PathBuf,) = (&field0,); } uo2cb::Error::NotEmpty(field0) => { let _: (&std::path::PathBuf,) = (&field0,); } uo2cb::Error::Mounted(field0, field1, field2) => { let _: (&std::path::PathBuf, _, &Option<u32>,) = (&field0, &field1, &field2,); } uo2cb::Error::MountPoint(field0, field1) => { let _: (&std::path::PathBuf, &std::io::Error,) = (&field0, &field1,); } uo2cb::Error::Hangs(field0) => { let _: (&std::path::PathBuf,) = (&field0,); } uo2cb::Error::Link(field0, field1, field2) => { let _: (&std::path::PathBuf, &std::path::PathBuf, &u32,) = (&field0, &field1, &field2,); } uo2cb::Error::Replaced(field0) => { let _: (&std::path::PathBuf,) = (&field0,); } uo2cb::Error::SameView(field0) => { let _: (&uo2cb::core::View,) = (&field0,); } uo2cb::Error::SameMountPoint(field0) => { let _: (&std::path::PathBuf,) = (&field0,); } uo2cb::Error::NoFuse => {  } uo2cb::Error::FuseDenied(field0) => { let _: (&std::io::Error,) = (&field0,); } uo2cb::Error::NoFusermount => {  } uo2cb::Error::NoMountRight => {  } uo2cb::Error::AllowOther => {  } uo2cb::Error::Stale(field0, field1) => { let _: (&std::path::PathBuf, &std::io::Error,) = (&field0, &field1,); } uo2cb::Error::Mount(field0, field1) => { let _: (&std::path::PathBuf, &std::io::Error,) = (&field0, &field1,); } uo2cb::Error::FenceRoot => {  } uo2cb::Error::FenceMachine(field0) => { let _: (&std::io::Error,) = (&field0,); } uo2cb::Error::FenceProgram(field0, field1) => { let _: (&std::path::PathBuf, &std::io::Error,) = (&field0, &field1,); } uo2cb::Error::Watchdog(field0, field1) => { let _: (&std::path::PathBuf, &String,) = (&field0, &field1,); } uo2cb::Error::Control(field0) => { let _: (&std::io::Error,) = (&field0,); } uo2cb::Error::Device(field0) => { let _: (&std::io::Error,) = (&field0,); } uo2cb::Error::System(field0) => { let _: (&std::io::Error,) = (&field0,); } } }
fn _3_apart(value: uo2cb::FenceAction) { match value { uo2cb::FenceAction::Exit => {  } uo2cb::FenceAction::Exec(field0) => { let _: (&std::path::PathBuf,) = (&field0,); } uo2cb::FenceAction::Watchdog(field0) => { let _: (&std::path::PathBuf,) = (&field0,); } uo2cb::FenceAction::Machine => {  } } }
fn _4_apart(value: uo2cb::LogFormat) { match value { uo2cb::LogFormat::Text => {  } uo2cb::LogFormat::Json => {  } } }
fn _5_apart(value: uo2cb::LogTarget) { match value { uo2cb::LogTarget::Discard => {  } uo2cb::LogTarget::Stderr => {  } uo2cb::LogTarget::Stdout => {  } uo2cb::LogTarget::File(field0) => { let _: (&std::fs::File,) = (&field0,); } } }
fn _6_apart(value: uo2cb::Refusal) { match value { uo2cb::Refusal::NoSuchEntry => {  } uo2cb::Refusal::Gone => {  } uo2cb::Refusal::BeingRemoved => {  } uo2cb::Refusal::NameExists => {  } uo2cb::Refusal::NameTooLong => {  } uo2cb::Refusal::BadName => {  } uo2cb::Refusal::NotADirectory => {  } uo2cb::Refusal::IsADirectory => {  } uo2cb::Refusal::NotALink => {  } uo2cb::Refusal::NothingMadeHere => {  } uo2cb::Refusal::NoNewFiles => {  } uo2cb::Refusal::NoSpecialFiles => {  } uo2cb::Refusal::NoHardLinks => {  } uo2cb::Refusal::NoRename => {  } uo2cb::Refusal::AttributeStays => {  } uo2cb::Refusal::DefaultGroup => {  } uo2cb::Refusal::Depended => {  } uo2cb::Refusal::LinkedTo => {  } uo2cb::Refusal::NotEmpty => {  } uo2cb::Refusal::Interrupted => {  } uo2cb::Refusal::KeyTaken => {  } uo2cb::Refusal::NoLinksHere => {  } uo2cb::Refusal::TargetMissing => {  } uo2cb::Refusal::TargetNotADirectory => {  } uo2cb::Refusal::TargetOutside => {  } uo2cb::Refusal::TargetIsRoot => {  } uo2cb::Refusal::TargetLoop => {  } uo2cb::Refusal::TargetTooLong => {  } uo2cb::Refusal::TargetDenied => {  } uo2cb::Refusal::CallerHidden => {  } uo2cb::Refusal::ReadOnly => {  } uo2cb::Refusal::NoStore => {  } uo2cb::Refusal::WriteOnly => {  } uo2cb::Refusal::SizeTooBig => {  } uo2cb::Refusal::NotANumber => {  } uo2cb::Refusal::NotDecimal => {  } uo2cb::Refusal::NotStrictNumber => {  } uo2cb::Refusal::SecondCluster => {  } uo2cb::Refusal::NoMethod => {  } uo2cb::Refusal::TimeoutZero => {  } uo2cb::Refusal::TimeoutRange => {  } uo2cb::Refusal::NodeNameTooLong => {  } uo2cb::Refusal::NumberRange => {  } uo2cb::Refusal::NumberNeedsAddress => {  } uo2cb::Refusal::NumberTaken => {  } uo2cb::Refusal::NumberSet => {  } uo2cb::Refusal::BadAddress => {  } uo2cb::Refusal::OctetRange => {  } uo2cb::Refusal::AddressTaken => {  } uo2cb::Refusal::AddressSet => {  } uo2cb::Refusal::PortZero => {  } uo2cb::Refusal::PortRange => {  } uo2cb::Refusal::PortSet => {  } uo2cb::Refusal::LocalNeedsAll => {  } uo2cb::Refusal::OtherLocal => {  } uo2cb::Refusal::LocalOnce => {  } uo2cb::Refusal::IdleNotAboveKeepalive => {  } uo2cb::Refusal::PeerConnected => {  } uo2cb::Refusal::BadFenceMethod => {  } uo2cb::Refusal::UnknownMode => {  } uo2cb::Refusal::ModeInUse => {  } uo2cb::Refusal::RegionNameTooLong => {  } uo2cb::Refusal::TooManyRegions => {  } uo2cb::Refusal::ThresholdRange => {  } uo2cb::Refusal::BadDiskMode => {  } uo2cb::Refusal::BlockBytesRange => {  } uo2cb::Refusal::NotAPowerOfTwo => {  } uo2cb::Refusal::BlocksRange => {  } uo2cb::Refusal::RegionStarted => {  } uo2cb::Refusal::NoLocalNode => {  } uo2cb::Refusal::BadDescriptor => {  } uo2cb::Refusal::RegionIncomplete => {  } uo2cb::Refusal::NotABlockDevice => {  } uo2cb::Refusal::BeyondBlocks => {  } uo2cb::Refusal::WrongBlockSize(field0) => { let _: (&u32,) = (&field0,); } uo2cb::Refusal::SlotsTaken(field0) => { let _: (&uo2cb::core::ItemId,) = (&field0,); } uo2cb::Refusal::OtherVolume(field0) => { let _: (&uo2cb::core::ocfs2::Uuid,) = (&field0,); } uo2cb::Refusal::OtherClock => {  } uo2cb::Refusal::FastClockDevice => {  } uo2cb::Refusal::Unreadable => {  } uo2cb::Refusal::Unstable => {  } uo2cb::Refusal::StartInterrupted => {  } uo2cb::Refusal::StartStopped => {  } uo2cb::Refusal::NoSuchRegion => {  } uo2cb::Refusal::LinkNotToNode => {  } uo2cb::Refusal::NodeUnnumbered => {  } uo2cb::Refusal::NodeLinked => {  } uo2cb::Refusal::BadMask => {  } uo2cb::Refusal::BadStackLabel => {  } uo2cb::Refusal::StackInUse => {  } uo2cb::Refusal::ShuttingDown => {  } uo2cb::Refusal::System(field0) => { let _: (&uo2cb::core::Errno,) = (&field0,); } uo2cb::Refusal::Subsystem(field0, field1) => { let _: (&uo2cb::core::Errno, &&'static str,) = (&field0, &field1,); } _ => {} } }
fn _7_apart(value: uo2cb::UpIn) -> uo2cb::UpIn { let uo2cb::UpIn { region, node, since } = value; let _: (&Option<uo2cb::core::Name>, &uo2cb::core::heartbeat::NodeName, &std::time::Duration,) = (&region, &node, &since,); uo2cb::UpIn { region, node, since } }
fn _8_apart(value: uo2cb::core::Call) -> uo2cb::core::Call { let uo2cb::core::Call { now, caller, request } = value; let _: (&uo2cb::core::Now, &uo2cb::core::Caller, &uo2cb::core::RequestId,) = (&now, &caller, &request,); uo2cb::core::Call { now, caller, request } }
fn _9_apart(value: uo2cb::core::Caller) -> uo2cb::core::Caller { let uo2cb::core::Caller { pid, uid, gid } = value; let _: (&u32, &u32, &u32,) = (&pid, &uid, &gid,); uo2cb::core::Caller { pid, uid, gid } }
fn _10_apart(value: uo2cb::core::Errno) -> uo2cb::core::Errno { let uo2cb::core::Errno(field0) = value; let _: (&i32,) = (&field0,); uo2cb::core::Errno(field0) }
fn _11_apart(value: uo2cb::core::FenceDeadlines) -> uo2cb::core::FenceDeadlines { let uo2cb::core::FenceDeadlines { until, dead, timeout } = value; let _: (&uo2cb::core::Instant, &uo2cb::core::Instant, &std::time::Duration,) = (&until, &dead, &timeout,); uo2cb::core::FenceDeadlines { until, dead, timeout } }
fn _12_apart(value: uo2cb::core::ItemId) -> uo2cb::core::ItemId { let uo2cb::core::ItemId(field0) = value; let _: (&u64,) = (&field0,); uo2cb::core::ItemId(field0) }
fn _13_apart(value: uo2cb::core::Now) -> uo2cb::core::Now { let uo2cb::core::Now { mono, unix } = value; let _: (&uo2cb::core::Instant, &std::time::Duration,) = (&mono, &unix,); uo2cb::core::Now { mono, unix } }
fn _14_apart(value: uo2cb::core::RequestId) -> uo2cb::core::RequestId { let uo2cb::core::RequestId(field0) = value; let _: (&u64,) = (&field0,); uo2cb::core::RequestId(field0) }
fn _15_apart(value: uo2cb::core::Stamp) -> uo2cb::core::Stamp { let uo2cb::core::Stamp { secs, nanos } = value; let _: (&i64, &u32,) = (&secs, &nanos,); uo2cb::core::Stamp { secs, nanos } }
fn _16_apart(value: uo2cb::core::View) { match value { uo2cb::core::View::Config => {  } uo2cb::core::View::Sysfs => {  } uo2cb::core::View::Debugfs => {  } } }
fn _17_apart(value: uo2cb::core::heartbeat::Cause) { match value { uo2cb::core::heartbeat::Cause::Linked(field0) => { let _: (&u32,) = (&field0,); } uo2cb::core::heartbeat::Cause::Unlinked(field0) => { let _: (&u32,) = (&field0,); } uo2cb::core::heartbeat::Cause::Beats => {  } uo2cb::core::heartbeat::Cause::Silent => {  } uo2cb::core::heartbeat::Cause::Restarted => {  } uo2cb::core::heartbeat::Cause::Stopped => {  } } }
fn _18_apart(value: uo2cb::core::heartbeat::Context<'_>) -> uo2cb::core::heartbeat::Context<'_> { let uo2cb::core::heartbeat::Context { call, layer, nodes, effects } = value; let _: (&uo2cb::core::Call, &&mut uo2cb::core::heartbeat::Layer, &&uo2cb::core::nodeman::NodeManager, &&mut uo2cb::core::Effects,) = (&call, &layer, &nodes, &effects,); uo2cb::core::heartbeat::Context { call, layer, nodes, effects } }
fn _19_apart(value: uo2cb::core::heartbeat::EventScope) { match value { uo2cb::core::heartbeat::EventScope::Regions => {  } uo2cb::core::heartbeat::EventScope::Nodes => {  } } }
fn _20_apart(value: uo2cb::core::heartbeat::NodeName) -> uo2cb::core::heartbeat::NodeName { let uo2cb::core::heartbeat::NodeName { num, name } = value; let _: (&uo2cb::core::NodeNum, &uo2cb::core::Name,) = (&num, &name,); uo2cb::core::heartbeat::NodeName { num, name } }
fn _21_apart(value: uo2cb::core::heartbeat::Region) { let uo2cb::core::heartbeat::Region { id, name, method, .. } = value; let _: (&uo2cb::core::ItemId, &uo2cb::core::Name, &&'static str,) = (&id, &name, &method,); }
fn _22_apart(value: uo2cb::core::net::SendError) { match value { uo2cb::core::net::SendError::NotConnected => {  } uo2cb::core::net::SendError::TooMuch => {  } uo2cb::core::net::SendError::System(field0) => { let _: (&uo2cb::core::net::wire::SystemStatus,) = (&field0,); } } }
fn _23_apart(value: uo2cb::core::net::wire::SystemStatus) { match value { uo2cb::core::net::wire::SystemStatus::Ok => {  } uo2cb::core::net::wire::SystemStatus::NoHandler => {  } uo2cb::core::net::wire::SystemStatus::Overflow => {  } uo2cb::core::net::wire::SystemStatus::Died => {  } uo2cb::core::net::wire::SystemStatus::Other(field0) => { let _: (&u32,) = (&field0,); } } }
fn _24_apart(value: uo2cb::core::ocfs2::Uuid) -> uo2cb::core::ocfs2::Uuid { let uo2cb::core::ocfs2::Uuid(field0) = value; let _: (&[u8; 16],) = (&field0,); uo2cb::core::ocfs2::Uuid(field0) }
fn _25_apart(value: uo2cb::core::tree::Attr) -> uo2cb::core::tree::Attr { let uo2cb::core::tree::Attr { object, meta, nlink, size, waits } = value; let _: (&uo2cb::core::tree::Object, &uo2cb::core::tree::Meta, &u32, &u64, &bool,) = (&object, &meta, &nlink, &size, &waits,); uo2cb::core::tree::Attr { object, meta, nlink, size, waits } }
fn _26_apart(value: uo2cb::core::tree::Attribute) -> uo2cb::core::tree::Attribute { let uo2cb::core::tree::Attribute { name, mode, waits } = value; let _: (&&'static str, &u16, &bool,) = (&name, &mode, &waits,); uo2cb::core::tree::Attribute { name, mode, waits } }
fn _27_apart(value: uo2cb::core::tree::FileType) { match value { uo2cb::core::tree::FileType::Directory => {  } uo2cb::core::tree::FileType::File => {  } uo2cb::core::tree::FileType::Symlink => {  } } }
fn _28_apart(value: uo2cb::core::tree::Kind) -> uo2cb::core::tree::Kind { let uo2cb::core::tree::Kind { name, makes, links, attributes } = value; let _: (&&'static str, &bool, &bool, &&'static [uo2cb::core::tree::Attribute],) = (&name, &makes, &links, &attributes,); uo2cb::core::tree::Kind { name, makes, links, attributes } }
fn _29_apart(value: uo2cb::core::tree::Meta) -> uo2cb::core::tree::Meta { let uo2cb::core::tree::Meta { mode, owner, atime, mtime, ctime } = value; let _: (&u16, &uo2cb::core::tree::Owner, &uo2cb::core::Stamp, &uo2cb::core::Stamp, &uo2cb::core::Stamp,) = (&mode, &owner, &atime, &mtime, &ctime,); uo2cb::core::tree::Meta { mode, owner, atime, mtime, ctime } }
fn _30_apart(value: uo2cb::core::tree::Object) { match value { uo2cb::core::tree::Object::Dir(field0) => { let _: (&uo2cb::core::ItemId,) = (&field0,); } uo2cb::core::tree::Object::Attribute(field0, field1) => { let _: (&uo2cb::core::ItemId, &u8,) = (&field0, &field1,); } uo2cb::core::tree::Object::Link(field0) => { let _: (&uo2cb::core::ItemId,) = (&field0,); } } }
fn _31_apart(value: uo2cb::core::tree::Order) { match value { uo2cb::core::tree::Order::NewestFirst => {  } uo2cb::core::tree::Order::NewestLast => {  } } }
fn _32_apart(value: uo2cb::core::tree::Owner) -> uo2cb::core::tree::Owner { let uo2cb::core::tree::Owner { uid, gid } = value; let _: (&u32, &u32,) = (&uid, &gid,); uo2cb::core::tree::Owner { uid, gid } }
fn _33_apart(value: uo2cb::core::tree::Stored) { match value { uo2cb::core::tree::Stored::Done => {  } uo2cb::core::tree::Stored::Ignored(field0) => { let _: (&&'static str,) = (&field0,); } uo2cb::core::tree::Stored::Later => {  } } }
fn _34_apart(value: uo2cb::lab::ErrorKind) { match value { uo2cb::lab::ErrorKind::Timeout => {  } uo2cb::lab::ErrorKind::Violation => {  } uo2cb::lab::ErrorKind::Inconclusive => {  } uo2cb::lab::ErrorKind::CommandFailed => {  } uo2cb::lab::ErrorKind::Io => {  } _ => {} } }
fn _35_apart(value: uo2cb::protocol::CallFaultState) { let uo2cb::protocol::CallFaultState { first_call, first_time, injected, matched, rule, .. } = value; let _: (&Option<String>, &Option<uo2cb::protocol::Time>, &u64, &u64, &String,) = (&first_call, &first_time, &injected, &matched, &rule,); }
fn _36_apart(value: uo2cb::protocol::Cause) { match value { uo2cb::protocol::Cause::Linked => {  } uo2cb::protocol::Cause::Unlinked => {  } uo2cb::protocol::Cause::Beats => {  } uo2cb::protocol::Cause::Silent => {  } uo2cb::protocol::Cause::Restarted => {  } uo2cb::protocol::Cause::Stopped => {  } uo2cb::protocol::Cause::Other(field0) => { let _: (&String,) = (&field0,); } _ => {} } }
fn _37_apart(value: uo2cb::protocol::Clock) { let uo2cb::protocol::Clock { file, id, skipped_ms, .. } = value; let _: (&Option<String>, &String, &u64,) = (&file, &id, &skipped_ms,); }
fn _38_apart(value: uo2cb::protocol::Cluster) { let uo2cb::protocol::Cluster { fence_method, idle_timeout_ms, keepalive_delay_ms, name, nodes, reconnect_delay_ms, .. } = value; let _: (&String, &u64, &u64, &String, &Vec<uo2cb::protocol::Node>, &u64,) = (&fence_method, &idle_timeout_ms, &keepalive_delay_ms, &name, &nodes, &reconnect_delay_ms,); }
fn _39_apart(value: uo2cb::protocol::Details) { let uo2cb::protocol::Details { about, answer, call, detail, facts, injected, path, pid, program, rule, uid, value, .. } = value; let _: (&Option<String>, &Option<String>, &Option<String>, &Option<String>, &uo2cb::protocol::LogFields, &Option<String>, &Option<String>, &Option<u32>, &Option<String>, &Option<String>, &Option<u32>, &Option<String>,) = (&about, &answer, &call, &detail, &facts, &injected, &path, &pid, &program, &rule, &uid, &value,); }
fn _40_apart(value: uo2cb::protocol::Disk) { let uo2cb::protocol::Disk { device, path, deleted, pid, block_bytes, start_block, blocks, steady, beats_left, beats_limit, dead_ms, write_timeout_in_ms, elapsed_time_in_ms, silent_in_ms, start_at_least_in_ms, start_at_most_in_ms, own_slot, good_beats, failed_beats, late_ms, last_failure, strangers, other_dead_ms, warnings, .. } = value; let _: (&String, &Option<String>, &bool, &u32, &u32, &u64, &u32, &bool, &u32, &u32, &u32, &u64, &Option<u64>, &Option<u64>, &Option<u64>, &Option<u64>, &Option<uo2cb::protocol::OwnSlot>, &u64, &u64, &u64, &Option<uo2cb::protocol::Failure>, &Vec<u8>, &Vec<uo2cb::protocol::OtherDeadTime>, &Vec<String>,) = (&device, &path, &deleted, &pid, &block_bytes, &start_block, &blocks, &steady, &beats_left, &beats_limit, &dead_ms, &write_timeout_in_ms, &elapsed_time_in_ms, &silent_in_ms, &start_at_least_in_ms, &start_at_most_in_ms, &own_slot, &good_beats, &failed_beats, &late_ms, &last_failure, &strangers, &other_dead_ms, &warnings,); }
fn _41_apart(value: uo2cb::protocol::Edge) { match value { uo2cb::protocol::Edge::Up => {  } uo2cb::protocol::Edge::Down => {  } uo2cb::protocol::Edge::Other(field0) => { let _: (&String,) = (&field0,); } _ => {} } }
fn _42_apart(value: uo2cb::protocol::ErrorCode) { match value { uo2cb::protocol::ErrorCode::DiskUnreadable => {  } uo2cb::protocol::ErrorCode::NoLocalNode => {  } uo2cb::protocol::ErrorCode::NoSuchRegion => {  } uo2cb::protocol::ErrorCode::NotABlockDevice => {  } uo2cb::protocol::ErrorCode::RegionNotSteady => {  } uo2cb::protocol::ErrorCode::SlotOutOfRange => {  } uo2cb::protocol::ErrorCode::UnknownRequest => {  } uo2cb::protocol::ErrorCode::Other(field0) => { let _: (&String,) = (&field0,); } _ => {} } }
fn _43_apart(value: uo2cb::protocol::Failure) { let uo2cb::protocol::Failure { time, errno, .. } = value; let _: (&uo2cb::protocol::Time, &String,) = (&time, &errno,); }
fn _44_apart(value: uo2cb::protocol::Fence) { let uo2cb::protocol::Fence { pid, time, why, .. } = value; let _: (&u64, &uo2cb::protocol::Time, &String,) = (&pid, &time, &why,); }
fn _45_apart(value: uo2cb::protocol::Hold) { let uo2cb::protocol::Hold { for_ms, name, num, why, .. } = value; let _: (&u64, &Option<String>, &u8, &String,) = (&for_ms, &name, &num, &why,); }
fn _46_apart(value: uo2cb::protocol::Lab) { let uo2cb::protocol::Lab { blind, broken, clock, cluster, cut, heartbeat_mode, late, log_error, lost, net, nodes, pid, private, regions, .. } = value; let _: (&Vec<uo2cb::protocol::ObservationGap>, &Vec<uo2cb::protocol::Violation>, &Option<uo2cb::protocol::Clock>, &String, &Vec<(u8, u8, )>, &String, &Vec<uo2cb::protocol::LinkDelay>, &Option<String>, &Vec<uo2cb::protocol::LinkLoss>, &String, _, &u32, &bool, &Vec<uo2cb::protocol::LabRegion>,) = (&blind, &broken, &clock, &cluster, &cut, &heartbeat_mode, &late, &log_error, &lost, &net, &nodes, &pid, &private, &regions,); }
fn _47_apart(value: uo2cb::protocol::LabRegion) { let uo2cb::protocol::LabRegion { disk, name, .. } = value; let _: (&Option<String>, &String,) = (&disk, &name,); }
fn _48_apart(value: uo2cb::protocol::LinkDelay) { let uo2cb::protocol::LinkDelay { from, jitter_ms, ms, to, .. } = value; let _: (&u8, &u64, &u64, &u8,) = (&from, &jitter_ms, &ms, &to,); }
fn _49_apart(value: uo2cb::protocol::LinkLoss) { let uo2cb::protocol::LinkLoss { from, ppm, to, .. } = value; let _: (&u8, &u32, &u8,) = (&from, &ppm, &to,); }
fn _50_apart(value: uo2cb::protocol::LogFields) { let uo2cb::protocol::LogFields { cause, device, edge, errno, held_ms, peer, peer_num, port, region, silent_ms, timeout_ms, took_ms, what, why, .. } = value; let _: (&Option<uo2cb::protocol::Cause>, &Option<String>, &Option<uo2cb::protocol::Edge>, &Option<String>, &Option<u64>, &Option<String>, &Option<u8>, &Option<u16>, &Option<String>, &Option<u64>, &Option<u64>, &Option<u64>, &Option<String>, &Option<String>,) = (&cause, &device, &edge, &errno, &held_ms, &peer, &peer_num, &port, &region, &silent_ms, &timeout_ms, &took_ms, &what, &why,); }
fn _51_apart(value: uo2cb::protocol::Member) { let uo2cb::protocol::Member { name, num, since, beat_ms_ago, configured, .. } = value; let _: (&String, &u8, &uo2cb::protocol::Time, &Option<u64>, &bool,) = (&name, &num, &since, &beat_ms_ago, &configured,); }
fn _52_apart(value: uo2cb::protocol::MirroredRegion) { let uo2cb::protocol::MirroredRegion { live, mounted, recoveries, region, .. } = value; let _: (&Vec<uo2cb::protocol::Member>, &Option<uo2cb::protocol::Time>, &Vec<uo2cb::protocol::Recovery>, &String,) = (&live, &mounted, &recoveries, &region,); }
fn _53_apart(value: uo2cb::protocol::Net) { let uo2cb::protocol::Net { listens, peers, .. } = value; let _: (&bool, &Vec<uo2cb::protocol::Peer>,) = (&listens, &peers,); }
fn _54_apart(value: uo2cb::protocol::Node) { let uo2cb::protocol::Node { ipv4_address, ipv4_port, local, name, num, up, .. } = value; let _: (&Option<String>, &Option<u16>, &bool, &String, &Option<u8>, &bool,) = (&ipv4_address, &ipv4_port, &local, &name, &num, &up,); }
fn _55_apart(value: uo2cb::protocol::NodeRef) { let uo2cb::protocol::NodeRef { name, num, .. } = value; let _: (&String, &u8,) = (&name, &num,); }
fn _56_apart(value: uo2cb::protocol::ObservationGap) { let uo2cb::protocol::ObservationGap { from, nodes, to, .. } = value; let _: (&uo2cb::protocol::Time, &Vec<String>, &Option<uo2cb::protocol::Time>,) = (&from, &nodes, &to,); }
fn _57_apart(value: uo2cb::protocol::OtherDeadTime) { let uo2cb::protocol::OtherDeadTime { num, dead_ms, .. } = value; let _: (&u8, &u32,) = (&num, &dead_ms,); }
fn _58_apart(value: uo2cb::protocol::OwnSlot) { let uo2cb::protocol::OwnSlot { time, meaning, beats, node, generation, seq, .. } = value; let _: (&uo2cb::protocol::Time, &String, &u32, &u8, &String, &String,) = (&time, &meaning, &beats, &node, &generation, &seq,); }
fn _59_apart(value: uo2cb::protocol::Peer) { let uo2cb::protocol::Peer { decision_in_ms, heard_ms_ago, idle_timeout_ms, made, name, num, phase, port, received, sent, since, waiting, warning, .. } = value; let _: (&Option<u64>, &Option<u64>, &Option<u64>, &Option<bool>, &Option<String>, &u8, &uo2cb::protocol::PeerPhase, &Option<u16>, &u64, &u64, &Option<uo2cb::protocol::Time>, &usize, &Option<String>,) = (&decision_in_ms, &heard_ms_ago, &idle_timeout_ms, &made, &name, &num, &phase, &port, &received, &sent, &since, &waiting, &warning,); }
fn _60_apart(value: uo2cb::protocol::PeerPhase) { match value { uo2cb::protocol::PeerPhase::None => {  } uo2cb::protocol::PeerPhase::Connecting => {  } uo2cb::protocol::PeerPhase::Handshake => {  } uo2cb::protocol::PeerPhase::Connected => {  } uo2cb::protocol::PeerPhase::Silent => {  } uo2cb::protocol::PeerPhase::Lost => {  } uo2cb::protocol::PeerPhase::Other(field0) => { let _: (&String,) = (&field0,); } _ => {} } }
fn _61_apart(value: uo2cb::protocol::Quorum) { let uo2cb::protocol::Quorum { connected, decided, heartbeating, holds, pending, .. } = value; let _: (&Vec<u8>, &Option<uo2cb::protocol::QuorumDecision>, &Vec<u8>, &Vec<uo2cb::protocol::Hold>, &bool,) = (&connected, &decided, &heartbeating, &holds, &pending,); }
fn _62_apart(value: uo2cb::protocol::QuorumDecision) { let uo2cb::protocol::QuorumDecision { fences, text, time, .. } = value; let _: (&bool, &String, &uo2cb::protocol::Time,) = (&fences, &text, &time,); }
fn _63_apart(value: uo2cb::protocol::Recovery) { let uo2cb::protocol::Recovery { name, num, time, took_ms, .. } = value; let _: (&Option<String>, &u8, &uo2cb::protocol::Time, &Option<u64>,) = (&name, &num, &time, &took_ms,); }
fn _64_apart(value: uo2cb::protocol::Refusal) { let uo2cb::protocol::Refusal { code, details, line, time, times, why, .. } = value; let _: (&Option<uo2cb::protocol::ErrorCode>, &uo2cb::protocol::Details, &String, &uo2cb::protocol::Time, &u64, &Option<String>,) = (&code, &details, &line, &time, &times, &why,); }
fn _65_apart(value: uo2cb::protocol::Region) { let uo2cb::protocol::Region { name, method, holds, pins, phase, disk, up, .. } = value; let _: (&String, &std::borrow::Cow<'_, str>, &u32, &u32, &Option<uo2cb::protocol::RegionPhase>, &Option<Box<uo2cb::protocol::Disk>>, &Vec<uo2cb::protocol::Member>,) = (&name, &method, &holds, &pins, &phase, &disk, &up,); }
fn _66_apart(value: uo2cb::protocol::RegionPhase) { match value { uo2cb::protocol::RegionPhase::Incomplete => {  } uo2cb::protocol::RegionPhase::NoDevice => {  } uo2cb::protocol::RegionPhase::Opening => {  } uo2cb::protocol::RegionPhase::Reading => {  } uo2cb::protocol::RegionPhase::Starting => {  } uo2cb::protocol::RegionPhase::Steady => {  } uo2cb::protocol::RegionPhase::Silent => {  } uo2cb::protocol::RegionPhase::Stopping => {  } uo2cb::protocol::RegionPhase::Other(field0) => { let _: (&String,) = (&field0,); } _ => {} } }
fn _67_apart(value: uo2cb::protocol::Status) { let uo2cb::protocol::Status { clock, cluster, commit, consumers, devices, events, heartbeat_available_modes, heartbeat_mode, kernel, hidden, last_fence, log, mounts, net, pid, protocol, quorum, refusals, refused, since, stopping, version, waiting, regions, .. } = value; let _: (&Option<uo2cb::protocol::Clock>, &Option<uo2cb::protocol::Cluster>, &Option<String>, &usize, &uo2cb::protocol::Views, &u64, &Vec<String>, &Option<String>, &Option<Vec<uo2cb::protocol::MirroredRegion>>, &uo2cb::protocol::Views, &Option<uo2cb::protocol::Fence>, &Option<String>, &uo2cb::protocol::Views, &uo2cb::protocol::Net, &u32, &u32, &Option<uo2cb::protocol::Quorum>, &Vec<uo2cb::protocol::Refusal>, &u64, &uo2cb::protocol::Time, &Vec<uo2cb::protocol::Stopping>, &String, &usize, &Vec<uo2cb::protocol::Region>,) = (&clock, &cluster, &commit, &consumers, &devices, &events, &heartbeat_available_modes, &heartbeat_mode, &kernel, &hidden, &last_fence, &log, &mounts, &net, &pid, &protocol, &quorum, &refusals, &refused, &since, &stopping, &version, &waiting, &regions,); }
fn _68_apart(value: uo2cb::protocol::Stopping) { let uo2cb::protocol::Stopping { device, region, .. } = value; let _: (&String, &String,) = (&device, &region,); }
fn _69_apart(value: uo2cb::protocol::Up) { let uo2cb::protocol::Up { node, region, since, .. } = value; let _: (&uo2cb::protocol::NodeRef, &Option<String>, &uo2cb::protocol::Time,) = (&node, &region, &since,); }
fn _70_apart(value: uo2cb::protocol::Violation) { let uo2cb::protocol::Violation { by, nodes, region, rule, text, time, .. } = value; let _: (&Option<String>, &Vec<String>, &String, &String, &String, &uo2cb::protocol::Time,) = (&by, &nodes, &region, &rule, &text, &time,); }
fn _71_calls() { let _: () = uo2cb::dedicate_process(); }
fn _72_calls() { let _: String = uo2cb::version(); }
fn _73_calls() { let _: std::io::Result<uo2cb::FastClock> = uo2cb::FastClock::new(); }
fn _74_calls() { let _: uo2cb::Builder = uo2cb::Node::builder(); }
fn _75_calls() { let _: uo2cb::core::Name = uo2cb::core::Name::unknown(); }
fn _76_calls() { let _: uo2cb::lab::Builder = uo2cb::lab::Lab::builder(); }
fn _77_calls(a0: &'static str) { let _: uo2cb::core::tree::Attribute = uo2cb::core::tree::Attribute::read_only(a0); }
fn _78_calls(a0: &'static str) { let _: uo2cb::core::tree::Attribute = uo2cb::core::tree::Attribute::read_write(a0); }
fn _79_calls(a0: &'static str) { let _: uo2cb::core::tree::Attribute = uo2cb::core::tree::Attribute::waiting(a0); }
fn _80_calls(a0: &'static uo2cb::core::tree::Kind, a1: &'static uo2cb::core::tree::Kind) { let _: bool = uo2cb::core::tree::Kind::is(a0, a1); }
fn _81_calls(a0: &[u8]) { let _: Result<uo2cb::core::Name, uo2cb::Refusal> = uo2cb::core::Name::new(a0); }
fn _82_calls(a0: &mut uo2cb::core::NodeSet, a1: &uo2cb::core::NodeSet) { let _: () = uo2cb::core::NodeSet::extend(a0, a1); }
fn _83_calls(a0: &mut uo2cb::core::NodeSet, a1: uo2cb::core::NodeNum) { let _: bool = uo2cb::core::NodeSet::insert(a0, a1); }
fn _84_calls(a0: &mut uo2cb::core::NodeSet, a1: uo2cb::core::NodeNum) { let _: bool = uo2cb::core::NodeSet::remove(a0, a1); }
fn _85_calls(a0: &mut uo2cb::core::heartbeat::Context<'_>, a1: uo2cb::core::ItemId, a2: uo2cb::core::NodeNum, a3: uo2cb::core::heartbeat::Cause) { let _: bool = uo2cb::core::heartbeat::Context::left(a0, a1, a2, a3); }
fn _86_calls(a0: &mut uo2cb::core::heartbeat::Context<'_>, a1: uo2cb::core::ItemId, a2: uo2cb::core::heartbeat::NodeName, a3: uo2cb::core::heartbeat::Cause) { let _: bool = uo2cb::core::heartbeat::Context::joined(a0, a1, a2, a3); }
fn _87_calls(a0: &mut uo2cb::lab::Lab, a1: std::time::Duration) { let _: () = uo2cb::lab::Lab::set_timeout(a0, a1); }
fn _88_calls(a0: &std::path::Path) { let _: std::io::Result<std::fs::File> = uo2cb::LogTarget::open(a0); }
fn _89_calls(a0: &std::path::Path) { let _: std::io::Result<uo2cb::FastClock> = uo2cb::FastClock::open(a0); }
fn _90_calls(a0: &str) { let _: Result<std::time::Duration, uo2cb::FaultsError> = uo2cb::duration(a0); }
fn _91_calls(a0: &uo2cb::Builder) { let _: uo2cb::ShutdownHandle = uo2cb::Builder::shutdown_handle(a0); }
fn _92_calls(a0: &uo2cb::FastClock) { let _: Option<&std::path::Path> = uo2cb::FastClock::path(a0); }
fn _93_calls(a0: &uo2cb::FastClock) { let _: std::time::Duration = uo2cb::FastClock::skipped(a0); }
fn _94_calls(a0: &uo2cb::FastClock, a1: std::time::Duration) { let _: () = uo2cb::FastClock::sleep(a0, a1); }
fn _95_calls(a0: &uo2cb::FaultsError) { let _: &str = uo2cb::FaultsError::part(a0); }
fn _96_calls(a0: &uo2cb::Node) { let _: () = uo2cb::Node::clear_call_faults(a0); }
fn _97_calls(a0: &uo2cb::Node) { let _: Option<&str> = uo2cb::Node::fenced(a0); }
fn _98_calls(a0: &uo2cb::Node) { let _: Option<&uo2cb::FastClock> = uo2cb::Node::clock(a0); }
fn _99_calls(a0: &uo2cb::Node) { let _: String = uo2cb::Node::wait(a0); }
fn _100_calls(a0: &uo2cb::Node) { let _: Vec<uo2cb::protocol::CallFaultState> = uo2cb::Node::call_faults(a0); }
fn _101_calls(a0: &uo2cb::Node) { let _: u64 = uo2cb::Node::requests(a0); }
fn _102_calls(a0: &uo2cb::Node) { let _: uo2cb::ShutdownHandle = uo2cb::Node::shutdown_handle(a0); }
fn _103_calls(a0: &uo2cb::Node) { let _: uo2cb::Tree<'_> = uo2cb::Node::config(a0); }
fn _104_calls(a0: &uo2cb::Node) { let _: uo2cb::Tree<'_> = uo2cb::Node::debugfs(a0); }
fn _105_calls(a0: &uo2cb::Node) { let _: uo2cb::Tree<'_> = uo2cb::Node::sysfs(a0); }
fn _106_calls(a0: &uo2cb::Node) { let _: uo2cb::protocol::Status = uo2cb::Node::state(a0); }
fn _107_calls(a0: &uo2cb::Node) { let _: usize = uo2cb::Node::waiting(a0); }
fn _108_calls(a0: &uo2cb::Node, a1: &std::path::Path) { let _: Result<(), uo2cb::Refusal> = uo2cb::Node::mkdir(a0, a1); }
fn _109_calls(a0: &uo2cb::Node, a1: &std::path::Path) { let _: Result<(), uo2cb::Refusal> = uo2cb::Node::rmdir(a0, a1); }
fn _110_calls(a0: &uo2cb::Node, a1: &std::path::Path) { let _: Result<(), uo2cb::Refusal> = uo2cb::Node::unlink(a0, a1); }
fn _111_calls(a0: &uo2cb::Node, a1: &std::path::Path) { let _: Result<String, uo2cb::Refusal> = uo2cb::Node::read(a0, a1); }
fn _112_calls(a0: &uo2cb::Node, a1: &std::path::Path) { let _: Result<Vec<uo2cb::Entry>, uo2cb::Refusal> = uo2cb::Node::list(a0, a1); }
fn _113_calls(a0: &uo2cb::Node, a1: &std::path::Path, a2: &[u8]) { let _: Result<usize, uo2cb::Refusal> = uo2cb::Node::write(a0, a1, a2); }
fn _114_calls(a0: &uo2cb::Node, a1: &std::path::Path, a2: &std::path::Path) { let _: Result<(), uo2cb::Error> = uo2cb::Node::start_region(a0, a1, a2); }
fn _115_calls(a0: &uo2cb::Node, a1: &std::path::Path, a2: &std::path::Path) { let _: Result<(), uo2cb::Refusal> = uo2cb::Node::symlink(a0, a1, a2); }
fn _116_calls(a0: &uo2cb::Node, a1: &std::path::Path, a2: &std::path::Path) { let _: Result<uo2cb::Starting, uo2cb::Error> = uo2cb::Node::begin_region(a0, a1, a2); }
fn _117_calls(a0: &uo2cb::Node, a1: uo2cb::CallFault) { let _: Result<(), uo2cb::Error> = uo2cb::Node::add_call_fault(a0, a1); }
fn _118_calls(a0: &uo2cb::Node, a1: uo2cb::Faults) { let _: Result<(), uo2cb::Error> = uo2cb::Node::set_faults(a0, a1); }
fn _119_calls(a0: &uo2cb::ShutdownHandle) { let _: bool = uo2cb::ShutdownHandle::is_deferred(a0); }
fn _120_calls(a0: &uo2cb::ShutdownHandle) { let _: bool = uo2cb::ShutdownHandle::is_requested(a0); }
fn _121_calls(a0: &uo2cb::ShutdownHandle, a1: String) { let _: () = uo2cb::ShutdownHandle::stop(a0, a1); }
fn _122_calls(a0: &uo2cb::ShutdownHandle, a1: std::path::PathBuf) { let _: () = uo2cb::ShutdownHandle::reopen_log(a0, a1); }
fn _123_calls(a0: &uo2cb::ShutdownHandle, a1: std::time::Duration) { let _: () = uo2cb::ShutdownHandle::detach(a0, a1); }
fn _124_calls(a0: &uo2cb::Starting, a1: std::time::Duration) { let _: Option<Result<(), uo2cb::Refusal>> = uo2cb::Starting::wait(a0, a1); }
fn _125_calls(a0: &uo2cb::Subscription) { let _: Vec<uo2cb::protocol::Up> = uo2cb::Subscription::present(a0); }
fn _126_calls(a0: &uo2cb::Tree<'_>, a1: &std::path::Path) { let _: Result<(), uo2cb::Refusal> = uo2cb::Tree::mkdir(a0, a1); }
fn _127_calls(a0: &uo2cb::Tree<'_>, a1: &std::path::Path) { let _: Result<(), uo2cb::Refusal> = uo2cb::Tree::rmdir(a0, a1); }
fn _128_calls(a0: &uo2cb::Tree<'_>, a1: &std::path::Path) { let _: Result<(), uo2cb::Refusal> = uo2cb::Tree::unlink(a0, a1); }
fn _129_calls(a0: &uo2cb::Tree<'_>, a1: &std::path::Path) { let _: Result<String, uo2cb::Refusal> = uo2cb::Tree::read(a0, a1); }
fn _130_calls(a0: &uo2cb::Tree<'_>, a1: &std::path::Path) { let _: Result<String, uo2cb::Refusal> = uo2cb::Tree::readlink(a0, a1); }
fn _131_calls(a0: &uo2cb::Tree<'_>, a1: &std::path::Path) { let _: Result<Vec<uo2cb::Entry>, uo2cb::Refusal> = uo2cb::Tree::list(a0, a1); }
fn _132_calls(a0: &uo2cb::Tree<'_>, a1: &std::path::Path) { let _: Result<uo2cb::core::tree::Attr, uo2cb::Refusal> = uo2cb::Tree::stat(a0, a1); }
fn _133_calls(a0: &uo2cb::Tree<'_>, a1: &std::path::Path, a2: &[u8]) { let _: Result<usize, uo2cb::Refusal> = uo2cb::Tree::write(a0, a1, a2); }
fn _134_calls(a0: &uo2cb::Tree<'_>, a1: &std::path::Path, a2: &std::path::Path) { let _: Result<(), uo2cb::Refusal> = uo2cb::Tree::symlink(a0, a1, a2); }
fn _135_calls(a0: &uo2cb::core::Name) { let _: &[u8] = uo2cb::core::Name::as_bytes(a0); }
fn _136_calls(a0: &uo2cb::core::Name, a1: &uo2cb::core::Name) { let _: bool = uo2cb::core::Name::is(a0, a1); }
fn _137_calls(a0: &uo2cb::core::NodeSet) { let _: bool = uo2cb::core::NodeSet::is_empty(a0); }
fn _138_calls(a0: &uo2cb::core::NodeSet) { let _: usize = uo2cb::core::NodeSet::len(a0); }
fn _139_calls(a0: &uo2cb::core::NodeSet, a1: uo2cb::core::NodeNum) { let _: bool = uo2cb::core::NodeSet::contains(a0, a1); }
fn _140_calls(a0: &uo2cb::core::heartbeat::Layer, a1: &[u8]) { let _: Option<&uo2cb::core::heartbeat::Region> = uo2cb::core::heartbeat::Layer::by_name(a0, a1); }
fn _141_calls(a0: &uo2cb::core::heartbeat::Layer, a1: Option<uo2cb::core::ItemId>) { let _: uo2cb::core::NodeSet = uo2cb::core::heartbeat::Layer::fill_node_map(a0, a1); }
fn _142_calls(a0: &uo2cb::core::heartbeat::Layer, a1: Option<uo2cb::core::ItemId>, a2: uo2cb::core::NodeNum) { let _: bool = uo2cb::core::heartbeat::Layer::check_node_status(a0, a1, a2); }
fn _143_calls(a0: &uo2cb::core::heartbeat::Layer, a1: uo2cb::core::ItemId) { let _: Option<&uo2cb::core::heartbeat::Region> = uo2cb::core::heartbeat::Layer::by_id(a0, a1); }
fn _144_calls(a0: &uo2cb::core::heartbeat::Layer, a1: uo2cb::core::NodeNum) { let _: Option<std::time::Duration> = uo2cb::core::heartbeat::Layer::live_since(a0, a1); }
fn _145_calls(a0: &uo2cb::core::heartbeat::Region) { let _: &uo2cb::core::NodeSet = uo2cb::core::heartbeat::Region::up(a0); }
fn _146_calls(a0: &uo2cb::core::heartbeat::Region, a1: uo2cb::core::NodeNum) { let _: Option<std::time::Duration> = uo2cb::core::heartbeat::Region::up_since(a0, a1); }
fn _147_calls(a0: &uo2cb::core::tree::Kind, a1: &[u8]) { let _: Option<usize> = uo2cb::core::tree::Kind::attribute(a0, a1); }
fn _148_calls(a0: &uo2cb::core::tree::Meta, a1: uo2cb::core::Stamp) { let _: bool = uo2cb::core::tree::Meta::is_access_due(a0, a1); }
fn _149_calls(a0: &uo2cb::lab::Error) { let _: uo2cb::lab::ErrorKind = uo2cb::lab::Error::kind(a0); }
fn _150_calls(a0: &uo2cb::lab::Lab) { let _: &std::path::Path = uo2cb::lab::Lab::dir(a0); }
fn _151_calls(a0: &uo2cb::lab::Lab) { let _: Result<(), uo2cb::lab::Error> = uo2cb::lab::Lab::check_rules(a0); }
fn _152_calls(a0: &uo2cb::lab::Lab) { let _: Result<(), uo2cb::lab::Error> = uo2cb::lab::Lab::heal(a0); }
fn _153_calls(a0: &uo2cb::lab::Lab) { let _: Result<uo2cb::protocol::Lab, uo2cb::lab::Error> = uo2cb::lab::Lab::status(a0); }
fn _154_calls(a0: &uo2cb::lab::Lab, a1: &str) { let _: Result<(), uo2cb::lab::Error> = uo2cb::lab::Lab::wait_agreed(a0, a1); }
fn _155_calls(a0: &uo2cb::lab::Lab, a1: &str) { let _: Result<String, uo2cb::lab::Error> = uo2cb::lab::Lab::call(a0, a1); }
fn _156_calls(a0: &uo2cb::lab::Lab, a1: std::time::Duration) { let _: Result<(), uo2cb::lab::Error> = uo2cb::lab::Lab::sleep(a0, a1); }
fn _157_calls(a0: &uo2cb::lab::Lab, a1: u8) { let _: Result<(), uo2cb::lab::Error> = uo2cb::lab::Lab::kill(a0, a1); }
fn _158_calls(a0: &uo2cb::lab::Lab, a1: u8) { let _: Result<(), uo2cb::lab::Error> = uo2cb::lab::Lab::partition(a0, a1); }
fn _159_calls(a0: &uo2cb::lab::Lab, a1: u8) { let _: Result<(), uo2cb::lab::Error> = uo2cb::lab::Lab::pause(a0, a1); }
fn _160_calls(a0: &uo2cb::lab::Lab, a1: u8) { let _: Result<(), uo2cb::lab::Error> = uo2cb::lab::Lab::resume(a0, a1); }
fn _161_calls(a0: &uo2cb::lab::Lab, a1: u8) { let _: Result<(), uo2cb::lab::Error> = uo2cb::lab::Lab::start(a0, a1); }
fn _162_calls(a0: &uo2cb::lab::Lab, a1: u8) { let _: Result<(), uo2cb::lab::Error> = uo2cb::lab::Lab::stop(a0, a1); }
fn _163_calls(a0: &uo2cb::lab::Lab, a1: u8) { let _: Result<(), uo2cb::lab::Error> = uo2cb::lab::Lab::wait_connected(a0, a1); }
fn _164_calls(a0: &uo2cb::lab::Lab, a1: u8) { let _: Result<(), uo2cb::lab::Error> = uo2cb::lab::Lab::wait_down(a0, a1); }
fn _165_calls(a0: &uo2cb::lab::Lab, a1: u8) { let _: Result<(), uo2cb::lab::Error> = uo2cb::lab::Lab::wait_fenced(a0, a1); }
fn _166_calls(a0: &uo2cb::lab::Lab, a1: u8) { let _: Result<(), uo2cb::lab::Error> = uo2cb::lab::Lab::wait_up(a0, a1); }
fn _167_calls(a0: &uo2cb::lab::Lab, a1: u8, a2: &str) { let _: std::process::Command = uo2cb::lab::Lab::command(a0, a1, a2); }
fn _168_calls(a0: &uo2cb::lab::Lab, a1: u8, a2: &uo2cb::CallFault) { let _: Result<(), uo2cb::lab::Error> = uo2cb::lab::Lab::add_call_fault(a0, a1, a2); }
fn _169_calls(a0: &uo2cb::lab::Lab, a1: u8, a2: &uo2cb::Faults) { let _: Result<(), uo2cb::lab::Error> = uo2cb::lab::Lab::set_disk_faults(a0, a1, a2); }
fn _170_calls(a0: &uo2cb::lab::Lab, a1: u8, a2: f64) { let _: Result<(), uo2cb::lab::Error> = uo2cb::lab::Lab::loss(a0, a1, a2); }
fn _171_calls(a0: &uo2cb::lab::Lab, a1: u8, a2: std::time::Duration) { let _: Result<(), uo2cb::lab::Error> = uo2cb::lab::Lab::delay(a0, a1, a2); }
fn _172_calls(a0: &uo2cb::lab::Lab, a1: u8, a2: u8) { let _: Result<(), uo2cb::lab::Error> = uo2cb::lab::Lab::partition_pair(a0, a1, a2); }
fn _173_calls(a0: &uo2cb::protocol::CallFaultState) { let _: Option<String> = uo2cb::protocol::CallFaultState::unused_warning(a0); }
fn _174_calls(a0: std::time::Duration) { let _: String = uo2cb::utc(a0); }
fn _175_calls(a0: std::time::Duration) { let _: uo2cb::core::Instant = uo2cb::core::Instant::at(a0); }
fn _176_calls(a0: u64) { let _: Option<uo2cb::core::NodeNum> = uo2cb::core::NodeNum::new(a0); }
fn _177_calls(a0: uo2cb::Builder) { let _: Result<uo2cb::Node, uo2cb::Error> = uo2cb::Builder::start(a0); }
fn _178_calls(a0: uo2cb::Builder) { let _: uo2cb::Builder = uo2cb::Builder::mainline(a0); }
fn _179_calls(a0: uo2cb::Builder) { let _: uo2cb::Builder = uo2cb::Builder::user_heartbeat(a0); }
fn _180_calls(a0: uo2cb::Builder, a1: &uo2cb::FastClock) { let _: uo2cb::Builder = uo2cb::Builder::clock(a0, a1); }
fn _181_calls(a0: uo2cb::Builder, a1: Box<dyn uo2cb::core::heartbeat::Method>) { let _: uo2cb::Builder = uo2cb::Builder::method(a0, a1); }
fn _182_calls(a0: uo2cb::Builder, a1: String) { let _: uo2cb::Builder = uo2cb::Builder::heartbeat_mode(a0, a1); }
fn _183_calls(a0: uo2cb::Builder, a1: Vec<String>) { let _: uo2cb::Builder = uo2cb::Builder::mount_identities(a0, a1); }
fn _184_calls(a0: uo2cb::Builder, a1: Vec<String>) { let _: uo2cb::Builder = uo2cb::Builder::other_subsystems(a0, a1); }
fn _185_calls(a0: uo2cb::Builder, a1: bool) { let _: uo2cb::Builder = uo2cb::Builder::allow_other(a0, a1); }
fn _186_calls(a0: uo2cb::Builder, a1: bool) { let _: uo2cb::Builder = uo2cb::Builder::block_devices_only(a0, a1); }
fn _187_calls(a0: uo2cb::Builder, a1: bool) { let _: uo2cb::Builder = uo2cb::Builder::changeable_faults(a0, a1); }
fn _188_calls(a0: uo2cb::Builder, a1: bool) { let _: uo2cb::Builder = uo2cb::Builder::kernel(a0, a1); }
fn _189_calls(a0: uo2cb::Builder, a1: bool) { let _: uo2cb::Builder = uo2cb::Builder::stop_on_fence(a0, a1); }
fn _190_calls(a0: uo2cb::Builder, a1: bool) { let _: uo2cb::Builder = uo2cb::Builder::trace(a0, a1); }
fn _191_calls(a0: uo2cb::Builder, a1: std::path::PathBuf) { let _: uo2cb::Builder = uo2cb::Builder::control(a0, a1); }
fn _192_calls(a0: uo2cb::Builder, a1: std::path::PathBuf) { let _: uo2cb::Builder = uo2cb::Builder::mount(a0, a1); }
fn _193_calls(a0: uo2cb::Builder, a1: std::time::Duration) { let _: uo2cb::Builder = uo2cb::Builder::client_timeout(a0, a1); }
fn _194_calls(a0: uo2cb::Builder, a1: uo2cb::CallFault) { let _: uo2cb::Builder = uo2cb::Builder::call_fault(a0, a1); }
fn _195_calls(a0: uo2cb::Builder, a1: uo2cb::Faults) { let _: uo2cb::Builder = uo2cb::Builder::faults(a0, a1); }
fn _196_calls(a0: uo2cb::Builder, a1: uo2cb::FenceAction) { let _: uo2cb::Builder = uo2cb::Builder::fence(a0, a1); }
fn _197_calls(a0: uo2cb::Builder, a1: uo2cb::LogTarget, a2: uo2cb::LogFormat) { let _: uo2cb::Builder = uo2cb::Builder::log(a0, a1, a2); }
fn _198_calls(a0: uo2cb::Builder, a1: uo2cb::core::Release) { let _: uo2cb::Builder = uo2cb::Builder::kernel_version(a0, a1); }
fn _199_calls(a0: uo2cb::Builder, a1: uo2cb::core::View, a2: std::path::PathBuf) { let _: uo2cb::Builder = uo2cb::Builder::mount_view(a0, a1, a2); }
fn _200_calls(a0: uo2cb::Node) { let _: () = uo2cb::Node::finish(a0); }
fn _201_calls(a0: uo2cb::Refusal) { let _: &'static str = uo2cb::Refusal::rule(a0); }
fn _202_calls(a0: uo2cb::Refusal) { let _: uo2cb::core::Errno = uo2cb::Refusal::errno(a0); }
fn _203_calls(a0: uo2cb::Refusal, a1: Option<&str>) { let _: String = uo2cb::Refusal::explained(a0, a1); }
fn _204_calls(a0: uo2cb::core::Errno) { let _: Option<&'static str> = uo2cb::core::Errno::name(a0); }
fn _205_calls(a0: uo2cb::core::Instant) { let _: std::time::Duration = uo2cb::core::Instant::since_start(a0); }
fn _206_calls(a0: uo2cb::core::Instant, a1: std::time::Duration) { let _: uo2cb::core::Instant = uo2cb::core::Instant::after(a0, a1); }
fn _207_calls(a0: uo2cb::core::Instant, a1: uo2cb::core::Instant) { let _: std::time::Duration = uo2cb::core::Instant::since(a0, a1); }
fn _208_calls(a0: uo2cb::core::ItemId, a1: uo2cb::core::Name, a2: &'static str, a3: uo2cb::core::heartbeat::EventScope) { let _: uo2cb::core::heartbeat::Region = uo2cb::core::heartbeat::Region::new(a0, a1, a2, a3); }
fn _209_calls(a0: uo2cb::core::NodeNum) { let _: u8 = uo2cb::core::NodeNum::get(a0); }
fn _210_calls(a0: uo2cb::core::Release) { let _: uo2cb::core::tree::Order = uo2cb::core::Release::order(a0); }
fn _211_calls(a0: uo2cb::core::net::SendError) { let _: uo2cb::core::Errno = uo2cb::core::net::SendError::errno(a0); }
fn _212_calls(a0: uo2cb::core::net::wire::SystemStatus) { let _: u32 = uo2cb::core::net::wire::SystemStatus::number(a0); }
fn _213_calls(a0: uo2cb::core::tree::Attribute) { let _: uo2cb::core::tree::Attribute = uo2cb::core::tree::Attribute::not_in_kernel(a0); }
fn _214_calls(a0: uo2cb::core::tree::Object) { let _: uo2cb::core::tree::FileType = uo2cb::core::tree::Object::file_type(a0); }
fn _215_calls(a0: uo2cb::lab::Builder, a1: &str) { let _: Result<uo2cb::lab::Lab, uo2cb::lab::Error> = uo2cb::lab::Builder::up(a0, a1); }
fn _216_calls(a0: uo2cb::lab::Builder, a1: std::path::PathBuf) { let _: uo2cb::lab::Builder = uo2cb::lab::Builder::dir(a0, a1); }
fn _217_calls(a0: uo2cb::lab::Builder, a1: std::path::PathBuf) { let _: uo2cb::lab::Builder = uo2cb::lab::Builder::program(a0, a1); }
fn _218_calls(a0: uo2cb::protocol::Time) { let _: std::time::Duration = uo2cb::protocol::Time::unix(a0); }
fn _219_has(value: uo2cb::Builder) { fn has<T: Debug + Default + Send + Unpin>(_: T) {} has(value) }
fn _220_has(value: uo2cb::CallFault) { fn has<T: Clone + Debug + Display + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _221_has(value: uo2cb::CallFaultError) { fn has<T: Clone + Debug + Display + Eq + Error + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _222_has(value: uo2cb::Entry) { fn has<T: Clone + Debug + Eq + Ord + PartialEq + PartialOrd + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _223_has(value: uo2cb::Error) { fn has<T: Debug + Display + Error + Send + Sync + Unpin>(_: T) {} has(value) }
fn _224_has(value: uo2cb::FastClock) { fn has<T: Clone + Debug + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _225_has(value: uo2cb::Faults) { fn has<T: Clone + Debug + Default + Display + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _226_has(value: uo2cb::FaultsError) { fn has<T: Clone + Debug + Display + Eq + Error + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _227_has(value: uo2cb::FenceAction) { fn has<T: Clone + Debug + Default + Display + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _228_has(value: uo2cb::LogFormat) { fn has<T: Clone + Copy + Debug + Default + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _229_has(value: uo2cb::LogTarget) { fn has<T: Debug + Default + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _230_has(value: uo2cb::Node) { fn has<T: Debug + Send + Sync + Unpin>(_: T) {} has(value) }
fn _231_has(value: uo2cb::Refusal) { fn has<T: Clone + Copy + Debug + Display + Eq + Error + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _232_has(value: uo2cb::ShutdownHandle) { fn has<T: Clone + Debug + Default + Send + Sync + Unpin>(_: T) {} has(value) }
fn _233_has(value: uo2cb::Starting) { fn has<T: Debug + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _234_has(value: uo2cb::Subscription) { fn has<T: Debug + Send + Sync + Unpin>(_: T) {} has(value) }
fn _235_has(value: uo2cb::Tree<'_>) { fn has<T: Clone + Copy + Debug + Send + Sync + Unpin>(_: T) {} has(value) }
fn _236_has(value: uo2cb::UpIn) { fn has<T: Clone + Debug + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _237_has(value: uo2cb::core::Call) { fn has<T: Clone + Copy + Debug + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _238_has(value: uo2cb::core::Caller) { fn has<T: Clone + Copy + Debug + Default + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _239_has(value: uo2cb::core::Errno) { fn has<T: Clone + Copy + Debug + Display + Eq + Hash + Ord + PartialEq + PartialOrd + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _240_has(value: uo2cb::core::FenceDeadlines) { fn has<T: Clone + Copy + Debug + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _241_has(value: uo2cb::core::Instant) { fn has<T: Clone + Copy + Debug + Default + Eq + Ord + PartialEq + PartialOrd + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _242_has(value: uo2cb::core::ItemId) { fn has<T: Clone + Copy + Debug + Eq + Hash + Ord + PartialEq + PartialOrd + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _243_has(value: uo2cb::core::Name) { fn has<T: Clone + Debug + Display + Eq + Hash + Ord + PartialEq + PartialOrd + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _244_has(value: uo2cb::core::NodeNum) { fn has<T: Clone + Copy + Debug + Display + Eq + Hash + Ord + PartialEq + PartialOrd + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _245_has(value: uo2cb::core::NodeSet) { fn has<T: Clone + Copy + Debug + Default + Display + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _246_has(value: uo2cb::core::Now) { fn has<T: Clone + Copy + Debug + Default + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _247_has(value: uo2cb::core::Release) { fn has<T: Clone + Copy + Debug + Default + Display + Eq + Hash + Ord + PartialEq + PartialOrd + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _248_has(value: uo2cb::core::RequestId) { fn has<T: Clone + Copy + Debug + Eq + Hash + Ord + PartialEq + PartialOrd + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _249_has(value: uo2cb::core::Stamp) { fn has<T: Clone + Copy + Debug + Default + Eq + Ord + PartialEq + PartialOrd + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _250_has(value: uo2cb::core::View) { fn has<T: Clone + Copy + Debug + Eq + Hash + Ord + PartialEq + PartialOrd + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _251_has(value: uo2cb::core::heartbeat::Cause) { fn has<T: Clone + Copy + Debug + Display + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _252_has(value: uo2cb::core::heartbeat::Context<'_>) { fn has<T: Debug + RefUnwindSafe + Send + Sync + Unpin>(_: T) {} has(value) }
fn _253_has(value: uo2cb::core::heartbeat::EventScope) { fn has<T: Clone + Copy + Debug + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _254_has(value: uo2cb::core::heartbeat::Layer) { fn has<T: Debug + Default + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _255_has(value: uo2cb::core::heartbeat::NodeName) { fn has<T: Clone + Debug + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _256_has(value: uo2cb::core::heartbeat::Region) { fn has<T: Clone + Debug + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _257_has(value: uo2cb::core::net::SendError) { fn has<T: Clone + Copy + Debug + Display + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _258_has(value: uo2cb::core::net::wire::SystemStatus) { fn has<T: Clone + Copy + Debug + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _259_has(value: uo2cb::core::ocfs2::Uuid) { fn has<T: Clone + Copy + Debug + Display + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _260_has(value: uo2cb::core::tree::Attr) { fn has<T: Clone + Copy + Debug + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _261_has(value: uo2cb::core::tree::Attribute) { fn has<T: Debug + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _262_has(value: uo2cb::core::tree::FileType) { fn has<T: Clone + Copy + Debug + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _263_has(value: uo2cb::core::tree::Kind) { fn has<T: Debug + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _264_has(value: uo2cb::core::tree::Meta) { fn has<T: Clone + Copy + Debug + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _265_has(value: uo2cb::core::tree::Object) { fn has<T: Clone + Copy + Debug + Eq + Hash + Ord + PartialEq + PartialOrd + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _266_has(value: uo2cb::core::tree::Order) { fn has<T: Clone + Copy + Debug + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _267_has(value: uo2cb::core::tree::Owner) { fn has<T: Clone + Copy + Debug + Default + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _268_has(value: uo2cb::core::tree::Stored) { fn has<T: Clone + Copy + Debug + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _269_has(value: uo2cb::lab::Builder) { fn has<T: Clone + Debug + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _270_has(value: uo2cb::lab::Error) { fn has<T: Debug + Display + Error + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _271_has(value: uo2cb::lab::ErrorKind) { fn has<T: Clone + Copy + Debug + Eq + Hash + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _272_has(value: uo2cb::lab::Lab) { fn has<T: Debug + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _273_has(value: uo2cb::protocol::CallFaultState) { fn has<T: Clone + Debug + Default + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _274_has(value: uo2cb::protocol::Cause) { fn has<T: Clone + Debug + Default + Display + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _275_has(value: uo2cb::protocol::Clock) { fn has<T: Clone + Debug + Default + Display + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _276_has(value: uo2cb::protocol::Cluster) { fn has<T: Clone + Debug + Default + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _277_has(value: uo2cb::protocol::Details) { fn has<T: Clone + Debug + Default + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _278_has(value: uo2cb::protocol::Disk) { fn has<T: Clone + Debug + Default + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _279_has(value: uo2cb::protocol::Edge) { fn has<T: Clone + Debug + Default + Display + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _280_has(value: uo2cb::protocol::ErrorCode) { fn has<T: Clone + Debug + Default + Display + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _281_has(value: uo2cb::protocol::Failure) { fn has<T: Clone + Debug + Default + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _282_has(value: uo2cb::protocol::Fence) { fn has<T: Clone + Debug + Default + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _283_has(value: uo2cb::protocol::Hold) { fn has<T: Clone + Debug + Default + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _284_has(value: uo2cb::protocol::Lab) { fn has<T: Clone + Debug + Default + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _285_has(value: uo2cb::protocol::LabRegion) { fn has<T: Clone + Debug + Default + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _286_has(value: uo2cb::protocol::LinkDelay) { fn has<T: Clone + Debug + Default + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _287_has(value: uo2cb::protocol::LinkLoss) { fn has<T: Clone + Debug + Default + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _288_has(value: uo2cb::protocol::LogFields) { fn has<T: Clone + Debug + Default + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _289_has(value: uo2cb::protocol::Member) { fn has<T: Clone + Debug + Default + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _290_has(value: uo2cb::protocol::MirroredRegion) { fn has<T: Clone + Debug + Default + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _291_has(value: uo2cb::protocol::Net) { fn has<T: Clone + Debug + Default + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _292_has(value: uo2cb::protocol::Node) { fn has<T: Clone + Debug + Default + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _293_has(value: uo2cb::protocol::NodeRef) { fn has<T: Clone + Debug + Default + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _294_has(value: uo2cb::protocol::ObservationGap) { fn has<T: Clone + Debug + Default + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _295_has(value: uo2cb::protocol::OtherDeadTime) { fn has<T: Clone + Debug + Default + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _296_has(value: uo2cb::protocol::OwnSlot) { fn has<T: Clone + Debug + Default + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _297_has(value: uo2cb::protocol::Peer) { fn has<T: Clone + Debug + Default + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _298_has(value: uo2cb::protocol::PeerPhase) { fn has<T: Clone + Debug + Default + Display + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _299_has(value: uo2cb::protocol::Quorum) { fn has<T: Clone + Debug + Default + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _300_has(value: uo2cb::protocol::QuorumDecision) { fn has<T: Clone + Debug + Default + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _301_has(value: uo2cb::protocol::Recovery) { fn has<T: Clone + Debug + Default + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _302_has(value: uo2cb::protocol::Refusal) { fn has<T: Clone + Debug + Default + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _303_has(value: uo2cb::protocol::Region) { fn has<T: Clone + Debug + Default + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _304_has(value: uo2cb::protocol::RegionPhase) { fn has<T: Clone + Debug + Default + Display + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _305_has(value: uo2cb::protocol::Status) { fn has<T: Clone + Debug + Default + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _306_has(value: uo2cb::protocol::Stopping) { fn has<T: Clone + Debug + Default + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _307_has(value: uo2cb::protocol::Time) { fn has<T: Clone + Copy + Debug + Default + Display + Eq + Hash + Ord + PartialEq + PartialOrd + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _308_has(value: uo2cb::protocol::Up) { fn has<T: Clone + Debug + Default + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _309_has(value: uo2cb::protocol::Violation) { fn has<T: Clone + Debug + Default + Eq + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
fn _310_has(value: uo2cb::setup::ConfigProblems) { fn has<T: Clone + Debug + Display + Eq + Error + PartialEq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>(_: T) {} has(value) }
