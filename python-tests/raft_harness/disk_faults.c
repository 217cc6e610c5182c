/* Injects disk faults into a running node. Preloaded into the node, it reads the fault mode from the file
 * that DISK_FAULTS names before each flush and each write.
 *
 *   hang  flushes do not return until the mode is cleared
 *   eio   flushes fail
 *   cow   a write to a segment fails with ENOSPC, as on a copy-on-write file system
 *   thin  the flush of a segment fails with ENOSPC, as on a thin-provisioned volume
 *   snap  the flush of a snapshot fails with ENOSPC
 *   slow  each flush takes 0.6 s, or the milliseconds that follow the word
 *
 * After a failed flush the kernel may have dropped what it could not write. A node that flushes the same open file
 * again would rely on it, and is aborted.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/types.h>
#include <unistd.h>

/* The content of the file, as this thread read it last. */
static _Thread_local char text[16];

static int is_told(const char *word) {
    const char *control = getenv("DISK_FAULTS");
    memset(text, 0, sizeof text);
    int fd = control ? open(control, O_RDONLY | O_CLOEXEC) : -1;
    if (fd < 0) {
        return 0;
    }
    ssize_t length = read(fd, text, sizeof text - 1);
    close(fd);
    return length > 0 && strncmp(text, word, strlen(word)) == 0;
}

/* Whether the path of an open file has this part. */
static int is_in(int fd, const char *part) {
    char link[64], path[4096];
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    ssize_t length = readlink(link, path, sizeof path - 1);
    if (length < 0) {
        return 0;
    }
    path[length] = 0;
    /* The recording is written to the same directory; it is not what is tested here. */
    return strstr(path, "raft-data") && !strstr(path, "/recording") && strstr(path, part);
}

/* Open files whose last flush failed. */
static char failed[4096];

static int fail(int fd, int error) {
    if (fd < (int)sizeof failed) {
        failed[fd] = 1;
    }
    errno = error;
    return -1;
}

static int flush(int fd, const char *name) {
    int (*real)(int) = (int (*)(int))dlsym(RTLD_NEXT, name);
    if (is_in(fd, "")) {
        if (fd < (int)sizeof failed && failed[fd]) {
            fprintf(stderr, "disk_faults: flushed again after a flush that failed\n");
            abort();
        }
        while (is_told("hang")) {
            usleep(1000);
        }
        if (is_told("eio")) {
            return fail(fd, EIO);
        }
        if ((is_in(fd, "/log-") && is_told("thin")) || (is_in(fd, "/snapshot") && is_told("snap"))) {
            return fail(fd, ENOSPC);
        }
        if (is_told("slow")) {
            int millis = atoi(text + strlen("slow"));
            usleep(1000 * (millis > 0 ? millis : 600));
        }
    }
    return real(fd);
}

int fdatasync(int fd) { return flush(fd, "fdatasync"); }

int fsync(int fd) { return flush(fd, "fsync"); }

int close(int fd) {
    int (*real)(int) = (int (*)(int))dlsym(RTLD_NEXT, "close");
    if (fd >= 0 && fd < (int)sizeof failed) {
        failed[fd] = 0;
    }
    return real(fd);
}

typedef ssize_t write_at(int, const void *, size_t, off64_t);

ssize_t pwrite64(int fd, const void *data, size_t length, off64_t offset) {
    if (is_in(fd, "/log-") && is_told("cow")) {
        errno = ENOSPC;
        return -1;
    }
    return ((write_at *)dlsym(RTLD_NEXT, "pwrite64"))(fd, data, length, offset);
}
