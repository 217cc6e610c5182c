/*
 * A bank with ten accounts, replicated on every node of the cluster.
 *
 *   cc bank.c $(pkg-config --cflags --libs raft) -o bank
 *   ./bank node_0 12000              one of node_0, node_1 and node_2; start them all
 *   ./bank ID PORT PEERS             a member of another cluster, such as a=127.0.0.1:7300,b=127.0.0.1:7301
 *   ./bank ID PORT HOST:PORT         joins the cluster of that node
 *
 * "0 1 25" on stdin moves 25 from account 0 to account 1. An empty line shows all balances.
 */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <raft.h>

enum { ACCOUNTS = 10 };

/* Applies transfers. It is deterministic: it uses only the commands and the balances. */
static void apply(void *user_data, const raft_command *commands, size_t count)
{
    long *balance = (long *)user_data;
    for (size_t n = 0; n < count; n++) {
        unsigned from, to;
        long amount;
        const char *result = "moved";
        if (sscanf((const char *)commands[n].data, "%u %u %ld", &from, &to, &amount) != 3 || from >= ACCOUNTS
            || to >= ACCOUNTS || amount < 0) {
            result = "not a transfer: write FROM TO AMOUNT";
        } else if (balance[from] < amount) {
            result = "not enough money";
        } else {
            balance[from] -= amount;
            balance[to] += amount;
        }
        raft_reply_write(commands[n].reply, result, strlen(result));
    }
}

static void snapshot(void *user_data, raft_reply *reply)
{
    char text[32];
    for (int n = 0; n < ACCOUNTS; n++)
        raft_reply_write(reply, text, (size_t)snprintf(text, sizeof text, "%ld ", ((long *)user_data)[n]));
}

static void restore(void *user_data, const void *state, size_t size, raft_reply *reply)
{
    long balance[ACCOUNTS];
    char *rest = (char *)state;
    for (int n = 0; n < ACCOUNTS; n++)
        balance[n] = strtol(rest, &rest, 10);
    if (rest + 1 != (const char *)state + size)
        raft_reply_fail(reply, "the snapshot does not have ten balances");
    else
        memcpy(user_data, balance, sizeof balance);
}

/* The only query returns all balances. */
static void query(void *user_data, const void *request, size_t size, raft_reply *reply)
{
    (void)request, (void)size;
    snapshot(user_data, reply);
}

int main(int argc, char **argv)
{
    long balance[ACCOUNTS];
    for (int n = 0; n < ACCOUNTS; n++)
        balance[n] = 100;
    raft_state_machine bank = {
        .size = sizeof bank, .name = "bank", .version = 1, .user_data = balance, .apply = apply,
        .query = query, .snapshot = snapshot, .restore = restore, .run_version = NULL, .destroy = NULL,
        .open = NULL, .save = NULL, .copy = NULL, .close = NULL,
    };
    raft_node_config *config = NULL;
    raft_node *node = NULL;
    raft_client *client = NULL;
    if (argc < 3)
        return fprintf(stderr, "usage: bank ID PORT [PEERS | HOST:PORT]\n"), 2;
    raft_status status = raft_node_config_new(argv[1], (uint16_t)atoi(argv[2]), &config);
    if (!status && argc > 3)
        status = strchr(argv[3], '=') ? raft_node_config_set(config, "peers", argv[3])
                                      : raft_node_config_set(config, "join", argv[3]);
    if (status || (status = raft_node_config_set_state_machine(config, &bank))
        || (status = raft_node_open(config, &node)) || (status = raft_node_start(node))
        || (status = raft_node_client(node, &client)))
        fprintf(stderr, "%s\n", raft_last_error_message());

    char line[100];
    while (!status && fgets(line, sizeof line, stdin)) {
        raft_value *result;
        if (*line == '\n' ? raft_client_query(client, NULL, 0, RAFT_CONSISTENCY_DEFAULT, 0, &result)
                          : raft_client_propose(client, line, strlen(line), 0, &result))
            printf("error: %s\n", raft_last_error_message());
        else
            puts(raft_value_data(result));
        fflush(stdout);
        raft_value_free(result);
    }
    raft_client_free(client);
    raft_node_free(node); /* stops it */
    raft_node_config_free(config);
    return status ? EXIT_FAILURE : EXIT_SUCCESS;
}
