/*
 * Calls the functions that raft.h lists as superseded, beside current ones, on a single node on port 7300.
 */
#include <inttypes.h>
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

static raft_node *start(void)
{
    raft_node_config *config;
    raft_node *node;
    TRY(raft_node_config_new("solo", 7300, &config));
    TRY(raft_node_config_set_peers(config, "solo=127.0.0.1:7300"));
    TRY(raft_node_config_set_ephemeral(config, true));
    TRY(raft_node_open(config, &node));
    raft_node_config_free(config);
    TRY(raft_node_start(node));
    return node;
}

static raft_client *connect_client(void)
{
    raft_client_config *config;
    raft_client *client;
    TRY(raft_client_config_new(&config));
    TRY(raft_client_config_set_endpoints(config, "127.0.0.1:7300"));
    TRY(raft_client_open(config, &client));
    raft_client_config_free(config);
    return client;
}

static void print(char *json)
{
    puts(json);
    raft_string_free(json);
}

static void require(bool condition, const char *what)
{
    if (!condition) {
        fprintf(stderr, "not true: %s\n", what);
        exit(EXIT_FAILURE);
    }
}

static void check_plain_calls(raft_node *node, raft_client *client)
{
    raft_value *value;
    raft_keys *keys;
    raft_queue *queue;
    char *json;
    bool deleted;
    TRY(raft_node_set_json(node, "k", "7", 0, NULL));
    TRY(raft_node_get(node, "k", RAFT_CONSISTENCY_DEFAULT, 0, &value));
    require(raft_value_json(value)[0] == '7', "the value is read");
    raft_value_free(value);
    TRY(raft_node_keys(node, "k", RAFT_CONSISTENCY_DEFAULT, 0, &keys));
    require(raft_keys_count(keys) == 1 && raft_keys_at(keys, 0)[0] == 'k', "the node lists the key");
    raft_keys_free(keys);
    TRY(raft_client_keys(client, "k", RAFT_CONSISTENCY_DEFAULT, 0, &keys));
    require(raft_keys_size_at(keys, 0) == 1, "the client lists the key");
    raft_keys_free(keys);
    TRY(raft_node_delete(node, "k", 0, &deleted, NULL));
    require(deleted, "the key is deleted");
    TRY(raft_node_status(node, 0, &json));
    raft_string_free(json);
    TRY(raft_node_explain(node, 0, &json));
    raft_string_free(json);
    TRY(raft_node_queue(node, &queue));
    raft_queue_free(queue);
}

int main(void)
{
    raft_node *node = start();
    raft_client *client = connect_client();
    raft_watch *here, *there;
    TRY(raft_node_watch(node, "key=tea", 0, &here));
    TRY(raft_client_watch(client, "prefix=t", 0, &there));

    /* Only one of these two creates the key. */
    raft_write_options if_new = {.size = sizeof if_new, .condition = RAFT_IF_ABSENT};
    TRY(raft_node_set_json_with(node, "tea", "5", &if_new, 0, NULL));
    printf("again: %s\n", raft_status_name(raft_client_set_json_with(client, "tea", "9", &if_new, 0, NULL)));

    int64_t left;
    TRY(raft_node_increment(node, "tea", -1, 0, &left, NULL));
    TRY(raft_client_increment(client, "tea", -2, 0, &left, NULL));
    printf("left: %" PRId64 "\n", left);

    char *json;
    TRY(raft_watch_next(here, 0, &json));
    raft_string_free(json);
    TRY(raft_watch_next(there, 0, &json));
    print(json);
    raft_watch_free(here);
    raft_watch_free(there);

    /* The first increment starts the counter's minute. Its TTL can be read, changed and removed. */
    uint64_t remaining_ms;
    TRY(raft_client_increment_with_ttl(client, "visits", 1, 60000, 0, NULL, NULL));
    TRY(raft_client_increment_with_ttl(client, "visits", 1, 60000, 0, NULL, NULL));
    TRY(raft_client_set_ttl(client, "visits", 120000, 0, NULL));
    TRY(raft_client_ttl(client, "visits", 0, NULL, &remaining_ms));
    TRY(raft_client_set_ttl(client, "visits", 0, 0, NULL));
    TRY(raft_client_ttl(client, "visits", 0, NULL, &remaining_ms));
    printf("expires: %s\n", remaining_ms == UINT64_MAX ? "never" : "soon");
    TRY(raft_client_delete(client, "visits", 0, NULL, NULL));

    /* These keys expire after a minute, unless the lease is renewed or revoked. */
    uint64_t lease, ended;
    TRY(raft_node_lease_grant(node, 60000, 0, &lease));
    raft_write_options leased = {.size = sizeof leased, .lease = lease};
    TRY(raft_node_set_with(node, "carts/1", "tea", 3, &leased, 0, NULL));
    TRY(raft_client_set_with(client, "carts/2", "tea", 3, &leased, 0, NULL));
    TRY(raft_node_set_text_with(node, "carts/3", "tea", &leased, 0, NULL));
    TRY(raft_node_lease_keep(node, lease, 0));
    TRY(raft_client_range(client, "prefix=carts/&count=true", RAFT_CONSISTENCY_DEFAULT, 0, &json));
    print(json);
    TRY(raft_node_lease_revoke(node, lease, 0, &ended));
    printf("ended: %" PRIu64 "\n", ended);

    TRY(raft_node_txn(node, "{\"if\":[{\"key\":\"tea\",\"value\":2}],\"then\":[{\"delete\":{\"key\":\"tea\"}}]}", 0, &json));
    print(json);
    TRY(raft_node_range(node, "", RAFT_CONSISTENCY_DEFAULT, 0, &json));
    print(json);
    bool deleted;
    raft_write_options if_there = {.size = sizeof if_there, .condition = RAFT_IF_PRESENT};
    printf("gone: %s\n", raft_status_name(raft_node_delete_with(node, "tea", &if_there, 0, &deleted, NULL)));
    printf("gone: %s\n", raft_status_name(raft_client_delete_with(client, "tea", &if_there, 0, &deleted, NULL)));
    check_plain_calls(node, client);
    raft_client_free(client);
    TRY(raft_node_stop(node, 0));
    raft_node_free(node);
    return EXIT_SUCCESS;
}
