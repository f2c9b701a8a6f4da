import io.btrlog.BtrLogException;
import io.btrlog.Client;
import io.btrlog.Config;
import io.btrlog.Cursor;
import io.btrlog.LogOptions;
import io.btrlog.LogReader;
import io.btrlog.LogWriter;
import io.btrlog.WriterOptions;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;

/**
 * "Guest NODES LOG" calls every native method, with unusual texts and from unusual threads. Give it
 * one carrier for its virtual threads.
 */
final class Guest {
  private static final Duration PATIENCE = Duration.ofMinutes(1);

  /** JNI's own encoding differs from UTF-8 in its last character, which needs two chars. */
  private static final String TEXT = "é€" + Character.toString(0x1F600);

  private Guest() {}

  public static void main(String[] args) throws Exception {
    String log = args[1];
    Config config = new Config().nodes(args[0]).timeout(PATIENCE).kind("guest").opener(TEXT);
    try (Client client = Client.connect(config)) {
      client.create(log, new LogOptions().label(TEXT));
      try (LogWriter writer = client.openWriter(log, new WriterOptions());
          LogReader reader = client.openReader(log)) {
        textsStayWhole(client, log);
        interruptsEndNoCall(writer, reader);
        stagesMayBlock(writer, reader);
        if (Runtime.version().feature() >= 21) {
          waitsPinNoVirtualThread(writer, reader);
        }
      }
    }
  }

  private static void textsStayWhole(Client client, String log) {
    expect(client.info(log).get("label"), TEXT);
    expect(client.infoAsync(log).join().get("opener"), TEXT);
    Runnable misspelt = () -> client.update(log, new LogOptions().set(TEXT, "1"));
    expect(thrown(BtrLogException.class, misspelt).getMessage().contains(TEXT), true);

    // Cut at the zero byte, these would be valid.
    thrown(IllegalArgumentException.class, () -> client.delete(log + "\0other"));
    thrown(IllegalArgumentException.class, () -> client.deleteAsync(log + "\0other"));
    LogOptions option = new LogOptions().set("flush_age", "1m\0s");
    thrown(IllegalArgumentException.class, () -> client.update(log, option));
  }

  private static void interruptsEndNoCall(LogWriter writer, LogReader reader) {
    byte[] record = {0, -1, 0};
    Thread.currentThread().interrupt();
    long lsn = writer.appendBatch(List.of(new byte[0], record));
    writer.sync(lsn);
    writer.heartbeat();
    expect(writer.committed(), lsn);
    expect(Arrays.equals(reader.read(lsn), record), true);
    try (Cursor cursor = reader.scan(lsn, lsn)) {
      expect(Arrays.equals(cursor.iterator().next().data(), record), true);
    }
    expect(Thread.interrupted(), true);
  }

  /** Each stage blocks until all have begun, and leaves an interrupt on its thread. */
  private static void stagesMayBlock(LogWriter writer, LogReader reader) throws Exception {
    final int stages = 20;
    CountDownLatch begun = new CountDownLatch(stages);
    List<CompletableFuture<?>> futures = new ArrayList<>();
    long next = writer.committed() + 1;
    for (int i = 0; i < stages; i++) {
      futures.add(reader.follow(next).readyAsync().thenRun(() -> meet(begun)));
    }
    writer.sync(writer.append(new byte[1]));
    for (CompletableFuture<?> future : futures) {
      await(future);
    }
    for (int i = 0; i < stages; i++) {
      expect(await(reader.tailAsync().thenApply(unused -> Thread.interrupted())), false);
    }
  }

  private static void meet(CountDownLatch begun) {
    begun.countDown();
    try {
      expect(begun.await(PATIENCE.toSeconds(), TimeUnit.SECONDS), true);
    } catch (InterruptedException e) {
      throw new AssertionError(e);
    }
    Thread.currentThread().interrupt();
  }

  /** The record comes from a second virtual thread, which needs the carrier of the first. */
  private static void waitsPinNoVirtualThread(LogWriter writer, LogReader reader) throws Exception {
    ExecutorService virtual =
        (ExecutorService) Executors.class.getMethod("newVirtualThreadPerTaskExecutor").invoke(null);
    try (Cursor cursor = reader.follow(writer.committed() + 1)) {
      Callable<Future<?>> first =
          () -> {
            Future<?> second = virtual.submit(() -> interruptsEndNoCall(writer, reader));
            Thread.currentThread().interrupt();
            expect(cursor.poll(PATIENCE).isPresent() && Thread.interrupted(), true);
            return second;
          };
      await(await(virtual.submit(first)));
    }
  }

  private static <T> T await(Future<T> future) throws Exception {
    return future.get(2 * PATIENCE.toSeconds(), TimeUnit.SECONDS);
  }

  private static <T extends RuntimeException> T thrown(Class<T> kind, Runnable call) {
    try {
      call.run();
    } catch (RuntimeException e) {
      return kind.cast(e);
    }
    throw new AssertionError("want " + kind + ", got success");
  }

  private static void expect(Object got, Object want) {
    if (!want.equals(got)) {
      throw new AssertionError("want " + want + ", got " + got);
    }
  }
}
