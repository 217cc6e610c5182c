/* Ends a test unless a condition holds, and prints the library's last error. */
#include <stdio.h>
#include <stdlib.h>

#include <raft.h>

#define CHECK(condition)                                                                           \
    do {                                                                                           \
        if (!(condition)) {                                                                        \
            fprintf(stderr, "line %d: %s: %s\n", __LINE__, #condition, raft_last_error_message()); \
            exit(1);                                                                               \
        }                                                                                          \
    } while (0)
