// Hands out numbers. Its arguments are a host, a port, "threads" or "forks", and "racy", "traps" or "correct".
#include <arpa/inet.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

static struct shared {
    pthread_mutex_t lock;
    long last;
} *shared;
static const char *flaw;

__attribute__((noinline)) void never_called(void)
{
    puts("wrong arguments");
}

__attribute__((noinline)) static long next_ticket(void)
{
    pthread_mutex_lock(&shared->lock);
    long ticket = shared->last + 1;
    if (!strcmp(flaw, "racy")) {
        pthread_mutex_unlock(&shared->lock); // the window
        pthread_mutex_lock(&shared->lock);
    }
    shared->last = ticket;
    pthread_mutex_unlock(&shared->lock);
#ifdef __x86_64__
    if (ticket == 50 && !strcmp(flaw, "traps")) __asm__("int3");
#endif
    return ticket;
}

static void *serve(void *argument)
{
    int client = (int)(long)argument;
    char request;
    while (read(client, &request, 1) == 1) dprintf(client, "%ld\n", next_ticket());
    close(client);
    return NULL;
}

int main(int count, char **words)
{
    if (count != 5) {
        never_called();
        return 2;
    }
    flaw = words[4];
    shared = (struct shared *)mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    pthread_mutexattr_t kind;
    pthread_mutexattr_init(&kind);
    pthread_mutexattr_setpshared(&kind, PTHREAD_PROCESS_SHARED);
    pthread_mutex_init(&shared->lock, &kind);
    signal(SIGPIPE, SIG_IGN);
    signal(SIGCHLD, SIG_IGN);
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(atoi(words[2]))};
    inet_pton(AF_INET, words[1], &address.sin_addr);
    int door = socket(AF_INET, SOCK_STREAM, 0), yes = 1;
    setsockopt(door, SOL_SOCKET, SO_REUSEADDR, &yes, sizeof yes);
    if (bind(door, (struct sockaddr *)&address, sizeof address) || listen(door, 64)) return 1;
    for (;;) {
        long client = accept(door, NULL, NULL);
        pthread_t thread;
        if (!strcmp(words[3], "threads")) {
            if (!pthread_create(&thread, NULL, serve, (void *)client)) pthread_detach(thread);
        } else if (fork()) {
            close(client);
        } else {
            serve((void *)client);
            _exit(0);
        }
    }
}
