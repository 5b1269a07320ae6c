//! Serializes paths, which need not be UTF-8, and the values that have only a text form.

use std::ffi::OsString;
use std::fmt::Display;
use std::path::PathBuf;
use std::str::FromStr;

use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use uo2cb_blockio::Script;
use uo2cb_control::CallFault;
use uo2cb_core::{Release, View};

use crate::daemon::fence_action::FenceAction;
use crate::daemon::log::LogFormat;
use crate::error::view_name;

pub(super) const VIEWS: [View; 3] = [View::Config, View::Sysfs, View::Debugfs];

/// Serializes a [`LogFormat`], without adding serde's traits to the library's interface.
#[derive(Serialize, Deserialize)]
#[serde(remote = "LogFormat")]
pub(super) enum LogFormatVariants {
    Text,
    Json,
}

pub(super) fn serialize<T: Encode, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
    value.encode().serialize(serializer)
}

pub(super) fn deserialize<'a, T: Encode, D: Deserializer<'a>>(deserializer: D) -> Result<T, D::Error> {
    T::decode(T::Encoded::deserialize(deserializer)?).map_err(D::Error::custom)
}

pub(super) trait Encode: Sized {
    type Encoded: Serialize + DeserializeOwned;

    fn encode(&self) -> Self::Encoded;
    fn decode(encoded: Self::Encoded) -> Result<Self, String>;
}

/// A value that is encoded as on the command line.
pub(super) trait Text: Display + FromStr<Err: Display> {}

impl Text for CallFault {}
impl Text for FenceAction {}
impl Text for Release {}
impl Text for Script {}

impl<T: Text> Encode for T {
    type Encoded = String;

    fn encode(&self) -> String {
        self.to_string()
    }

    fn decode(text: String) -> Result<Self, String> {
        text.parse().map_err(|error: T::Err| error.to_string())
    }
}

impl Encode for PathBuf {
    type Encoded = OsString;

    fn encode(&self) -> OsString {
        self.into()
    }

    fn decode(path: OsString) -> Result<Self, String> {
        Ok(path.into())
    }
}

impl Encode for (View, PathBuf) {
    type Encoded = (String, OsString);

    fn encode(&self) -> Self::Encoded {
        (view_name(self.0).into(), self.1.encode())
    }

    fn decode((name, dir): Self::Encoded) -> Result<Self, String> {
        let view = VIEWS.into_iter().find(|view| view_name(*view) == name);
        Ok((view.ok_or_else(|| format!("unknown tree {name}"))?, dir.into()))
    }
}

impl<T: Encode> Encode for Option<T> {
    type Encoded = Option<T::Encoded>;

    fn encode(&self) -> Self::Encoded {
        self.as_ref().map(T::encode)
    }

    fn decode(encoded: Self::Encoded) -> Result<Self, String> {
        encoded.map(T::decode).transpose()
    }
}

impl<T: Encode> Encode for Vec<T> {
    type Encoded = Vec<T::Encoded>;

    fn encode(&self) -> Self::Encoded {
        self.iter().map(T::encode).collect()
    }

    fn decode(encoded: Self::Encoded) -> Result<Self, String> {
        encoded.into_iter().map(T::decode).collect()
    }
}
