//! The `logmask` files in sysfs, which enable and disable log messages by subject.

use crate::error::Refusal;
use crate::tree::{Attribute, files};

files! {
    /// The subject of a log message. Each subject has a file in the directory `logmask`. The directory lists
    /// the variants from last to first, which gives the kernel's order.
    ///
    /// uo2cb logs nothing for most subjects, so writing to their files has no effect on the log.
    pub enum Subject {
        DlmMaster = Attribute::read_write("DLM_MASTER"),
        DlmDomain = Attribute::read_write("DLM_DOMAIN"),
        Dlmfs = Attribute::read_write("DLMFS"),
        Conn = Attribute::read_write("CONN"),
        Notice = Attribute::read_write("NOTICE"),
        Socket = Attribute::read_write("SOCKET"),
        Heartbeat = Attribute::read_write("HEARTBEAT"),
        Quorum = Attribute::read_write("QUORUM"),
        Dlm = Attribute::read_write("DLM"),
        Tcp = Attribute::read_write("TCP"),
        Msg = Attribute::read_write("MSG"),
        Error = Attribute::read_write("ERROR"),
        Kthread = Attribute::read_write("KTHREAD"),
        DlmThread = Attribute::read_write("DLM_THREAD"),
        DlmRecovery = Attribute::read_write("DLM_RECOVERY"),
        Vote = Attribute::read_write("VOTE"),
        DlmGlue = Attribute::read_write("DLM_GLUE"),
        Basts = Attribute::read_write("BASTS"),
        HbBio = Attribute::read_write("HB_BIO"),
        Cluster = Attribute::read_write("CLUSTER"),
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Mask {
    Allow,
    /// Messages are not logged, even if another setting such as `Config::log_watched` enables them.
    Deny,
    /// Messages are not logged, unless another setting enables them.
    Off,
}

impl Mask {
    const ALL: [Self; 3] = [Self::Allow, Self::Deny, Self::Off];

    fn as_str(self) -> &'static str {
        match self {
            Self::Allow => "allow",
            Self::Deny => "deny",
            Self::Off => "off",
        }
    }
}

#[derive(Debug)]
pub(crate) struct LogMask([Mask; Subject::ATTRIBUTES.len()]);

impl Default for LogMask {
    fn default() -> Self {
        let mut masks = [Mask::Off; Subject::ATTRIBUTES.len()];
        for subject in [Subject::Error, Subject::Notice] {
            masks[subject as usize] = Mask::Allow;
        }
        Self(masks)
    }
}

impl LogMask {
    pub(crate) fn allows(&self, subject: Subject) -> bool {
        self.0[subject as usize] == Mask::Allow
    }

    pub(crate) fn denies(&self, subject: Subject) -> bool {
        self.0[subject as usize] == Mask::Deny
    }

    pub(crate) fn value(&self, subject: Subject) -> &'static str {
        self.0[subject as usize].as_str()
    }

    /// The data must start with `allow`, `deny` or `off`, in any case. The rest is ignored.
    pub(crate) fn set(&mut self, subject: Subject, data: &[u8]) -> Result<(), Refusal> {
        let is_prefix_of_data = |mask: &Mask| {
            let word = mask.as_str().as_bytes();
            data.get(..word.len()).is_some_and(|head| head.eq_ignore_ascii_case(word))
        };
        let mask = Mask::ALL.into_iter().find(is_prefix_of_data).ok_or(Refusal::BadMask)?;
        self.0[subject as usize] = mask;
        Ok(())
    }
}
