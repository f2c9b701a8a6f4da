use std::{os::unix::ffi::OsStrExt, path::Path, time::Duration};

/// A value as the library reads it.
trait Spell {
    fn spell(self) -> Vec<u8>;
}

macro_rules! spell {
    ($($type:ty: |$v:ident| $text:expr;)*) => {$(
        impl Spell for $type {
            fn spell(self) -> Vec<u8> {
                let $v = self;
                $text.into()
            }
        }
    )*};
}

spell! {
    &str: |v| v;
    &[&str]: |v| v.join(",");
    &Path: |v| v.as_os_str().as_bytes();
    bool: |v| v.to_string();
    u64: |v| v.to_string();
    Duration: |v| format!("{}ns", v.as_nanos());
}

macro_rules! options {
    (#[$doc:meta] $name:ident { $(#[$about:meta] $option:ident: $type:ty,)* }) => {
        #[$doc]
        #[derive(Clone, Default)]
        #[must_use]
        pub struct $name(pub(crate) Vec<Vec<u8>>);

        impl $name {
            /// Returns the defaults.
            pub fn new() -> Self {
                Self::default()
            }

            /// Sets an option as btrlog.h spells it, for example from a configuration file.
            pub fn set(mut self, name: &str, value: impl Into<Vec<u8>>) -> Self {
                self.0.extend([name.into(), value.into()]);
                self
            }

            $(#[$about]
            pub fn $option(self, value: $type) -> Self {
                self.set(stringify!($option), value.spell())
            })*
        }
    };
}

options! {
    /// The options of a client. Set either `nodes` or `store`.
    Config {
        /// The addresses (host:port) of some nodes. One that replies is enough.
        nodes: &[&str],
        /// The object store's URL.
        store: &str,
        /// The cluster's prefix in the store.
        root: &str,
        /// A directory from `btrlog cert issue` or `btrlog token issue`.
        credentials: &Path,
        /// A token outside that directory.
        token_file: &Path,
        /// A file from `btrlog key new`. Records are then encrypted.
        key_file: &Path,
        /// The content of such a file.
        keys: &str,
        /// This host's zone. A record then enters each other zone once.
        zone: &str,
        /// Sends to every node directly, even with a zone.
        no_forwarding: bool,
        /// A name for operators.
        opener: &str,
        /// The limit for each wait that has no other; 10 seconds by default.
        timeout: Duration,
        /// By default the path's MTU decides.
        max_datagram_bytes: u64,
        /// How late the store may list a new object.
        listing_lag: Duration,
        /// Names this program. New logs get it as their mark, and logs of other kinds refuse its writes.
        kind: &str,
        /// Reads a mirror's copy to its end even if it is not following, or is more than a minute behind.
        accept_lag: bool,
    }
}

options! {
    /// The options of a log. An update accepts those up to `retain_bytes`.
    LogOptions {
        /// One of node, zone, zone+node and zone+node-cheap, instead of the next three.
        survive: &str,
        /// The number of nodes; 3 by default.
        replicas: u64,
        /// A majority by default.
        write_quorum: u64,
        /// The least number of zones.
        zones: u64,
        /// The age at which records are archived; 5 minutes by default.
        flush_age: Duration,
        /// Trims older records.
        retain_age: Duration,
        /// Trims the log to this size.
        retain_bytes: u64,
        /// The names of the nodes, if the client shall not choose.
        nodes: &[&str],
        /// The limit for uncommitted records; 1024 by default.
        window: u64,
        /// Either disk, or memory: a power failure may then lose ten seconds.
        durability: &str,
        /// The size at which records are archived; 16 MiB by default.
        segment_bytes: u64,
        /// Gives each record a number of yours that never falls.
        positions: bool,
        /// The kind in the log's mark, instead of the client's.
        kind: &str,
        /// Tells operators what the log holds.
        label: &str,
        /// Lets any program trim the log.
        trimmable: bool,
    }
}

options! {
    /// The options of a writer. A reopen accepts the last three.
    WriterOptions {
        /// For standbys: fails unless the writer has been silent this long.
        if_silent_for: Duration,
        /// The limit for uncommitted bytes; 16 MiB by default.
        window_bytes: u64,
        /// Limits the cache of committed records.
        retain_records: u64,
        /// Limits the size of that cache.
        retain_bytes: u64,
        /// Only fences or moves the log.
        no_appends: bool,
        /// The id from the log's info. It protects a new log of the same name.
        log_id: &str,
        /// With the id, the epoch of this program's last writer. It fails if another has opened the log since.
        resumes: u64,
        /// A number that rises with each new owner. The open fails, and fences nobody, if the log has a higher one.
        generation: u64,
        /// Instead of the client's kind.
        kind: &str,
        /// Opens as an owner, once the previous writer has been silent this long. It fails if that one is alive.
        takeover_after: Duration,
        /// Opens as an owner, however long the previous writer stays alive.
        stand_by: bool,
        /// Opens at once, and needs no generation. With a kind, it opens as an owner.
        force: bool,
        /// Sends an owner's heartbeats only for this long after each call of `heartbeat`.
        healthy_for: Duration,
        /// Lets an owner open a log with a retention limit.
        trimmable: bool,
        /// Declares the log a part of that one, which must list it among its parts.
        whole: &str,
        /// Declares the logs that are mirrored, copied, protected and deleted with this one.
        parts: &[&str],
        /// Declares the logs that a mirror takes along with this one.
        needs: &[&str],
        /// Declares that the records are useless without the objects beside the log.
        objects: bool,
        /// Moves the log to these nodes.
        nodes: &[&str],
        /// Replaces nodes; each item is `old=new`.
        replace: &[&str],
        /// The quorum of the new nodes.
        write_quorum: u64,
    }
}

options! {
    /// Keeps a log's records from an LSN on.
    Hold {
        /// Required; like the name of a log.
        name: &str,
        /// The first record to keep. By default a hold stays where it is, and a new one keeps all.
        from_lsn: u64,
        /// Lets the hold end if it is not set again for this long.
        expiry: Duration,
        /// Raises an alert if the hold keeps records, and is not set again for this long.
        stuck_after: Duration,
        /// The id from the log's info. It protects a new log of the same name.
        log_id: &str,
    }
}

impl Config {
    /// Adds one of several clusters between which a mirror may move logs. Of its options, only `nodes`, `store`,
    /// `root`, `credentials` and `token_file` may be set.
    pub fn cluster(mut self, name: &str, place: Config) -> Self {
        // The library refuses empty nodes, and would not miss a cluster without options.
        let place = if place.0.is_empty() { place.nodes(&[]) } else { place };
        for pair in place.0.chunks_exact(2) {
            let option = [format!("cluster.{name}.").as_bytes(), &pair[0]].concat();
            self.0.extend([option, pair[1].clone()]);
        }
        self
    }
}
