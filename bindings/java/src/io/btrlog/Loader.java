package io.btrlog;

import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;

/**
 * Binds the methods of {@link Native}. A process has one runtime of Go, so all class loaders share
 * one libbtrlog.
 *
 * <p>Loading the library's file binds them. If the library is known only by its name, loading the
 * jar's small copy of c/jni.c does. That copy asks the dynamic linker for the library by name, and
 * so gets the one that the process has.
 */
final class Loader {
  private static final String PROPERTY = "btrlog.library";
  private static final String NAME = "libbtrlog.so.1";

  /** It tells JNI_OnLoad where these classes are, since a build may have relocated them. */
  private static final String LOCATION = "btrlog.loading";

  /** JNI_OnLoad reads it. The lock of the system's properties guards it. */
  private static boolean loading;

  private Loader() {}

  static void load() {
    synchronized (System.getProperties()) {
      String chosen = System.getProperty(PROPERTY);
      if (chosen == null) {
        loadBundled("libbtrlog");
        System.setProperty(PROPERTY, NAME); // Its file is gone.
        return;
      }
      if (!chosen.equals(NAME) && !chosen.equals("libbtrlog.so")) {
        loadChosen(Path.of(chosen).toAbsolutePath());
      }
      if (!isBound()) {
        loadBundled("libbtrlog-jni");
      }
    }
  }

  private static void loadChosen(Path file) {
    try {
      loadFile(file);
    } catch (UnsatisfiedLinkError e) {
      // A library that another binding has loaded belongs to the class loader of that binding.
      if (!String.valueOf(e.getMessage()).contains("another classloader")) {
        throw advice("check the path in -Dbtrlog.library", e);
      }
    }
  }

  private static void loadBundled(String library) {
    String arch = System.getProperty("os.arch").replace("amd64", "x86_64");
    try (InputStream bundled = resource(library + "-" + arch + ".so")) {
      if (bundled == null || !System.getProperty("os.name").equals("Linux")) {
        throw new UnsatisfiedLinkError("no libbtrlog for this system; set -Dbtrlog.library");
      }
      Path file = Files.createTempFile(library, ".so").toAbsolutePath();
      try {
        try (OutputStream unpacked = Files.newOutputStream(file)) {
          bundled.transferTo(unpacked); // A small heap could not hold the library.
        }
        loadFile(file);
      } catch (UnsatisfiedLinkError e) {
        throw advice("install the library of this release, and set -Dbtrlog.library=PATH", e);
      } finally {
        Files.delete(file);
      }
    } catch (IOException e) {
      throw new UncheckedIOException("cannot unpack libbtrlog; set -Djava.io.tmpdir", e);
    }
  }

  /**
   * Some builds relocate the classes but not the resources. They would rewrite the original path
   * too, if it were one string.
   */
  private static InputStream resource(String name) {
    InputStream beside = Loader.class.getResourceAsStream(name);
    String original = String.join("/", "", "io", "btrlog", name);
    return beside != null ? beside : Loader.class.getResourceAsStream(original);
  }

  /** A load that binds the methods then fails on purpose; c/jni.c says why. */
  @SuppressWarnings("restricted")
  private static void loadFile(Path file) {
    String name = Loader.class.getName().replace('.', '/');
    System.setProperty(LOCATION, name.substring(0, name.length() - "Loader".length()));
    loading = true;
    try {
      System.load(file.toString());
    } catch (UnsatisfiedLinkError e) {
      if (!isBound()) {
        throw e;
      }
    } finally {
      loading = false;
      System.clearProperty(LOCATION);
    }
  }

  private static boolean isBound() {
    try {
      Native.btrlogFree(0);
      return true;
    } catch (UnsatisfiedLinkError e) {
      return false;
    }
  }

  private static UnsatisfiedLinkError advice(String step, UnsatisfiedLinkError cause) {
    return new UnsatisfiedLinkError("cannot load libbtrlog (" + cause.getMessage() + "); " + step);
  }
}
