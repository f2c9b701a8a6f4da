import java.io.BufferedInputStream;
import java.io.BufferedOutputStream;
import java.io.DataInputStream;
import java.io.DataOutputStream;
import java.io.FileDescriptor;
import java.io.FileInputStream;
import java.io.FileOutputStream;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Random;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.zip.CRC32C;

/**
 * What the Java clients of all peers share: it takes orders from ../client.go through a pipe. Closed loops run here, so
 * that the pipe costs them nothing. Numbers are big-endian, and the answer R is u32 count, count × u64.
 *
 * <pre>
 * O u32 logs                            open logs until there are so many    R
 * A u32 log u64 id u32 n, n bytes       append                               D u64 id, u8 1 if it failed
 * C u32 count u32 n                     append to log 0, one at a time       R the nanoseconds of each
 * F u32 logs u32 n u32 window u64 ns    keep the window full for so long     R records, nanoseconds
 * L u32 k u32 count, count × u32 n      like C, until k followers have each  R the nanoseconds of each delivery
 * V                                     read back all that was appended      R records and checksum: sent, then read
 * </pre>
 */
abstract class Driver {
    static {
        Thread.setDefaultUncaughtExceptionHandler((thread, cause) -> fail(cause));
    }

    /** Opens the next log. They are numbered from 0. */
    abstract void open() throws Exception;

    /** Starts to append a copy of the record. Once it is durable, done gets null, on any thread; or else the cause. */
    abstract void append(int log, byte[] record, Consumer<Exception> done) throws Exception;

    /** Passes on every record of this client's logs, as the servers have it. */
    abstract void read(Consumer<ByteBuffer> record) throws Exception;

    /** Starts a follower of log 0 with connections of its own, which calls got for each later record until closed. */
    AutoCloseable follow(Runnable got) throws Exception {
        throw new UnsupportedOperationException("this client has no followers");
    }

    /** A client without threads does its work here, and returns whether appends are still in flight. */
    boolean poll() {
        return false;
    }

    /** Counts records and sums their checksums. Each record that this class makes differs from the others. */
    private static final class Tally {
        private final CRC32C crc = new CRC32C();
        long records, sum;

        void add(ByteBuffer record) {
            crc.reset();
            crc.update(record);
            sum += crc.getValue();
            records++;
        }
    }

    private record Reply(long id, boolean failed, long[] values) {}

    private static final long TIMEOUT_NS = TimeUnit.MINUTES.toNanos(1);

    private final LinkedBlockingQueue<Reply> replies = new LinkedBlockingQueue<>();
    private final Tally sent = new Tally();
    private int logs;

    /** Serves orders until the pipe ends, and then ends the process. */
    final void serve() {
        new Thread(this::write).start();
        try {
            var in = new DataInputStream(new BufferedInputStream(new FileInputStream(FileDescriptor.in), 1 << 20));
            for (int order; (order = in.read()) >= 0; ) {
                obey(order, in);
                while (poll() && in.available() == 0) {}
            }
            Runtime.getRuntime().halt(0); // a close of thousands of logs is of no use to anybody
        } catch (Exception e) {
            fail(e);
        }
    }

    private void obey(int order, DataInputStream in) throws Exception {
        switch (order) {
            case 'O' -> {
                for (int n = in.readInt(); logs < n; logs++) {
                    open();
                }
                answer();
            }
            case 'A' -> {
                int log = in.readInt();
                long id = in.readLong();
                byte[] record = new byte[in.readInt()];
                in.readFully(record);
                sent.add(ByteBuffer.wrap(record));
                append(log, record, cause -> replies.add(new Reply(id, cause != null, null)));
            }
            case 'C' -> answer(closed(in.readInt(), random(in.readInt())));
            case 'F' -> answer(flood(in.readInt(), random(in.readInt()), in.readInt(), in.readLong()));
            case 'L' -> {
                int followers = in.readInt();
                byte[][] records = new byte[in.readInt()][];
                for (int i = 0; i < records.length; i++) {
                    records[i] = random(in.readInt());
                }
                answer(deliver(followers, records));
            }
            case 'V' -> {
                Tally found = new Tally();
                read(found::add);
                answer(sent.records, sent.sum, found.records, found.sum);
            }
            default -> throw new IllegalArgumentException("order " + order);
        }
    }

    private long[] closed(int count, byte[] record) throws Exception {
        long[] took = new long[count];
        Semaphore durable = new Semaphore(0);
        Consumer<Exception> done = releases(durable);
        for (int i = 0; i < count; i++) {
            stamp(record);
            long begin = System.nanoTime();
            append(0, record, done);
            acquire(durable, 1);
            took[i] = System.nanoTime() - begin;
        }
        return took;
    }

    private long[] deliver(int followers, byte[][] records) throws Exception {
        var arrivals = new LinkedBlockingQueue<Long>();
        var following = new ArrayList<AutoCloseable>();
        while (following.size() < followers) {
            following.add(follow(() -> arrivals.add(System.nanoTime())));
        }
        long[] took = new long[records.length * followers];
        int delivered = 0;
        for (byte[] record : records) {
            long begin = System.nanoTime();
            closed(1, record);
            for (int i = 0; i < followers; i++) {
                Long at = arrivals.poll(TIMEOUT_NS, TimeUnit.NANOSECONDS);
                if (at == null) {
                    throw new IllegalStateException("a record was not delivered within a minute");
                }
                took[delivered++] = at - begin;
            }
        }
        for (AutoCloseable follower : following) {
            follower.close();
        }
        return took;
    }

    private long[] flood(int logs, byte[] record, int window, long lengthNs) throws Exception {
        Semaphore free = new Semaphore(window);
        Consumer<Exception> done = releases(free);
        long begin = System.nanoTime(), records = 0;
        for (; System.nanoTime() - begin < lengthNs; records++) {
            acquire(free, 1);
            stamp(record);
            append((int) (records % logs), record, done);
        }
        acquire(free, window);
        return new long[] {records, System.nanoTime() - begin};
    }

    private void acquire(Semaphore s, int permits) throws InterruptedException {
        long begin = System.nanoTime();
        while (s.availablePermits() < permits && System.nanoTime() - begin < TIMEOUT_NS && poll()) {}
        if (!s.tryAcquire(permits, TIMEOUT_NS - (System.nanoTime() - begin), TimeUnit.NANOSECONDS)) {
            throw new IllegalStateException("an append was not acknowledged within a minute");
        }
    }

    private static Consumer<Exception> releases(Semaphore s) {
        return cause -> {
            if (cause != null) {
                fail(cause);
            }
            s.release();
        };
    }

    private static byte[] random(int bytes) {
        byte[] record = new byte[bytes];
        new Random(1).nextBytes(record);
        return record;
    }

    /** Writes the next record's number into it, and counts it as sent. */
    private void stamp(byte[] record) {
        for (int i = 0; i < Math.min(Long.BYTES, record.length); i++) {
            record[i] = (byte) (sent.records >> 8 * i);
        }
        sent.add(ByteBuffer.wrap(record));
    }

    private void answer(long... values) {
        replies.add(new Reply(0, false, values));
    }

    /** Writes replies, and flushes when there are no more for the moment. */
    private void write() {
        try {
            var out = new DataOutputStream(new BufferedOutputStream(new FileOutputStream(FileDescriptor.out), 1 << 16));
            for (;;) {
                Reply r = replies.poll();
                if (r == null) {
                    out.flush();
                    r = replies.take();
                }
                if (r.values == null) {
                    out.writeByte('D');
                    out.writeLong(r.id);
                    out.writeBoolean(r.failed);
                    continue;
                }
                out.writeByte('R');
                out.writeInt(r.values.length);
                for (long v : r.values) {
                    out.writeLong(v);
                }
            }
        } catch (IOException | InterruptedException e) {
            fail(e);
        }
    }

    /** Ends the process, whatever threads the peer's library has started. */
    static void fail(Throwable cause) {
        cause.printStackTrace();
        Runtime.getRuntime().halt(1);
    }
}
