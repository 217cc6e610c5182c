/* Delays syncs, new threads and wake-ups at random, as a busy host does. It exposes races in tests:
 * .ci/with-delays preloads it into every process of a test run. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <linux/futex.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/syscall.h>
#include <time.h>

#define REAL(name) \
    static __typeof__(name) *real; \
    if (!real) \
    real = (__typeof__(name) *)dlsym(RTLD_NEXT, #name)

/* Sleeps for up to `max_ms`, in one of `odds` calls. */
static void delay(unsigned odds, unsigned max_ms) {
    int error = errno;
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    unsigned seed = (unsigned)now.tv_nsec;
    if (rand_r(&seed) % odds == 0) {
        struct timespec duration = {0, (long)(rand_r(&seed) % (max_ms * 1000)) * 1000};
        nanosleep(&duration, NULL);
    }
    errno = error;
}

int fdatasync(int fd) {
    REAL(fdatasync);
    delay(10, 60);
    return real(fd);
}

int fsync(int fd) {
    REAL(fsync);
    delay(10, 60);
    return real(fd);
}

int epoll_wait(int fd, struct epoll_event *events, int count, int timeout) {
    REAL(epoll_wait);
    int result = real(fd, events, count, timeout);
    if (timeout != 0) {
        delay(300, 100);
    }
    return result;
}

/* Rust's threads wait for each other through this function. */
long syscall(long number, ...) {
    REAL(syscall);
    long it[6];
    va_list arguments;
    va_start(arguments, number);
    for (int n = 0; n < 6; n++) {
        it[n] = va_arg(arguments, long);
    }
    va_end(arguments);
    long result = real(number, it[0], it[1], it[2], it[3], it[4], it[5]);
    if (number == SYS_futex && (it[1] & FUTEX_CMD_MASK) != FUTEX_WAKE) {
        delay(300, 100);
    }
    return result;
}

/* Delays the creator, so that a new thread runs first more often than usual. */
int pthread_create(pthread_t *thread, const pthread_attr_t *attributes, void *(*run)(void *), void *argument) {
    REAL(pthread_create);
    int result = real(thread, attributes, run, argument);
    delay(20, 50);
    return result;
}
