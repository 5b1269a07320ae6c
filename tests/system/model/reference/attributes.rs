//! The reference model's validation rules for attribute writes.

use uo2cb_core::Errno;

use super::{Kind, Opening, Reference, Res};
use crate::model::attribute_values;

impl Reference {
    /// Returns false if the write has to wait for the driver.
    pub(super) fn store(&mut self, request: u64, dir: &str, name: &'static str, value: &[u8]) -> Res<bool> {
        if self.attribute(dir, name).is_none_or(|(_, mode, _)| mode & 0o222 == 0) {
            return Err(Errno::EACCES);
        }
        if self.is_being_removed(dir) {
            return Err(Errno::ENOENT);
        }
        let started = self.opening.iter().any(|opening| opening.dir.as_deref() == Some(dir));
        if started && ["block_bytes", "start_block", "blocks", "dev"].contains(&name) {
            return Err(Errno::EINVAL);
        }

        match name {
            "heartbeat_mode" => self.store_heartbeat_mode(value)?,
            "idle_timeout_ms" | "keepalive_delay_ms" | "reconnect_delay_ms" => {
                self.store_timeout(dir, name, value)?
            }
            "fence_method" => {
                let text = String::from_utf8_lossy(value).to_ascii_lowercase();
                if text != "reset\n" && text != "panic\n" {
                    return Err(Errno::EINVAL);
                }
                self.set_text(dir, name, text);
            }
            "num" => self.store_num(dir, value)?,
            "ipv4_port" => match attribute_values::number(value)? {
                0 => return Err(Errno::EINVAL),
                new @ 1..=65534 => self.set_once(dir, name, format!("{new}\n"), false)?,
                _ => return Err(Errno::ERANGE),
            },
            "ipv4_address" => {
                let new = attribute_values::address(value)?;
                self.set_once(dir, name, format!("{new}\n"), true)?;
            }
            "local" => return self.store_local(request, dir, value),
            "dead_threshold" => {
                let new = attribute_values::decimal(value)? as u32;
                if new > 2 && self.all(&[Kind::DiskRegion]).is_empty() {
                    self.dead_threshold = new;
                }
            }
            "mode" => self.store_disk_mode(value)?,
            "block_bytes" => match attribute_values::number(value)? {
                new @ (512 | 1024 | 2048 | 4096) => self.set_text(dir, name, format!("{new}\n")),
                512..=4096 => return Err(Errno::EINVAL),
                _ => return Err(Errno::ERANGE),
            },
            "start_block" => {
                let new = attribute_values::strict(value)?;
                self.set_text(dir, name, format!("{new}\n"));
            }
            "blocks" => match attribute_values::number(value)? {
                new @ 1..=255 => self.set_text(dir, name, format!("{new}\n")),
                _ => return Err(Errno::ERANGE),
            },
            "dev" => return self.store_dev(request, dir, value),
            _ => return Err(Errno::EACCES),
        }
        Ok(true)
    }

    fn store_heartbeat_mode(&mut self, value: &[u8]) -> Res<()> {
        if self.cluster().is_some() {
            return Err(Errno::EBUSY);
        }
        self.method = match value {
            b"user" | b"user\n" => "user",
            b"disk" | b"disk\n" => "disk",
            _ => return Err(Errno::EINVAL),
        };
        Ok(())
    }

    fn store_timeout(&mut self, dir: &str, name: &'static str, value: &[u8]) -> Res<()> {
        let new = attribute_values::number(value)?;
        if new == 0 {
            return Err(Errno::EINVAL);
        }
        if new >= 4_294_967_295 {
            return Err(Errno::ERANGE);
        }

        let idle = if name == "idle_timeout_ms" { new } else { self.number(dir, "idle_timeout_ms") };
        let keepalive =
            if name == "keepalive_delay_ms" { new } else { self.number(dir, "keepalive_delay_ms") };
        if idle <= keepalive {
            return Err(Errno::EINVAL);
        }
        self.set_text(dir, name, format!("{new}\n"));
        Ok(())
    }

    fn store_num(&mut self, dir: &str, value: &[u8]) -> Res<()> {
        let new = attribute_values::number(value)?;
        if new >= 255 {
            return Err(Errno::ERANGE);
        }
        if self.written(dir, "ipv4_address").is_none() || self.written(dir, "ipv4_port").is_none() {
            return Err(Errno::EINVAL);
        }
        self.set_once(dir, "num", format!("{new}\n"), true)
    }

    fn store_disk_mode(&mut self, value: &[u8]) -> Res<()> {
        let text = String::from_utf8_lossy(value).to_ascii_lowercase();
        let word = text.strip_suffix('\n').unwrap_or(&text);
        if word.is_empty() {
            return Err(Errno::EINVAL);
        }
        let known = ["local", "global"].into_iter().find(|known| known.starts_with(word));
        let mode = known.ok_or(Errno::EINVAL)?;

        if self.all(&[Kind::DiskRegion]).is_empty() {
            self.disk_mode = mode;
        }
        Ok(())
    }

    fn store_dev(&mut self, request: u64, dir: &str, value: &[u8]) -> Res<bool> {
        let local = self.local.clone().ok_or(Errno::EINVAL)?;
        let descriptor = attribute_values::number(value)?;
        let unset = |name| self.number(dir, name) == 0;
        if descriptor > i32::MAX as u64
            || unset("blocks")
            || unset("start_block")
            || unset("block_bytes")
            || self.number(&local, "num") >= self.number(dir, "blocks")
        {
            return Err(Errno::EINVAL);
        }

        self.opening.push(Opening { request, dir: Some(dir.to_owned()) });
        self.out.push(format!("open disk {descriptor} for {request}"));
        Ok(false)
    }

    fn set_once(&mut self, dir: &str, name: &'static str, text: String, unique: bool) -> Res<()> {
        let taken = |node: &String| self.written(node, name) == Some(&text);
        if unique && self.all(&[Kind::Node]).iter().any(taken) {
            return Err(Errno::EEXIST);
        }
        if self.written(dir, name).is_some() {
            return Err(Errno::EBUSY);
        }
        self.set_text(dir, name, text);
        Ok(())
    }

    fn store_local(&mut self, request: u64, dir: &str, value: &[u8]) -> Res<bool> {
        let wanted = attribute_values::number(value)? != 0;
        if ["num", "ipv4_port", "ipv4_address"].iter().any(|name| self.written(dir, name).is_none()) {
            return Err(Errno::EINVAL);
        }

        let now = self.local.clone().or(self.starting.clone().map(|(node, _)| node));
        match now {
            None if wanted => {
                self.starting = Some((dir.to_owned(), request));
                let address = self.text(dir, "ipv4_address");
                let port = self.number(dir, "ipv4_port");
                self.out.push(format!("listen at {}:{port} for {request}", address.trim()));
                return Ok(false);
            }
            Some(other) if wanted && other != dir => return Err(Errno::EBUSY),
            Some(other) if !wanted && other == dir => {
                self.local = None;
                self.starting = None;
                self.out.push("stop listening".to_owned());
                self.stop_regions();
            }
            _ => {}
        }
        Ok(true)
    }
}
