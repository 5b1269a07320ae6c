//! Other software that drives or installs uo2cb: Corosync, Pacemaker, systemd, pytest and the packages.

pub(crate) mod ci_examples;
mod ci_recipe;
mod corosync;
mod fence_peer;
mod ocf;
mod ocf_pacemaker;
mod package;
mod systemd;
mod volumes_example;
mod wheel;
