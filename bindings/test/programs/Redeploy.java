import io.btrlog.Client;
import io.btrlog.Config;
import java.io.File;
import java.lang.ref.WeakReference;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Consumer;

/** "Redeploy NODES" gives each of its deployments a class loader, as an application server does. */
public final class Redeploy {
  private Redeploy() {}

  /** A deployment. Its clients are closed in both ways, and the second needs a thread anew. */
  public static final class Job implements Consumer<String> {
    /** The server calls this by reflection. */
    public Job() {}

    @Override
    public void accept(String nodes) {
      Config config = new Config().nodes(nodes);
      Client.connectAsync(config).thenCompose(Client::closeAsync).join();
      try (Client client = Client.connect(config)) {
        client.nodesAsync().join();
      }
    }
  }

  /** Fails unless the class loaders, the threads and the queues go. */
  public static void main(String[] args) throws Exception {
    List<WeakReference<ClassLoader>> loaders = new ArrayList<>();
    for (int i = 0; i < 3; i++) {
      loaders.add(deploy(args[0]));
    }
    Instant deadline = Instant.now().plusSeconds(60);
    while (loaders.stream().anyMatch(loader -> !loader.refersTo(null)) || eventDescriptors() > 1) {
      if (Instant.now().isAfter(deadline)) {
        throw new AssertionError("class loaders or queues are left: " + eventDescriptors());
      }
      System.gc();
    }
  }

  /** Counts those of the queues, and the one of Go's runtime. */
  private static int eventDescriptors() throws Exception {
    int count = 0;
    for (File descriptor : new File("/proc/self/fd").listFiles()) {
      try {
        if (Files.readSymbolicLink(descriptor.toPath()).endsWith("anon_inode:[eventfd]")) {
          count++;
        }
      } catch (NoSuchFileException e) {
        // It was closed meanwhile.
      }
    }
    return count;
  }

  @SuppressWarnings("unchecked")
  private static WeakReference<ClassLoader> deploy(String nodes) throws Exception {
    List<URL> path = new ArrayList<>();
    for (String entry : System.getProperty("java.class.path").split(":")) {
      path.add(Path.of(entry).toUri().toURL());
    }
    ClassLoader parent = ClassLoader.getPlatformClassLoader();
    try (URLClassLoader loader = new URLClassLoader(path.toArray(URL[]::new), parent)) {
      Object job = loader.loadClass("Redeploy$Job").getConstructor().newInstance();
      Thread.currentThread().setContextClassLoader(loader);
      ((Consumer<String>) job).accept(nodes);
      Thread.currentThread().setContextClassLoader(null);
      return new WeakReference<>(loader);
    }
  }
}
