/* What the test programs share. */
#include <stdio.h>
#include <stdlib.h>

#include <raft.h>

/* Ends a test unless a condition holds, and prints the library's last error. */
#define CHECK(condition)                                                                           \
    do {                                                                                           \
        if (!(condition)) {                                                                        \
            fprintf(stderr, "line %d: %s: %s\n", __LINE__, #condition, raft_last_error_message()); \
            exit(1);                                                                               \
        }                                                                                          \
    } while (0)

/* Makes one call through a client of a node. The client is the call's first argument. */
#define THROUGH(node, function, ...)                                \
    __extension__({                                                 \
        raft_client *own_client;                                    \
        CHECK(raft_node_client(node, &own_client) == RAFT_OK);      \
        raft_status own_status = function(own_client, __VA_ARGS__); \
        raft_client_free(own_client);                               \
        own_status;                                                 \
    })
