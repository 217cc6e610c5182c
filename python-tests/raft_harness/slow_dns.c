/* Simulates an unresponsive DNS server. Preloaded into a node, it delays each lookup by the number of
 * seconds in the file that SLOW_DNS names.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

typedef int lookup(const char *, const char *, const struct addrinfo *, struct addrinfo **);

int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
    const char *control = getenv("SLOW_DNS");
    FILE *file = control ? fopen(control, "re") : NULL;
    unsigned seconds = 0;
    if (file) {
        if (fscanf(file, "%u", &seconds) != 1) {
            seconds = 0;
        }
        fclose(file);
    }
    sleep(seconds);
    return ((lookup *)dlsym(RTLD_NEXT, "getaddrinfo"))(name, service, hints, found);
}
