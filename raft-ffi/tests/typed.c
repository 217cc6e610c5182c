/* Listings, transactions, watches and campaigns without JSON, through a remote client and a node's client. */
#define _POSIX_C_SOURCE 200809L
#include <poll.h>
#include <pthread.h>
#include <string.h>

#include "check.h"

#define OK(call) CHECK((call) == RAFT_OK)
#define RANGE(...) (&(raft_range){.size = sizeof(raft_range), __VA_ARGS__})
#define IS(value, text) (!strcmp(raft_value_data(value), text))
#define TTL_MS 300000

static raft_client *client;
static raft_queue *queue;
static raft_txn *txn;
static raft_result *result;

/* These replace `result`. A commit also begins the next transaction. */
static raft_status list(const raft_range *range)
{
    raft_result_free(result);
    return raft_client_list(client, range, RAFT_CONSISTENCY_DEFAULT, 0, &result);
}

static raft_status commit(void)
{
    raft_result_free(result);
    raft_status status = raft_client_commit(client, txn, 0, &result);
    raft_txn_free(txn);
    OK(raft_txn_new(&txn));
    return status;
}

static raft_event expect(void *user_data, raft_status status, bool more)
{
    raft_event event = {.size = sizeof event};
    while (!raft_queue_next(queue, &event))
        CHECK(poll(&(struct pollfd){.fd = raft_queue_fd(queue), .events = POLLIN}, 1, 60000) == 1);
    CHECK(event.status == status && event.user_data == user_data && event.more == more && !event.value);
    raft_result_free(result);
    result = event.result;
    return event;
}

static void wait_for_contenders(size_t count)
{
    for (int tries = 0; list(RANGE(.prefix = "lock/")) || result->count != count; tries++)
        CHECK(tries < 6000 && !poll(NULL, 0, 10));
}

static void listings(void)
{
    raft_txn_set_text(txn, "a&%+/1", "\"one\"", 0);
    raft_txn_set(txn, "a&%+/2", RAFT_KIND_BYTES, "\0\xff", 2, 0);
    raft_txn_set(txn, "a&%+/3", RAFT_KIND_JSON, "null", 4, 0);
    CHECK(!commit() && result->succeeded);
    uint64_t first = result->revision;
    OK(raft_client_set_text(client, "a&%+/1", "new", 0, NULL));

    CHECK(!list(RANGE(.prefix = "a&%+/")) && result->count == 3 && !result->more);
    const raft_entry *one = result->entries[0];
    CHECK(!strcmp(one->key, "a&%+/1") && one->key_size == 6 && IS(one->value, "new"));
    CHECK(one->created == first && one->revision > first && one->version == 2 && !one->lease);
    CHECK(!one->deleted);
    CHECK(!memcmp(raft_value_data(result->entries[1]->value), "\0\xff", 3));
    CHECK(IS(result->entries[2]->value, "null"));
    CHECK(!list(RANGE(.key = "a&%+/1", .revision = first)) && IS(result->entries[0]->value, "\"one\""));
    CHECK(result->revision == first);
    CHECK(!list(RANGE(.prefix = "a", .descending = true, .after = "a&%+/3", .limit = 1, .keys_only = true)));
    CHECK(result->count == 1 && result->more && result->entries[0]->key[5] == '2');
    CHECK(!result->entries[0]->value);
    CHECK(!list(RANGE(.prefix = "a", .after = "a&%+/1")) && result->count == 2);
    CHECK(!list(RANGE(.key = "a&%+/1", .after = "b")) && result->count == 0);
    CHECK(!list(RANGE(.to = "a&%+/3", .count_only = true)) && result->count == 0 && result->number == 2);
    CHECK(list(RANGE(.key = "a", .prefix = "a")) == RAFT_BAD_REQUEST && !result);
    OK(raft_queue_list(queue, RANGE(.prefix = "a"), NULL));
    CHECK(expect(NULL, RAFT_OK, false).result->count == 3);
}

static void transactions(void)
{
    for (int round = 0; round < 2; round++) {
        raft_txn_if(txn, "n", RAFT_KEY_VERSION, RAFT_IS_EQUAL, 0);
        raft_txn_increment(txn, "n", -7);
        raft_txn_else(txn);
        raft_txn_get(txn, RANGE(.key = "n"));
        raft_txn_delete(txn, RANGE(.prefix = "a", .previous = true));
        CHECK(!commit() && result->succeeded == !round && !result->lock_lost);
        const raft_result *first = raft_result_operation(result, 0);
        const raft_result *second = raft_result_operation(result, 1);
        CHECK(round ? IS(first->entries[0]->value, "-7") : first->number == -7);
        CHECK(round ? second->number == 3 && IS(second->entries[0]->value, "new") : !second);
    }
    for (uint32_t is = RAFT_IS_EQUAL; is <= RAFT_IS_GREATER; is++) {
        raft_txn_if_value(txn, "n", is, RAFT_KIND_JSON, "0", 1);
        CHECK(!commit() && result->succeeded == (is == RAFT_IS_NOT_EQUAL || is == RAFT_IS_LESS));
    }
    /* A mistake neither removes the fence nor widens a deletion. */
    raft_txn_if_held(txn, NULL);
    raft_txn_delete(txn, RANGE(.key = "n"));
    CHECK(raft_queue_commit(queue, txn, NULL) == RAFT_NULL_ARGUMENT && commit() == RAFT_NULL_ARGUMENT);
    raft_txn_delete(txn, RANGE(.key = NULL));
    CHECK(commit() == RAFT_BAD_REQUEST);
    raft_txn_delete(txn, RANGE(.prefix = "", .limit = 1));
    CHECK(commit() == RAFT_BAD_REQUEST && strstr(raft_last_error_message(), "limit"));
    raft_txn_delete(txn, RANGE(.to = ""));
    commit();
    CHECK(!list(RANGE(.key = "n")) && result->count == 1);
}

static void failed_conditions(void)
{
    raft_write_options options = {.size = sizeof options, .condition = RAFT_IF_REVISION, .revision = 1};
    CHECK(raft_client_set_text_with(client, "n", "v", &options, 0, NULL) == RAFT_CONDITION_FAILED);
    const raft_entry *current = raft_last_error_entry();
    options.revision = current->revision;
    OK(raft_client_set_text_with(client, "n", "v", &options, 0, NULL));
    CHECK(!strcmp(current->key, "n") && IS(current->value, "-7"));
    CHECK(raft_client_set_text_with(client, "missing", "v", &options, 0, NULL) == RAFT_CONDITION_FAILED);
    CHECK(!raft_last_error_entry());
}

static void status(const char *address)
{
    raft_info *info;
    OK(raft_client_info(client, 0, &info));
    CHECK(!strcmp(info->node_id, "solo") && !strcmp(info->leader_id, "solo") && !info->failed);
    CHECK(!strcmp(info->state, "leader") && info->term && info->last_applied && info->keys == 1);
    CHECK(info->member_count == 1 && !strcmp(info->members[0]->address, address));
    raft_info_free(info);
}

static void watches(void)
{
    CHECK(!list(RANGE(.prefix = "w/")) && result->count == 0);
    raft_range *range = RANGE(.prefix = "w/", .previous = true);
    uint64_t lease, since = result->revision; /* 0, because the store is new */
    OK(raft_client_lease_grant(client, TTL_MS, 0, &lease));
    raft_txn_set_text(txn, "w/1", "up", lease);
    OK(commit());
    OK(raft_client_lease_revoke(client, lease, 0, NULL));

    raft_watch *watch;
    OK(raft_client_watch_range(client, range, since, 0, &watch));
    OK(raft_queue_watch_range(queue, range, since, range));
    CHECK(expect(range, RAFT_OK, true).result->count == 0);
    for (int n = 0; n < 4; n++) {
        raft_result *own = NULL;
        if (n % 2)
            OK(raft_watch_next_changes(watch, 0, &own));
        const raft_entry *entry = (own ? own : expect(range, RAFT_OK, true).result)->entries[0];
        if (n < 2)
            CHECK(!entry->deleted && IS(entry->value, "up") && entry->lease == lease && !entry->previous);
        else
            CHECK(entry->deleted && !entry->value && !entry->created && IS(entry->previous, "up"));
        CHECK(!own || entry->revision == own->revision);
        raft_result_free(own);
    }
    OK(raft_queue_cancel(queue, range));
    expect(range, RAFT_INTERRUPTED, false);
    raft_watch_free(watch);
    OK(raft_client_watch_range(client, range, RAFT_SINCE_NOW, 0, &watch));
    CHECK(raft_watch_next_changes(watch, 100, &result) == RAFT_TIMEOUT);
    raft_watch_free(watch);
}

static void compaction(void)
{
    static char large[1 << 20];
    for (int n = 0; n < 8; n++)
        OK(raft_client_set(client, "large", large, sizeof large, 0, NULL));
    CHECK(list(RANGE(.key = "large", .revision = 1)) == RAFT_COMPACTED);
    raft_watch *watch;
    OK(raft_client_watch_range(client, RANGE(.key = "large"), 1, 0, &watch));
    CHECK(raft_watch_next_changes(watch, 0, &result) == RAFT_COMPACTED);
    raft_watch_free(watch);
}

static raft_lock *acquire(void *user_data)
{
    OK(raft_queue_campaign(queue, "lock", NULL, TTL_MS, 0, user_data));
    raft_event event = expect(user_data, RAFT_OK, true);
    CHECK(raft_lock_is_held(event.lock) && event.revision == raft_lock_token(event.lock));
    return event.lock;
}

/* Updates the key "job", or else creates it. */
static void fence_both_branches(const raft_lock *lock)
{
    raft_txn_if(txn, "job", RAFT_KEY_VERSION, RAFT_IS_GREATER, 0);
    raft_txn_increment(txn, "job", 1);
    raft_txn_else(txn);
    raft_txn_increment(txn, "job", 10);
    raft_txn_if_held(txn, lock);
}

static void fences(void)
{
    raft_lock *lock;
    OK(raft_client_lock(client, "fence", TTL_MS, 0, &lock));
    for (int round = 0; round < 2; round++) {
        fence_both_branches(lock);
        CHECK(!commit() && result->succeeded == round && !result->lock_lost);
        CHECK(raft_result_operation(result, 0)->number == 10 + round && !raft_result_operation(result, 1));
    }
    OK(raft_lock_release(lock, 0));
    fence_both_branches(lock);
    OK(raft_queue_commit(queue, txn, NULL));
    expect(NULL, RAFT_LEASE_NOT_FOUND, false);
    CHECK(commit() == RAFT_LEASE_NOT_FOUND && !result);

    raft_txn_if_held(txn, lock);
    raft_txn_delete(txn, RANGE(.key = "job"));
    raft_txn_else(txn);
    raft_txn_get(txn, RANGE(.key = "job"));
    CHECK(!commit() && !result->succeeded && result->lock_lost);
    CHECK(IS(raft_result_operation(result, 0)->entries[0]->value, "11"));
    raft_lock_free(lock);
}

static void campaigns(void)
{
    char holder, waiter;
    raft_lock *lock = acquire(&holder);
    /* The key names this process, but a lock publishes no value. */
    raft_value *value;
    CHECK(!raft_client_election_leader(client, "lock", 0, &value) && IS(value, "null"));
    raft_value_free(value);
    OK(raft_lock_proclaim(lock, "new", 0));
    for (int n = 0; n < 8; n++)
        OK(raft_queue_campaign(queue, "lock", "v", TTL_MS, 0, &waiter));
    wait_for_contenders(9);
    raft_txn_if_held(txn, lock);
    raft_txn_set_text(txn, "fenced", "v", 0);
    OK(raft_queue_commit(queue, txn, NULL));
    CHECK(expect(NULL, RAFT_OK, false).result->succeeded);
    OK(raft_queue_cancel(queue, &waiter));
    for (int n = 0; n < 8; n++)
        expect(&waiter, RAFT_INTERRUPTED, false);
    OK(raft_queue_cancel(queue, &holder));
    expect(&holder, RAFT_INTERRUPTED, false);
    CHECK(!raft_lock_is_held(lock) && !commit() && !result->succeeded && result->lock_lost);
    CHECK(!raft_result_operation(result, 0));
    raft_lock_free(lock);

    raft_lock_free(acquire(&holder));
    expect(&holder, RAFT_INTERRUPTED, false);

    /* Freeing the queue ends waits and releases an unread lock, but not one that the program has. */
    lock = acquire(&holder);
    OK(raft_queue_campaign(queue, "lock/unread", NULL, TTL_MS, 0, NULL));
    OK(raft_queue_campaign(queue, "lock", NULL, TTL_MS, 0, &waiter));
    wait_for_contenders(3);
    CHECK(poll(&(struct pollfd){.fd = raft_queue_fd(queue), .events = POLLIN}, 1, 60000) == 1);
    raft_queue_free(queue);
    wait_for_contenders(1);
    OK(raft_lock_release(lock, 0));
    raft_lock_free(lock);
    OK(raft_client_queue(client, &queue));
}

static void an_event_of_an_older_header_is_not_overrun(void)
{
    raft_event event = {.size = offsetof(raft_event, result), .result = (raft_result *)&event};
    OK(raft_queue_get(queue, "missing", NULL));
    while (!raft_queue_next(queue, &event))
        poll(NULL, 0, 1);
    CHECK(event.status == RAFT_NOT_FOUND && event.result == (raft_result *)&event);
}

static void *wait_until_interrupted(void *unused)
{
    raft_lock *lock;
    CHECK(raft_client_lock(client, "lock", TTL_MS, 0, &lock) == RAFT_INTERRUPTED);
    return unused;
}

static void stopping_the_client_ends_only_its_waits(void)
{
    char holder, waiter;
    pthread_t thread;
    raft_lock *lock = acquire(&holder);
    OK(raft_queue_campaign(queue, "lock", NULL, TTL_MS, 0, &waiter));
    CHECK(!pthread_create(&thread, NULL, wait_until_interrupted, NULL));
    wait_for_contenders(3);
    OK(raft_client_stop(client));
    pthread_join(thread, NULL);
    expect(&waiter, RAFT_INTERRUPTED, false);
    CHECK(list(RANGE(.prefix = "")) == RAFT_SHUTTING_DOWN);
    CHECK(raft_queue_get(queue, "k", NULL) == RAFT_SHUTTING_DOWN);
    raft_client_free(client);
    OK(raft_lock_release(lock, 0));
    expect(&holder, RAFT_INTERRUPTED, false);
    raft_queue_free(queue);
    raft_lock_free(lock);
}

static void ttls(void)
{
    bool found;
    int64_t sum;
    uint64_t left, revision;
    CHECK(!raft_client_ttl(client, "hits", 0, &found, &left) && !found && left == 0);
    CHECK(!raft_client_set_ttl(client, "hits", TTL_MS, 0, &found) && !found);
    CHECK(raft_client_increment_with_ttl(client, "hits", 1, 0, 0, NULL, NULL) == RAFT_BAD_REQUEST);
    CHECK(!raft_client_increment_with_ttl(client, "hits", 2, TTL_MS, 0, &sum, &revision) && sum == 2);
    CHECK(revision > 0 && !raft_client_increment_with_ttl(client, "hits", 3, 1, 0, &sum, NULL) && sum == 5);
    CHECK(!raft_client_ttl(client, "hits", 0, &found, &left) && found && left > 1 && left <= TTL_MS);
    CHECK(!raft_client_set_ttl(client, "hits", 0, 0, &found) && found);
    CHECK(!raft_client_ttl(client, "hits", 0, NULL, &left) && left == UINT64_MAX);
    CHECK(!raft_client_set_ttl(client, "hits", 9 * TTL_MS, 0, NULL));
    CHECK(!raft_client_ttl(client, "hits", 0, NULL, &left) && left > TTL_MS && left <= 9 * TTL_MS);
}

static void renewed_leases(void)
{
    raft_lease *lease;
    CHECK(raft_client_lease(client, 0, 0, &lease) == RAFT_BAD_REQUEST && !lease);
    OK(raft_client_lease(client, TTL_MS, 0, &lease));
    raft_write_options options = {.size = sizeof options, .lease = raft_lease_id(lease)};
    OK(raft_client_set_text_with(client, "alive", "yes", &options, 0, NULL));
    CHECK(raft_lease_is_held(lease) && raft_lease_wait_lost(lease, 1) == RAFT_TIMEOUT);
    CHECK(!raft_lease_release(lease, 0) && !raft_lease_is_held(lease));
    CHECK(raft_lease_wait_lost(lease, 0) == RAFT_INTERRUPTED);
    CHECK(!list(RANGE(.key = "alive")) && result->count == 0);
    raft_lease_free(lease);

    OK(raft_client_lease(client, TTL_MS, 0, &lease));
    options.lease = raft_lease_id(lease);
    OK(raft_client_set_text_with(client, "alive", "yes", &options, 0, NULL));
    raft_lease_free(lease);
    for (int tries = 0; list(RANGE(.key = "alive")) || result->count; tries++)
        CHECK(tries < 6000 && !poll(NULL, 0, 10));
}

static void *resign(void *lock)
{
    poll(NULL, 0, 20);
    OK(raft_lock_release(lock, 0));
    return NULL;
}

static void observed_elections(void)
{
    raft_lock *lock;
    raft_value *first, *second, *none;
    pthread_t thread;
    CHECK(raft_client_election_observe(client, "vote", NULL, 1, &none) == RAFT_TIMEOUT && !none);
    OK(raft_client_campaign(client, "vote", "ann", TTL_MS, 0, &lock));
    CHECK(!raft_client_election_observe(client, "vote", NULL, 1, &first) && IS(first, "ann"));
    CHECK(raft_value_revision(first) == raft_lock_token(lock));
    CHECK(raft_client_election_observe(client, "vote", first, 20, &none) == RAFT_TIMEOUT && !none);
    OK(raft_lock_proclaim(lock, "moved", 0));
    CHECK(!raft_client_election_observe(client, "vote", first, 0, &second) && IS(second, "moved"));
    CHECK(!pthread_create(&thread, NULL, resign, lock));
    CHECK(raft_client_election_observe(client, "vote", second, 0, &none) == RAFT_NOT_FOUND && !none);
    CHECK(!pthread_join(thread, NULL));
    raft_value_free(first);
    raft_value_free(second);
    raft_lock_free(lock);
}

int main(int count, char **arguments)
{
    raft_node_config *config;
    raft_client_config *remote;
    raft_node *node;
    raft_client *early;
    CHECK(count == 3 && !raft_node_config_new("solo", atoi(strchr(arguments[2], ':') + 1), &config));
    CHECK(!raft_node_config_set(config, "single", "true") && !raft_node_config_set_ephemeral(config, true));
    OK(raft_node_config_set(config, "history_mib", "4"));
    CHECK(!raft_node_config_set_request_timeout_ms(config, 60000) && !raft_node_open(config, &node));
    CHECK(!raft_node_client(node, &early) && raft_node_ready(node, 0) == RAFT_SHUTTING_DOWN);
    CHECK(!raft_node_start(node) && !raft_node_ready(node, 0));
    CHECK(!raft_client_config_new(&remote) && !raft_client_config_set_endpoints(remote, arguments[2]));
    OK(raft_client_config_set_timeout_ms(remote, 60000));
    OK(strcmp(arguments[1], "node") ? raft_client_open(remote, &client) : raft_node_client(node, &client));
    CHECK(!raft_client_queue(client, &queue) && !raft_txn_new(&txn));

    watches();
    listings();
    transactions();
    failed_conditions();
    status(arguments[2]);
    compaction();
    fences();
    campaigns();
    ttls();
    renewed_leases();
    observed_elections();
    an_event_of_an_older_header_is_not_overrun();
    stopping_the_client_ends_only_its_waits();

    /* A node's client follows restarts, and may outlive the node. */
    client = early;
    wait_for_contenders(0);
    CHECK(!raft_node_stop(node, 0) && list(RANGE(.prefix = "")) == RAFT_SHUTTING_DOWN);
    CHECK(!raft_node_start(node) && !list(RANGE(.prefix = "")));
    raft_node_free(node);
    CHECK(list(RANGE(.prefix = "")) == RAFT_SHUTTING_DOWN);
    raft_client_free(client);
    raft_txn_free(txn);
    raft_client_config_free(remote);
    raft_node_config_free(config);
    puts("done");
}
