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

/**
 * "Redeploy NODES" gives each of its deployments a class loader, as an application server does.
 * With the further argument "shared", they use the server's copy of the jar.
 */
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

  /** Lets a deployment see the classes of the server's jar, and no others of the server. */
  private static final class OnlyTheJar extends ClassLoader {
    OnlyTheJar() {
      super(getPlatformClassLoader());
    }

    @Override
    protected Class<?> findClass(String name) throws ClassNotFoundException {
      return name.startsWith("io.btrlog.") ? Class.forName(name) : super.findClass(name);
    }
  }

  /** Fails unless the class loaders, the threads and the queues go. */
  public static void main(String[] args) throws Exception {
    if (args.length == 1) {
      redeploy(args[0], ClassLoader.getPlatformClassLoader(), 1);
      return;
    }
    // This client keeps the thread and the queue that the first deployment starts.
    Client client = Client.connect(new Config().nodes(args[0]));
    redeploy(args[0], new OnlyTheJar(), Integer.MAX_VALUE);
    client.close();
  }

  private static void redeploy(String nodes, ClassLoader parent, int limit) throws Exception {
    List<WeakReference<ClassLoader>> loaders = new ArrayList<>();
    for (int i = 0; i < 3; i++) {
      loaders.add(deploy(nodes, parent));
    }
    Instant deadline = Instant.now().plusSeconds(60);
    while (loaders.stream().anyMatch(one -> !one.refersTo(null)) || eventDescriptors() > limit) {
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
  private static WeakReference<ClassLoader> deploy(String nodes, ClassLoader parent)
      throws Exception {
    List<URL> path = new ArrayList<>();
    for (String entry : System.getProperty("java.class.path").split(":")) {
      path.add(Path.of(entry).toUri().toURL());
    }
    try (URLClassLoader loader = new URLClassLoader(path.toArray(URL[]::new), parent)) {
      Object job = loader.loadClass("Redeploy$Job").getConstructor().newInstance();
      Thread.currentThread().setContextClassLoader(loader);
      ((Consumer<String>) job).accept(nodes);
      Thread.currentThread().setContextClassLoader(null);
      return new WeakReference<>(loader);
    }
  }
}
