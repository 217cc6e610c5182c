/* Uses a node and a client on a thread with musl's default stack size: small_stack PORT */
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <raft.h>

#define TIMEOUT_MS 60000
#define TRY(call)                                                     \
    do {                                                              \
        if ((call) != RAFT_OK) {                                      \
            fprintf(stderr, "%s: %s\n", #call, raft_last_error_message()); \
            exit(1);                                                  \
        }                                                             \
    } while (0)

static void use(raft_client *client)
{
    const char *txn = "{\"if\":[{\"key\":\"a\",\"value\":[[1]]}],\"then\":[{\"delete\":{\"key\":\"a\"}}]}";
    char *json = NULL;
    raft_value *value = NULL;
    raft_lock *lock = NULL;
    raft_watch *watch = NULL;
    raft_result *changes = NULL;
    raft_range range = {.size = sizeof range, .key = "a"};
    TRY(raft_client_watch_range(client, &range, RAFT_SINCE_NOW, TIMEOUT_MS, &watch));
    TRY(raft_client_set_json(client, "a", "[[1]]", TIMEOUT_MS, NULL));
    TRY(raft_client_get(client, "a", RAFT_CONSISTENCY_DEFAULT, TIMEOUT_MS, &value));
    raft_value_free(value);
    TRY(raft_client_txn(client, txn, TIMEOUT_MS, &json));
    raft_string_free(json);
    TRY(raft_watch_next_changes(watch, TIMEOUT_MS, &changes));
    raft_result_free(changes);
    raft_watch_free(watch);
    TRY(raft_client_status(client, TIMEOUT_MS, &json));
    raft_string_free(json);
    TRY(raft_client_lock(client, "job", 10000, TIMEOUT_MS, &lock));
    raft_lock_free(lock);
}

static void *work(void *port)
{
    char peers[64];
    raft_node_config *node_config = NULL;
    raft_client_config *client_config = NULL;
    raft_node *node = NULL;
    raft_client *client = NULL;
    snprintf(peers, sizeof peers, "solo=127.0.0.1:%s", (char *)port);
    TRY(raft_node_config_new("solo", (uint16_t)atoi(port), &node_config));
    TRY(raft_node_config_set_peers(node_config, peers));
    TRY(raft_node_open(node_config, &node));
    TRY(raft_node_start(node));
    TRY(raft_node_client(node, &client));
    use(client);
    raft_client_free(client);
    TRY(raft_client_config_new(&client_config));
    TRY(raft_client_config_set_endpoints(client_config, peers + sizeof "solo"));
    TRY(raft_client_open(client_config, &client));
    use(client);
    raft_client_free(client);
    raft_client_config_free(client_config);
    raft_node_free(node);
    raft_node_config_free(node_config);
    puts("done");
    return NULL;
}

int main(int count, char **arguments)
{
    pthread_attr_t attributes;
    pthread_t thread;
    return count != 2 || pthread_attr_init(&attributes) || pthread_attr_setstacksize(&attributes, 128 << 10)
           || pthread_create(&thread, &attributes, work, arguments[1]) || pthread_join(thread, NULL);
}
