/* Makes the thread that forwards raft_py's log hold each lock of Python (up to 3.12) longer. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <semaphore.h>
#include <string.h>
#include <sys/prctl.h>
#include <unistd.h>

static int (*real_wait)(sem_t *);

__attribute__((constructor)) static void find_real_wait(void)
{
    real_wait = dlsym(RTLD_NEXT, "sem_wait");
}

int sem_wait(sem_t *semaphore)
{
    char name[16];
    int result = real_wait(semaphore);
    if (result == 0 && prctl(PR_GET_NAME, name) == 0 && strcmp(name, "raft-py-log") == 0)
        usleep(50000);
    return result;
}
