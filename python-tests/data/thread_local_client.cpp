// Uses a client in the destructor of a thread_local object. The argument is the endpoint.
#include <cstdio>
#include <cstdlib>
#include <thread>

#include <raft.h>

static const char *endpoint;

static void check(raft_status status)
{
    if (status == RAFT_OK) return;
    std::fprintf(stderr, "%s: %s\n", raft_status_name(status), raft_last_error_message());
    std::_Exit(1);
}

static void check_failure(raft_client *client)
{
    raft_write_options if_absent = {};
    if_absent.size = sizeof if_absent;
    if_absent.condition = RAFT_IF_ABSENT;
    raft_status status = raft_client_set_text_with(client, "k", "never", &if_absent, 30000, nullptr);
    if (status != RAFT_CONDITION_FAILED || !*raft_last_error_message() || !raft_last_error_entry())
        std::fprintf(stderr, "the failure has no details: %s\n", raft_status_name(status));
}

struct Connection {
    raft_client *client = nullptr;
    raft_lock *lock = nullptr;

    Connection()
    {
        raft_client_config *config;
        check(raft_client_config_new(&config));
        check(raft_client_config_set_endpoints(config, endpoint));
        check(raft_client_open(config, &client));
        raft_client_config_free(config);
    }

    ~Connection()
    {
        check(raft_client_set_text(client, "k", "late", 30000, nullptr));
        check_failure(client);
        raft_lock_free(lock);
        raft_client_free(client);
    }
};

static void work()
{
    thread_local Connection connection;
    check(raft_client_set_text(connection.client, "k", "early", 30000, nullptr));
    check_failure(connection.client);
    check(raft_client_lock(connection.client, "lock", 300000, 30000, &connection.lock));
}

int main(int, char **argv)
{
    endpoint = argv[1];
    std::thread(work).join();
    work();
}
