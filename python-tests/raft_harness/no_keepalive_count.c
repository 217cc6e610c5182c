/* Imitates a system that lacks the socket option TCP_KEEPCNT. */
#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/syscall.h>
#include <unistd.h>

int setsockopt(int socket, int level, int option, const void *value, socklen_t length)
{
    if (level != IPPROTO_TCP || option != TCP_KEEPCNT)
        return (int)syscall(SYS_setsockopt, socket, level, option, value, length);
    errno = ENOPROTOOPT;
    return -1;
}
