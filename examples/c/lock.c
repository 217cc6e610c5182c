/*
 * A distributed lock with fencing tokens: one holder at a time, and a holder that has lost the lock can no
 * longer write.
 *
 *   cc lock.c $(pkg-config --cflags --libs raft) -o lock
 *   ./lock                            with the default cluster
 */
#include <stdio.h>
#include <stdlib.h>

#include <raft.h>

#define TRY(call) \
    do { \
        if ((call) != RAFT_OK) { \
            fprintf(stderr, "%s: %s\n", #call, raft_last_error_message()); \
            exit(EXIT_FAILURE); \
        } \
    } while (0)

/* Commits and frees a transaction, and returns whether its conditions held. */
static bool commit(raft_client *client, raft_txn *txn)
{
    raft_result *result;
    TRY(raft_client_commit(client, txn, 0, &result));
    bool succeeded = result->succeeded;
    raft_result_free(result);
    raft_txn_free(txn);
    return succeeded;
}

/* Writes what the lock protects, if the lock is still held when the cluster applies the write. */
static bool write_guarded(raft_client *client, const raft_lock *lock, const char *value)
{
    raft_txn *txn;
    raft_txn_new(&txn);
    raft_txn_if_held(txn, lock);
    raft_txn_set_text(txn, "guarded", value, 0);
    return commit(client, txn);
}

int main(void)
{
    raft_client_config *config;
    raft_client *client;
    TRY(raft_client_config_new(&config));
    TRY(raft_client_open(config, &client));
    raft_client_config_free(config);

    raft_lock *ann, *bob;
    TRY(raft_client_lock(client, "locks/demo", 10000, 0, &ann)); /* a TTL of 10 seconds, no timeout */
    if (raft_client_lock(client, "locks/demo", 10000, 100, &bob) == RAFT_CONFLICT)
        printf("Bob has to wait: %s\n", raft_last_error_message());
    printf("Ann writes: %d\n", write_guarded(client, ann, "by Ann"));

    /* An operator breaks the lock. Pausing Ann's process for longer than the TTL has the same effect. */
    raft_range contenders = {.size = sizeof contenders, .prefix = "locks/demo/"};
    raft_txn *txn;
    raft_txn_new(&txn);
    raft_txn_delete(txn, &contenders);
    commit(client, txn);
    TRY(raft_client_lock(client, "locks/demo", 10000, 0, &bob));
    printf("Bob's token is higher: %d\n", raft_lock_token(bob) > raft_lock_token(ann));
    printf("Ann writes: %d\n", write_guarded(client, ann, "by Ann, too late"));
    printf("Bob writes: %d\n", write_guarded(client, bob, "by Bob"));
    TRY(raft_lock_wait_lost(ann, 0));
    printf("Ann holds the lock: %d\n", raft_lock_is_held(ann));

    TRY(raft_lock_release(bob, 0));
    raft_lock_free(ann);
    raft_lock_free(bob);
    raft_client_free(client);
    return EXIT_SUCCESS;
}
