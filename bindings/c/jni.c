/* Gives the natives of the Java class io.btrlog.Native their code. They only pass their arguments on: Java lays out the
 * structs, and its text arrives as UTF-8 in them, never in JNI's own encoding. A pointer is a long in Java.
 *
 * This file is part of the shared library, so that Java needs no other file where it cannot unpack one. A jar may meet
 * the library of another release, so the table of natives is part of BTRLOG_ABI. */
#include <btrlog.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* The library builds without a JDK. JNI's specification fixes the index of each function, which these structs repeat.
 * A reference to a Java object is a void pointer here. */
enum { JNI_OK = 0, JNI_ERR = -1, JNI_VERSION_1_2 = 0x10002 };

typedef struct {
  const char *name, *signature;
  void (*code)(void);
} native_method;

typedef const struct environment_functions *environment;
struct environment_functions {
  void *from_0[6];
  void *(*FindClass)(environment *, const char *name);
  void *from_7[10];
  void (*ExceptionClear)(environment *);
  void *from_18[95];
  void *(*GetStaticMethodID)(environment *, void *type, const char *name, const char *signature);
  void *(*CallStaticObjectMethod)(environment *, void *type, void *method, ...);
  void *from_115[29];
  void *(*GetStaticFieldID)(environment *, void *type, const char *name, const char *signature);
  void *from_145[1];
  uint8_t (*GetStaticBooleanField)(environment *, void *type, void *field);
  void *from_147[20];
  void *(*NewStringUTF)(environment *, const char *text);
  void *from_168[1];
  const char *(*GetStringUTFChars)(environment *, void *string, uint8_t *is_copy);
  void (*ReleaseStringUTFChars)(environment *, void *string, const char *text);
  void *from_171[44];
  int32_t (*RegisterNatives)(environment *, void *type, const native_method *methods, int32_t count);
  void *from_216[13];
  void *(*NewDirectByteBuffer)(environment *, void *address, int64_t size);
  void *(*GetDirectBufferAddress)(environment *, void *buffer);
};

typedef const struct machine_functions *machine;
struct machine_functions {
  void *from_0[6];
  int32_t (*GetEnv)(machine *, environment **java, int32_t version);
};

/* The first two arguments of every native. */
#define FROM_JAVA __attribute__((unused)) environment *java, __attribute__((unused)) void *type

static void *allocate(FROM_JAVA, size_t size) { return malloc(size); }
static void *view(FROM_JAVA, void *address, int32_t size) { return (*java)->NewDirectByteBuffer(java, address, size); }
static void *address_of(FROM_JAVA, void *buffer) { return (*java)->GetDirectBufferAddress(java, buffer); }

/* The caller looks for events after a failure too, as it does after a timeout. */
static void await_readable(FROM_JAVA, int32_t descriptor, int32_t milliseconds) {
  (void)poll(&(struct pollfd){.fd = descriptor, .events = POLLIN}, 1, milliseconds);
}

static void java_free(FROM_JAVA, void *memory) { btrlog_free(memory); }

static int java_call(FROM_JAVA, const btrlog_op *op, btrlog_result *result, btrlog_error *error) {
  return btrlog_call(op, result, error);
}

static int java_close(FROM_JAVA, btrlog_handle handle, int64_t timeout, btrlog_error *error) {
  return btrlog_close(handle, timeout, error);
}

static int java_heartbeat(FROM_JAVA, btrlog_handle writer, btrlog_error *error) {
  return btrlog_heartbeat(writer, error);
}

static int java_progress(FROM_JAVA, btrlog_handle writer, btrlog_words *words, btrlog_error *error) {
  return btrlog_progress(writer, words, error);
}

static int java_scan(FROM_JAVA, btrlog_handle reader, uint64_t from, uint64_t to, int mode, btrlog_handle *cursor,
                     btrlog_error *error) {
  return btrlog_scan(reader, from, to, mode, cursor, error);
}

static int java_next(FROM_JAVA, btrlog_handle cursor, void *buffer, size_t capacity, btrlog_record *records, size_t max,
                     int64_t timeout, size_t *count, btrlog_error *error) {
  return btrlog_next(cursor, buffer, capacity, records, max, timeout, count, error);
}

static int java_queue_new(FROM_JAVA, btrlog_handle *queue, int *descriptor, btrlog_error *error) {
  return btrlog_queue_new(queue, descriptor, error);
}

static int java_submit(FROM_JAVA, btrlog_handle queue, const btrlog_op *op, uint64_t tag, btrlog_error *error) {
  return btrlog_submit(queue, op, tag, error);
}

static int java_poll(FROM_JAVA, btrlog_handle queue, btrlog_event *events, size_t max, size_t *count,
                     btrlog_error *error) {
  return btrlog_poll(queue, events, max, count, error);
}

#define NATIVE(name, signature, function) {name, signature, (void (*)(void))(function)}

static const native_method natives[] = {
    NATIVE("allocate", "(J)J", allocate),
    NATIVE("view", "(JI)Ljava/nio/ByteBuffer;", view),
    NATIVE("addressOf", "(Ljava/nio/ByteBuffer;)J", address_of),
    NATIVE("awaitReadable", "(II)V", await_readable),
    NATIVE("btrlogFree", "(J)V", java_free),
    NATIVE("btrlogCall", "(JJJ)I", java_call),
    NATIVE("btrlogClose", "(JJJ)I", java_close),
    NATIVE("btrlogHeartbeat", "(JJ)I", java_heartbeat),
    NATIVE("btrlogProgress", "(JJJ)I", java_progress),
    NATIVE("btrlogScan", "(JJJIJJ)I", java_scan),
    NATIVE("btrlogNext", "(JJJJJJJJ)I", java_next),
    NATIVE("btrlogQueueNew", "(JJJ)I", java_queue_new),
    NATIVE("btrlogSubmit", "(JJJJ)I", java_submit),
    NATIVE("btrlogPoll", "(JJJJJ)I", java_poll),
};

/* Returns a system property of Java, or NULL. */
static void *property(environment *java, const char *name) {
  void *system = (*java)->FindClass(java, "java/lang/System");
  void *get =
      system ? (*java)->GetStaticMethodID(java, system, "getProperty", "(Ljava/lang/String;)Ljava/lang/String;") : NULL;
  void *key = get ? (*java)->NewStringUTF(java, name) : NULL;
  void *value = key ? (*java)->CallStaticObjectMethod(java, system, get, key) : NULL;
  (*java)->ExceptionClear(java);
  return value;
}

/* Finds a class of the jar. A build may have relocated its package, so the jar says where it is while it loads. */
static void *class_of_the_jar(environment *java, const char *name) {
  void *told = property(java, "btrlog.loading");
  const char *prefix = told ? (*java)->GetStringUTFChars(java, told, NULL) : "io/btrlog/";
  if (!prefix) return NULL;
  size_t size = strlen(prefix) + strlen(name) + 1;
  char *path = malloc(size);
  if (path) (void)snprintf(path, size, "%s%s", prefix, name);
  if (told) (*java)->ReleaseStringUTFChars(java, told, prefix);
  void *type = path ? (*java)->FindClass(java, path) : NULL;
  free(path);
  return type;
}

/* Java also calls JNI_OnLoad for a program that has a binding of its own, whose load must succeed. */
static int is_loaded_by_the_jar(environment *java) {
  void *loader = class_of_the_jar(java, "Loader");
  void *loading = loader ? (*java)->GetStaticFieldID(java, loader, "loading", "Z") : NULL;
  (*java)->ExceptionClear(java);
  return loading && (*java)->GetStaticBooleanField(java, loader, loading);
}

/* Binds the natives, and then fails on purpose. Java gives a library to only one class loader, but all deployments of
 * a server must share this one. After a failure, Java acts as if it had never loaded the file. The code stays in the
 * process, because it is linked with "-z nodelete". */
int32_t JNI_OnLoad(machine *vm, __attribute__((unused)) void *reserved) {
  environment *java;
  if ((*vm)->GetEnv(vm, &java, JNI_VERSION_1_2) != JNI_OK || !is_loaded_by_the_jar(java)) return JNI_VERSION_1_2;

  /* If either fails, Java throws the cause. */
  void *type = class_of_the_jar(java, "Native");
  if (type) (*java)->RegisterNatives(java, type, natives, sizeof natives / sizeof *natives);
  return JNI_ERR;
}
