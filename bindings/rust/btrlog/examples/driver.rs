//! Obeys the commands of the shared tests. With an argument, it uses futures on the smallest possible executor.

use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use btrlog::{Call, Client, Config, Cursor, Fields, Hold, LogOptions, Reader, Result, Writer, WriterOptions};

struct Unpark(std::thread::Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

fn block_on<T>(future: impl Future<Output = T> + Send) -> T {
    let (mut future, waker) = (std::pin::pin!(future), Waker::from(Arc::new(Unpark(std::thread::current()))));
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(value) => return value,
            Poll::Pending => std::thread::park(),
        }
    }
}

fn futures() -> bool {
    std::env::args().len() > 1
}

fn run<T>(call: Call<T>) -> Result<T> {
    if futures() { block_on(call.into_future()) } else { call.wait() }
}

fn options<'a, T: Default>(words: &[&'a str], set: fn(T, &str, &'a str) -> T) -> T {
    words.chunks(2).fold(T::default(), |options, pair| set(options, pair[0], pair[1]))
}

fn show(fields: Fields) {
    fields.iter().for_each(|(name, value)| println!("{name}={value}"));
}

#[derive(Default)]
struct Driver {
    pattern: Vec<u8>,
    client: Option<Client>,
    writer: Option<Writer>,
    reader: Option<Reader>,
    paused: Option<Cursor>,
}

impl Driver {
    fn checked(&self, data: &[u8]) -> i64 {
        if self.pattern.starts_with(data) { data.len() as i64 } else { -1 }
    }

    fn scan(&self, cursor: &mut Cursor, limit: u64) -> Result<()> {
        for _ in 0..limit {
            let next = if futures() { block_on(cursor.next_async()) } else { cursor.next().transpose() };
            let Some(r) = next? else { break };
            println!("{}:{}:{}", r.lsn, r.position, self.checked(&r.data));
        }
        Ok(())
    }

    fn obey(&mut self, w: &[&str]) -> Result<()> {
        let n = |i: usize| w[i].parse::<u64>().unwrap();
        let (data, limit) = (|i| &self.pattern[..n(i) as usize], || Duration::from_millis(n(2)));
        let client = || self.client.as_ref().unwrap();
        let (writer, reader) = (|| self.writer.as_ref().unwrap(), || self.reader.as_ref().unwrap());
        match w[0] {
            "connect" => self.client = Some(run(Client::connect(options(&w[1..], Config::set)))?),
            "connect-both" => {
                let at = |i: usize| Config::new().nodes(&[w[i]]);
                self.client = Some(run(Client::connect(Config::new().cluster("east", at(1)).cluster("west", at(2))))?)
            }
            "create" => run(client().create(w[1], options(&w[2..], LogOptions::set)))?,
            "update" => run(client().update(w[1], options(&w[2..], LogOptions::set)))?,
            "delete" => run(client().delete(w[1]))?,
            "set-hold" => run(client().set_hold(w[1], options(&w[2..], Hold::set)))?,
            "release-hold" => run(client().release_hold(w[1], options(&w[2..], Hold::set)))?,
            "delete-held" => run(client().delete_held(w[1]))?,
            "info" => show(run(client().info(w[1]))?),
            "list" => println!("{}", run(client().logs(w[1]))?.join(" ")),
            "nodes" => run(client().nodes())?.into_iter().for_each(show),
            "metrics" => println!("{}", client().metrics()?),
            "messages" => println!("{}", client().messages()?.join(" ")),
            "keys" => client().update_keys(w[1])?,
            "trim-position" => run(client().trim_position(w[1], n(2)))?,
            "writer" => self.writer = Some(run(client().open_writer(w[1], options(&w[2..], WriterOptions::set)))?),
            "reopen" => run(writer().reopen(options(&w[1..], WriterOptions::set)))?,
            "state" => show(writer().state()?),
            "append" => println!("{}", run(writer().append(if n(1) == 0 { &[] } else { data(1) }).timeout(limit()))?),
            "batch" => println!("{}", run(writer().append_batch_at(n(1), &[data(3), data(4)]).timeout(limit()))?),
            "sync" => run(writer().sync(n(1)).timeout(limit()))?,
            "committed" => println!("{} {}", writer().committed()?, writer().committed_position()?),
            "heartbeat" => writer().heartbeat()?,
            "trim" => run(writer().trim(n(1)))?,
            "close" => run(writer().close())?,
            "reader" => self.reader = Some(run(client().open_reader(w[1]))?),
            "read" => println!("{}", self.checked(&run(reader().read(n(1)))?)),
            "tail" => println!("{}", run(reader().tail())?),
            "archived" => println!("{}", run(reader().archived())?),
            "archive" => run(writer().archive(n(1)).timeout(limit()))?,
            "abandon-close" => drop(writer().close().timeout(Duration::ZERO).into_future()),
            "seek" => println!("{}", run(reader().seek(n(1)))?),
            "silence" => println!("{}", run(reader().writer_silence())?.as_nanos()),
            "scan" => self.scan(&mut reader().scan(n(1), n(2))?, u64::MAX)?,
            "backward" => self.scan(&mut reader().scan_backward(n(1), n(2))?, u64::MAX)?,
            "follow" => self.scan(&mut reader().follow(n(1))?, n(2))?,
            "cursor" => {
                self.paused = Some(match n(1) {
                    0 => reader().scan(0, 0)?,
                    1 => reader().follow(0)?,
                    _ => reader().scan_backward(0, 0)?,
                })
            }
            "next" => {
                let mut cursor = self.paused.take().unwrap();
                let result = self.scan(&mut cursor, n(1));
                self.paused = Some(cursor);
                result?
            }
            "sync-later" => block_on(writer().sync(n(1)).into_future())?,
            "close-later" => block_on(writer().close().into_future())?,
            "abandon" => {
                (1..=n(1) as usize).for_each(|size| drop(writer().append(&self.pattern[..size]).into_future()))
            }
            "time" => {
                let mut times = String::new();
                for _ in 0..n(1) {
                    let began = Instant::now();
                    writer().sync(writer().append(&self.pattern[..128]).wait()?).wait()?;
                    times += &format!("{} ", began.elapsed().as_nanos());
                }
                println!("{times}");
            }
            other => panic!("no command {other}"),
        }
        Ok(())
    }
}

fn main() {
    let mut driver = Driver { pattern: Vec::from_iter(0..251).repeat(33500), ..Driver::default() };
    for line in std::io::stdin().lines() {
        match driver.obey(&Vec::from_iter(line.unwrap().split(' '))) {
            Ok(()) => println!("=ok"),
            Err(e) => {
                print!("={:?}|{}|{}|{}|{}|", e.kind, e.unknown, e.retryable, e.denied, e.retry_after.as_nanos());
                println!("{}|{}|{}|{}|{}|{}|{e}", e.from, e.to, e.epoch, e.op, e.log, e.missing.join(","));
            }
        }
    }
}
