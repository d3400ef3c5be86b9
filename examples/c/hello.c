/* Sends "hello" to the members that the first argument lists, and prints the answer. */

#include <coracle_client.h>
#include <stdio.h>

int main(int argc, char **argv) {
    const char *options[] = {"timeout=5s", NULL};
    coracle_connection *cluster;
    coracle_received answer;

    int result = coracle_connect(argc > 1 ? argv[1] : "localhost", options, &cluster);
    if (result == CORACLE_OK) {
        result = coracle_request(cluster, "hello", 5, &answer);
    }
    if (result == CORACLE_OK) {
        printf("%s\n", (const char *)answer.payload);
        coracle_received_free(&answer);
    } else {
        fprintf(stderr, "%s\n", coracle_last_error());
    }
    coracle_free(cluster);
    return result == CORACLE_OK ? 0 : 1;
}
