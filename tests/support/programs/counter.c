/* A server of one counter, with a thread for each connection: counter PORT FILE MODE.
 * A request is a line with an amount to add, and the response is a line with the sum. The mode adds a flaw. */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static const char *mode;
static int file;

static int is(const char *name)
{
    return !strcmp(mode, name);
}

static void *serve(void *given)
{
    int connection = (long)given;
    char line[32] = "";
    if (read(connection, line, sizeof line - 1) > 0) {
        long sum = 0;
        if (!is("unlocked")) pthread_mutex_lock(&lock);
        pread(file, &sum, sizeof sum, 0);
        usleep(2000);
        sum += atol(line);
        if (atol(line)) pwrite(file, &sum, sizeof sum, 0);
        if (!is("unsynced")) fsync(file);
        if (!is("unlocked")) pthread_mutex_unlock(&lock);
        write(connection, line, sprintf(line, "%ld\n", sum));
    }
    close(connection);
    return NULL;
}

int main(int count, char **words)
{
    struct sockaddr_in address = {
        .sin_family = AF_INET, .sin_port = htons(atoi(words[1])), .sin_addr = {htonl(INADDR_LOOPBACK)}};
    int listener = socket(AF_INET, SOCK_STREAM, 0), ends[2];
    mode = words[3];
    file = open(words[2], O_RDWR | O_CREAT, 0600);
    if (is("udp")) listener = socket(AF_INET, SOCK_DGRAM, 0);
    if (is("daemon")) daemon(0, 0);
    if (is("stdio") && !pipe(ends)) fgetc(fdopen(ends[0], "r"));
    if (is("crash")) abort();
    if (bind(listener, (struct sockaddr *)&address, sizeof address) || listen(listener, 64)) return 1;
    for (pthread_t thread;; pthread_detach(thread))
        pthread_create(&thread, NULL, serve, (void *)(long)accept(listener, NULL, NULL));
}
