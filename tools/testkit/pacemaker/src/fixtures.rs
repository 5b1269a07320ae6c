//! Test fixtures based on the example cluster, which has two nodes, one resource group and a fence device for
//! each node.

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::cib_query::Cib;
use super::fence_agents::FenceAgent;
use super::fence_devices::{FenceDevice, assign_targets};
use super::input::ClusterFiles;
use super::lab_corosync::LabCorosyncConf;
use super::model::ClusterModel;
use super::normalized_cib::NormalizedCib;
use super::scheduler::Parameters;
use super::tools::Tools;

pub(crate) const CIB: &str = include_str!("../../../examples/cib.xml");
pub(crate) const CONF: &str = include_str!("../../../examples/corosync.conf");

pub(crate) fn files(conf: &str, cib: &str) -> ClusterFiles {
    ClusterFiles::from_text(Path::new("corosync.conf"), conf, Path::new("cib.xml"), cib).unwrap()
}

/// Builds a model with the help of the host's Pacemaker.
pub(crate) fn build_model(conf: &str, cib: &str) -> ClusterModel {
    ClusterModel::new(&files(conf, cib), &Tools::default()).unwrap()
}

/// Converts a CIB for an installation that has no schemas.
pub(crate) fn normalized(cib: &str) -> NormalizedCib {
    let files = files(CONF, cib);
    let cib = files.parse().unwrap();
    let network = LabCorosyncConf::new(&files, &cib, &mut Vec::new()).unwrap();
    NormalizedCib::new(&files, &cib, &network, &Tools { root: Some("/nowhere".into()) })
}

pub(crate) fn primitive(id: &str, agent: &str, inner: &str) -> String {
    format!("<primitive id='{id}' class='ocf' provider='heartbeat' type='{agent}'>{inner}</primitive>")
}

pub(crate) fn parameters(settings: &str) -> Parameters {
    let pairs = settings.split(' ').filter_map(|one| one.split_once('='));
    pairs.map(|(name, value)| (name.into(), value.into())).collect()
}

/// Returns a fence device for a cluster with the nodes a, b and c. All three nodes may use the device.
pub(crate) fn device(name: &str, agent: &str, settings: &str) -> FenceDevice {
    let name = name.into();
    let agent = FenceAgent::new(agent);
    let parameters = vec![parameters(settings); 3];
    let mut devices =
        [FenceDevice { name, agent, parameters, allowed_on: (0..3).collect(), ..FenceDevice::default() }];
    assign_targets(&mut devices, &Cib::parse("<cib/>").unwrap(), &["a", "b", "c"].map(String::from));
    devices[0].clone()
}

/// Returns the example CIB with XML fragments inserted. Each pair is a parent element and the fragment to
/// insert into it. If the parent is given by tag name, the fragment becomes its last child. If the parent is
/// given by ID, the fragment becomes its first child.
pub(crate) fn cib_with(more: &[(&str, &str)]) -> String {
    let mut cib = CIB
        .replace("<status/>", "")
        .replace("pacemaker-3.0", "pacemaker-3.5")
        .replace("<nodes/>", "<nodes></nodes>")
        .replace("<constraints/>", "<constraints></constraints>");
    for (parent, more) in more {
        let first = cib.find(&format!("id=\"{parent}\"")).map(|at| at + cib[at..].find('>').unwrap() + 1);
        cib.insert_str(cib.find(&format!("</{parent}>")).or(first).unwrap(), more);
    }
    cib
}

/// Converts settings such as `a=1 b=2` to `nvpair` elements. `block` is a space-separated list of the
/// elements to wrap them in, outermost first.
pub(crate) fn nvpairs(block: &str, settings: &str) -> String {
    static IDS: AtomicUsize = AtomicUsize::new(0);
    let id = || format!("id{}", IDS.fetch_add(1, Ordering::Relaxed));
    let pair = |(name, value)| format!("<nvpair id=\"{}\" name=\"{name}\" value=\"{value}\"/>", id());
    let pairs: String = settings.split(' ').filter_map(|one| one.split_once('=')).map(pair).collect();
    block.split(' ').filter(|name| !name.is_empty()).rev().fold(pairs, |inner, name| {
        if name.ends_with("_defaults") {
            format!("<{name}>{inner}</{name}>")
        } else {
            format!("<{name} id=\"{}\">{inner}</{name}>", id())
        }
    })
}
