/* Tells Go's runtime where a thread's stack is.
 *
 * Go asks at every call that comes from another stack, such as a fiber's. For the main thread, glibc reads all of
 * /proc/self/maps to answer. The Makefile therefore points the runtime's calls of pthread_getattr_np here. */
#include <pthread.h>
#include <stddef.h>

/* Go asks only about the calling thread, has initialized the attributes, and reads only their stack. */
int stack_attributes(pthread_t self, pthread_attr_t *attributes) {
  static _Thread_local void *lowest;
  static _Thread_local size_t size;
  if (size) return pthread_attr_setstack(attributes, lowest, size);

  int failure = pthread_getattr_np(self, attributes);
  if (!failure) pthread_attr_getstack(attributes, &lowest, &size);
  return failure;
}
