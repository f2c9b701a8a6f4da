use std::sync::Arc;

use crate::call::{Handle, Outcome, fields};
use crate::{Call, Config, Fields, Hold, LogOptions, Lsn, Reader, Result, Writer, WriterOptions, sys};

/// A connection to a cluster. One can serve all logs of a process, and clones share it.
#[derive(Clone, Debug)]
pub struct Client(Arc<Handle>);

impl Client {
    /// Connects to a cluster.
    pub fn connect(config: Config) -> Call<'static, Client> {
        Call::new(sys::BTRLOG_OP_CONNECT, None, |o| Client(o.handle.into())).options(config.0)
    }

    /// Creates an empty log.
    pub fn create<'a>(&'a self, log: &'a str, options: LogOptions) -> Call<'a, ()> {
        Call::new(sys::BTRLOG_OP_CREATE, &self.0, drop).text(log).options(options.0)
    }

    /// Changes the given options of a log.
    pub fn update<'a>(&'a self, log: &'a str, options: LogOptions) -> Call<'a, ()> {
        Call::new(sys::BTRLOG_OP_UPDATE, &self.0, drop).text(log).options(options.0)
    }

    /// Fences the writer, and removes the log for good.
    pub fn delete<'a>(&'a self, log: &'a str) -> Call<'a, ()> {
        Call::new(sys::BTRLOG_OP_DELETE, &self.0, drop).text(log)
    }

    /// Returns a log's options, and `id`, `epoch`, `generation`, `trim_before` and more.
    pub fn info<'a>(&'a self, log: &'a str) -> Call<'a, Fields> {
        Call::new(sys::BTRLOG_OP_INFO, &self.0, Outcome::fields).text(log)
    }

    /// Returns the names that start with a prefix, sorted.
    pub fn logs<'a>(&'a self, prefix: &'a str) -> Call<'a, Vec<String>> {
        Call::new(sys::BTRLOG_OP_LIST, &self.0, Outcome::lines).text(prefix)
    }

    /// Describes the cluster's nodes.
    pub fn nodes(&self) -> Call<'_, Vec<Fields>> {
        Call::new(sys::BTRLOG_OP_NODES, &self.0, |o| o.text().split_terminator("\n\n").map(fields).collect())
    }

    /// Is like [`Writer::trim`], and fences nobody.
    pub fn trim<'a>(&'a self, log: &'a str, before: Lsn) -> Call<'a, ()> {
        Call::new(sys::BTRLOG_OP_TRIM, &self.0, drop).text(log).number(before)
    }

    /// Is like [`Client::trim`] for a program of a kind, and stops at a hold instead of failing.
    pub fn trim_as<'a>(&'a self, kind: &str, log: &'a str, before: Lsn) -> Call<'a, ()> {
        let options = ["kind", kind, "up_to_holds", "true"].map(Vec::from);
        self.trim(log, before).options(options.into())
    }

    /// Is like [`Client::trim_as`], but never trims another log than the one with this `id`.
    pub fn trim_by_id<'a>(&'a self, kind: &str, log: &'a str, id: &str, before: Lsn) -> Call<'a, ()> {
        let options = ["kind", kind, "up_to_holds", "true", "log_id", id].map(Vec::from);
        self.trim(log, before).options(options.into())
    }

    /// Is like [`Writer::trim_position`], and fences nobody.
    pub fn trim_position<'a>(&'a self, log: &'a str, before: u64) -> Call<'a, ()> {
        Call::new(sys::BTRLOG_OP_TRIM_POSITION, &self.0, drop).text(log).number(before)
    }

    /// Keeps records from trims, retention and deletion. It replaces a hold of the same name.
    pub fn set_hold<'a>(&'a self, log: &'a str, hold: Hold) -> Call<'a, ()> {
        Call::new(sys::BTRLOG_OP_SET_HOLD, &self.0, drop).text(log).options(hold.0)
    }

    /// Removes a hold, if it is there.
    pub fn release_hold<'a>(&'a self, log: &'a str, hold: Hold) -> Call<'a, ()> {
        Call::new(sys::BTRLOG_OP_RELEASE_HOLD, &self.0, drop).text(log).options(hold.0)
    }

    /// Deletes a log even if it has holds.
    pub fn delete_held<'a>(&'a self, log: &'a str) -> Call<'a, ()> {
        Call::new(sys::BTRLOG_OP_DELETE_HELD, &self.0, drop).text(log)
    }

    /// Fences the previous writer, and recovers all committed records.
    pub fn open_writer<'a>(&'a self, log: &'a str, options: WriterOptions) -> Call<'a, Writer> {
        Call::new(sys::BTRLOG_OP_OPEN_WRITER, &self.0, |o| Writer(o.handle.into())).text(log).options(options.0)
    }

    /// Opens a log for reading.
    pub fn open_reader<'a>(&'a self, log: &'a str) -> Call<'a, Reader> {
        Call::new(sys::BTRLOG_OP_OPEN_READER, &self.0, |o| Reader(o.handle.into())).text(log)
    }

    /// Opens a reader that uses only the object store, because the nodes are gone.
    pub fn open_archive_reader<'a>(&'a self, log: &'a str) -> Call<'a, Reader> {
        self.open_reader(log).options(vec!["archive_only".into(), "true".into()])
    }

    /// Replaces [`Config::keys`] after a rotation.
    pub fn update_keys(&self, keys: &str) -> Result<()> {
        Call::new(sys::BTRLOG_OP_UPDATE_KEYS, &self.0, drop).text(keys).wait()
    }

    /// Returns the metrics in the text format of Prometheus.
    pub fn metrics(&self) -> Result<String> {
        Call::new(sys::BTRLOG_OP_METRICS, &self.0, Outcome::text).wait()
    }

    /// Takes the messages for operators. The client keeps the last 256.
    pub fn messages(&self) -> Result<Vec<String>> {
        Call::new(sys::BTRLOG_OP_MESSAGES, &self.0, Outcome::lines).wait()
    }

    /// Describes the client without a request.
    pub fn state(&self) -> Result<Fields> {
        Call::new(sys::BTRLOG_OP_STATE, &self.0, Outcome::fields).wait()
    }
}
