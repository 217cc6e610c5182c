/* Pauses the thread that renews leases whenever it has woken another thread, as a busy host can. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdint.h>
#include <string.h>
#include <sys/prctl.h>
#include <unistd.h>

ssize_t write(int fd, const void *data, size_t size)
{
    ssize_t (*real_write)(int, const void *, size_t) = dlsym(RTLD_NEXT, "write");
    ssize_t result = real_write(fd, data, size);
    char name[16];
    /* A runtime is woken through an eventfd, which takes one such number. */
    if (result == sizeof(uint64_t) && prctl(PR_GET_NAME, name) == 0 && strcmp(name, "raft-background") == 0)
        usleep(200000);
    return result;
}
