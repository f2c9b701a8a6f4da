import io.btrlog.BtrLogException;
import io.btrlog.Client;
import io.btrlog.Config;
import io.btrlog.Cursor;
import io.btrlog.Hold;
import io.btrlog.LogOptions;
import io.btrlog.LogReader;
import io.btrlog.LogRecord;
import io.btrlog.LogWriter;
import io.btrlog.WriterOptions;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.CompletableFuture;
import java.util.function.BiConsumer;
import java.util.function.ObjLongConsumer;

/** Obeys the commands that internal/rig describes. On a virtual thread, every call is a future. */
final class Driver {
  private final byte[] pattern = new byte[(8 << 20) + 1];
  private String[] words;
  private Client client;
  private LogWriter writer;
  private LogReader reader;
  private Cursor paused;

  public static void main(String[] args) throws Exception {
    Runnable task = new Driver()::run;
    Thread thread = new Thread(task);
    if (args.length == 0) {
      thread.start();
    } else { // This must also compile for Java 17.
      thread =
          (Thread) Thread.class.getMethod("startVirtualThread", Runnable.class).invoke(null, task);
    }
    thread.join();
  }

  private void run() {
    for (int i = 0; i < pattern.length; i++) {
      pattern[i] = (byte) (i % 251);
    }
    for (Scanner in = new Scanner(System.in); in.hasNextLine(); ) {
      words = in.nextLine().split(" ");
      try {
        obey();
        show("=ok");
      } catch (BtrLogException e) {
        System.out.printf("=%s|%s|%s|%s|", e.kind(), e.unknown(), e.retryable(), e.denied());
        System.out.printf("%s|%s|%s|%s|", e.retryAfter().toNanos(), e.from(), e.to(), e.epoch());
        show(String.join("|", e.op(), e.log(), String.join(",", e.missing()), e.getMessage()));
      }
    }
  }

  private void obey() {
    Config config = new Config();
    LogOptions log = new LogOptions();
    WriterOptions open = new WriterOptions();
    Hold hold = new Hold();
    switch (words[0]) {
      case "connect" -> client = Client.connect(options(1, config, config::set));
      case "connect-both" ->
          client =
              Client.connect(
                  config
                      .cluster("east", new Config().nodes(words[1]))
                      .cluster("west", new Config().nodes(words[2])));
      case "create" -> client.create(words[1], options(2, log, log::set));
      case "update" -> client.update(words[1], options(2, log, log::set));
      case "delete" -> client.delete(words[1]);
      case "set-hold" -> client.setHold(words[1], options(2, hold, hold::set));
      case "release-hold" -> client.releaseHold(words[1], options(2, hold, hold::set));
      case "delete-held" -> client.deleteHeld(words[1]);
      case "info" -> show(client.info(words[1]));
      case "list" -> show(client.logs(words[1]));
      case "nodes" -> show(client.nodes());
      case "metrics" -> show(client.metrics());
      case "messages" -> show(client.messages());
      case "keys" -> client.updateKeys(words[1]);
      case "trim-position" -> client.trimPosition(words[1], number(2));
      case "writer" -> writer = client.openWriter(words[1], options(2, open, open::set));
      case "reopen" -> writer.reopen(options(1, open, open::set));
      case "state" -> show(writer.state());
      case "append" -> show(limited().append(data(1)));
      case "batch" -> show(limited().appendAt(number(1), List.of(data(3), data(4))));
      case "sync" -> limited().sync(number(1));
      case "committed" -> show(List.of(writer.committed(), writer.committedPosition()));
      case "heartbeat" -> writer.heartbeat();
      case "trim" -> writer.trim(number(1));
      case "close" -> writer.close();
      case "reader" -> reader = client.openReader(words[1]);
      case "read" -> show(checked(reader.read(number(1))));
      case "tail" -> show(reader.tail());
      case "archived" -> show(reader.archived());
      case "archive" -> limited().archive(number(1));
      case "close-client" -> client.close();
      case "seek" -> show(reader.seek(number(1)));
      case "silence" -> show(reader.writerSilence().toNanos());
      case "scan" -> scan(reader.scan(number(1), number(2)), -1);
      case "backward" -> scan(reader.scanBackward(number(1), number(2)), -1);
      case "follow" -> scan(reader.follow(number(1)), number(2));
      case "cursor" -> paused = open(number(1));
      case "next" -> take(paused, number(1));
      case "sync-later" -> await(writer.syncAsync(number(1)));
      case "close-later" -> await(writer.closeAsync());
      case "time" -> time(this::commit);
      case "time-futures" -> time(this::commitWithFutures);
      case "faults" -> faults();
      default -> throw new IllegalArgumentException(words[0]);
    }
  }

  /** The JVM needs SIGSEGV for these, and Go has put its own handler in front. */
  private void faults() {
    List<CompletableFuture<Long>> appends = new ArrayList<>();
    int caught = 0;
    for (int i = 0; i < 200; i++) {
      appends.add(writer.appendAsync(new byte[1]));
      try {
        descend(i % 2 == 0 ? null : "");
      } catch (NullPointerException | StackOverflowError e) {
        caught++;
      }
      if (i % 50 == 0) {
        System.gc();
      }
    }
    List<Long> lsns = appends.stream().map(CompletableFuture::join).toList();
    writer.syncAsync(200).thenRun(() -> client.nodesAsync().join()).join();
    show(List.of(caught, lsns.equals(lsns.stream().sorted().toList())));
  }

  private static void await(CompletableFuture<Void> future) {
    if (future.handle((unused, error) -> error).join() instanceof RuntimeException e) {
      throw e;
    }
  }

  private static int descend(String text) {
    return text.length() + descend(text);
  }

  private void commit(byte[] record, long appends) {
    long lsn = 0;
    for (long i = 0; i < appends; i++) {
      lsn = writer.append(record);
    }
    writer.sync(lsn);
  }

  /** Each record has its own future for its commit, and a limited number are in flight. */
  private void commitWithFutures(byte[] record, long appends) {
    final int inFlight = 256;
    ArrayDeque<CompletableFuture<Void>> commits = new ArrayDeque<>();
    for (long i = 0; i < appends; i++) {
      if (commits.size() == inFlight) {
        commits.remove().join();
      }
      commits.add(writer.appendAsync(record).thenCompose(writer::syncAsync));
    }
    commits.forEach(CompletableFuture::join);
  }

  private void time(ObjLongConsumer<byte[]> commit) {
    long appends = number(2);
    byte[] record = Arrays.copyOf(pattern, 128);
    StringBuilder times = new StringBuilder();
    for (long i = number(1); i > 0; i--) {
      long began = System.nanoTime();
      commit.accept(record, appends);
      times.append(System.nanoTime() - began).append(' ');
    }
    show(times);
  }

  private void scan(Cursor cursor, long limit) {
    try (cursor) {
      take(cursor, limit);
    }
  }

  private void take(Cursor cursor, long limit) {
    for (LogRecord r : cursor) {
      show(r.lsn() + ":" + r.position() + ":" + checked(r.data()));
      if (--limit == 0) {
        break;
      }
    }
  }

  private Cursor open(long mode) {
    return switch ((int) mode) {
      case 0 -> reader.scan(0, 0);
      case 1 -> reader.follow(0);
      default -> reader.scanBackward(0, 0);
    };
  }

  private <T> T options(int from, T options, BiConsumer<String, String> set) {
    for (int i = from; i < words.length; i += 2) {
      set.accept(words[i], words[i + 1]);
    }
    return options;
  }

  private long number(int i) {
    return Long.parseLong(words[i]);
  }

  private byte[] data(int i) {
    return Arrays.copyOf(pattern, (int) number(i));
  }

  private LogWriter limited() {
    return writer.withTimeout(Duration.ofMillis(number(2)));
  }

  private int checked(byte[] data) {
    return Arrays.equals(data, Arrays.copyOf(pattern, data.length)) ? data.length : -1;
  }

  private static void show(Object value) {
    if (value instanceof List<?> list) {
      list.forEach(Driver::show);
    } else if (value instanceof Map<?, ?> map) {
      map.entrySet().forEach(Driver::show);
    } else {
      System.out.println(value);
    }
  }
}
