/* Prints the events of a service, until there are no more: feed MEMBERS */
#include <coracle_client.h>
#include <stdio.h>

static int print(void *file, const coracle_event *event) {
    const char *text = event->payload;
    return fprintf(file, "%s %.*s\n", event->place.text, (int)event->length, text) < 0;
}

int main(int argc, char **argv) {
    const char *options[] = {"read_only=true", NULL};
    coracle_connection *cluster;
    coracle_place place = {"oldest"};

    int result = coracle_connect(argc > 1 ? argv[1] : "localhost", options, &cluster);
    while (result == CORACLE_OK && !ferror(stdout)) {
        result = coracle_read_feed(cluster, &place, print, stdout);
    }
    if (result < 0) {
        fprintf(stderr, "%s\n", coracle_last_error());
    }
    coracle_free(cluster);
    return result == CORACLE_NOTHING ? 0 : 1;
}
