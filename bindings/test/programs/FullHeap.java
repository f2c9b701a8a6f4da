import io.btrlog.Client;
import io.btrlog.Config;
import io.btrlog.Cursor;
import io.btrlog.LogReader;
import io.btrlog.LogRecord;
import java.time.Duration;
import java.util.Iterator;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.function.Supplier;

/** "FullHeap NODES CASE" reads the log "mixed" while its heap is full. Give it a small one. */
final class FullHeap {
  private static final Duration PATIENCE = Duration.ofMinutes(1);

  /** The first element links to the ballast before it. */
  private static Object[] ballast;

  private FullHeap() {}

  public static void main(String[] args) throws Exception {
    try (Client client = Client.connect(new Config().nodes(args[0]).timeout(PATIENCE));
        LogReader reader = client.openReader("mixed")) {
      if (args[1].equals("cursor")) {
        scan(reader);
      } else {
        readTooMuch(reader);
        completeWithoutAnyMemory(reader);
      }
    }
  }

  /** Fills the heap, until not even an array of this length fits. */
  private static void fillHeap(int smallest) {
    for (int length = 1 << 16; length >= smallest; length /= 8) {
      try {
        while (true) {
          Object[] more = new Object[length];
          more[0] = ballast;
          ballast = more;
        }
      } catch (OutOfMemoryError e) {
        // A shorter one may fit.
      }
    }
  }

  private static void scan(LogReader reader) {
    try (Cursor cursor = reader.scan(0, 0)) {
      cursor.forEach(record -> {}); // This loads the classes.
    }
    long tail = reader.tail();
    try (Cursor cursor = reader.scan(0, 0)) {
      Iterator<LogRecord> records = cursor.iterator();
      Supplier<LogRecord> iterate = records::next;
      Supplier<LogRecord> poll = () -> cursor.poll(PATIENCE).orElseThrow();
      for (long lsn = 1; lsn <= tail; lsn++) {
        Supplier<LogRecord> next = lsn % 2 == 0 ? iterate : poll;
        mustFail(next);
        LogRecord record = next.get();
        byte[] data = record.data();
        boolean intact = data[0] == record.lsn() && data[data.length - 1] == record.lsn();
        System.out.println(record.lsn() + ":" + (intact ? data.length : 0));
      }
    }
  }

  private static void mustFail(Supplier<LogRecord> next) {
    fillHeap(1024);
    try {
      next.get();
    } catch (OutOfMemoryError e) {
      return;
    } finally {
      ballast = null;
    }
    throw new AssertionError("a record has fitted into the full heap");
  }

  /** A record that does not fit fails its own future, while the heap is still too full for it. */
  private static void readTooMuch(LogReader reader) throws Exception {
    final long largest = 13;
    final byte[][] reserve = {new byte[400_000]};
    await(reader.readAsync(largest));
    fillHeap(8192);
    reserve[0] = null;
    try {
      await(reader.readAsync(largest));
      throw new AssertionError("a record has fitted into the full heap");
    } catch (ExecutionException e) {
      if (!(e.getCause() instanceof OutOfMemoryError)) {
        throw e;
      }
    } finally {
      ballast = null;
    }
    await(reader.readAsync(largest));
  }

  /** Events keep arriving while the heap has no room at all. */
  private static void completeWithoutAnyMemory(LogReader reader) throws Exception {
    CompletableFuture<?>[] futures = new CompletableFuture<?>[2000];
    for (int i = 0; i < futures.length; i++) {
      futures[i] = reader.tailAsync();
    }
    fillHeap(2);
    ballast = null;
    await(CompletableFuture.allOf(futures));
  }

  private static void await(CompletableFuture<?> future) throws Exception {
    future.get(PATIENCE.toSeconds(), TimeUnit.SECONDS);
  }
}
