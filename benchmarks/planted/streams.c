/* Append-only streams on one node, with a log and snapshots. Build it with -DSNAPSHOT_REPLAY for the planted bug.
 * usage: server DATA_DIR HOST PORT RECORDS_BETWEEN_SNAPSHOTS */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <signal.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

typedef struct {
    int number;
    char key[52], value[40];
    unsigned sum;
} Record;
static Record records[1 << 19];
static int count, log_fd, dir_fd, logged;

static void die(const char *what)
{
    perror(what);
    exit(1);
}
static unsigned checksum(Record *r)
{
    unsigned sum = 17;
    for (size_t i = 0; i < offsetof(Record, sum); i++) sum = sum * 31 + ((unsigned char *)r)[i];
    return sum;
}
static int next_record(int fd, Record *r)
{
    ssize_t size = read(fd, r, sizeof *r);
    if (size < 0) die("read"); /* this is not the end of the file */
    return size == sizeof *r && r->sum == checksum(r);
}

static void recover(void)
{
    Record r;
    int snapshot = open("snapshot", O_RDONLY);
    if (snapshot < 0 && errno != ENOENT) die("open");
    while (snapshot >= 0 && next_record(snapshot, &r)) records[count++] = r;
    if ((log_fd = open("log", O_RDWR | O_CREAT | O_APPEND, 0600)) < 0 || (dir_fd = open(".", O_RDONLY)) < 0)
        die("open");
    for (; next_record(log_fd, &r); logged++) {
#ifndef SNAPSHOT_REPLAY /* the bug: after a crash between the rename and the truncation, the snapshot's records are \
                           applied again */
        if (r.number <= count) continue;
#endif
        records[count++] = r;
    }
    if (ftruncate(log_fd, logged * sizeof r) || fsync(log_fd) || fsync(dir_fd)) die("sync"); /* cuts off a torn tail */
    fprintf(stderr, "started with %d records, %d in the log\n", count, logged);
}

static int snapshot_every;
static void take_snapshot(void)
{
    int fd = open("snapshot.new", O_WRONLY | O_CREAT | O_TRUNC, 0600);
    ssize_t size = count * sizeof(Record);
    int written = fd >= 0 && write(fd, records, size) == size && !fsync(fd);
    close(fd);
    if (!written || rename("snapshot.new", "snapshot")) return; /* the log still has everything */
    if (fsync(dir_fd) || ftruncate(log_fd, 0) || fsync(log_fd)) die("sync");
    logged = 0;
}

static int append(Record r)
{
    r.number = count + 1, r.sum = checksum(&r);
    if (write(log_fd, &r, sizeof r) != sizeof r) {
        if (ftruncate(log_fd, logged * sizeof r)) die("truncate");
        return 0;
    }
    if (fdatasync(log_fd)) die("sync");
    records[count++] = r, logged++;
    return count;
}

static void serve(FILE *out, char *line)
{ /* "W key event" or "R key offset" */
    Record r = {0};
    char op = 0;
    sscanf(line, "%c %51s %39s", &op, r.key, r.value);
    if (op == 'W') return (void)(append(r) ? fprintf(out, "OK %d\n", count) : fprintf(out, "NO space\n"));
    fprintf(out, "OK [");
    for (int i = atoi(r.value), found = 0; i < count; i++)
        if (!strcmp(records[i].key, r.key)) fprintf(out, "%s[%d,%s]", found++ ? "," : "", i + 1, records[i].value);
    fprintf(out, "]\n");
}

int main(int argc, char **argv)
{
    if (argc < 4 || chdir(argv[1])) return 2;
    snapshot_every = argc > 4 ? atoi(argv[4]) : 1000;
    signal(SIGPIPE, SIG_IGN), recover();
    struct sockaddr_in at = {AF_INET, htons(atoi(argv[3])), {inet_addr(argv[2])}};
    int door = socket(AF_INET, SOCK_STREAM, 0), on = 1, n = 1;
    setsockopt(door, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on),
        setsockopt(door, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    if (bind(door, (void *)&at, sizeof at) || listen(door, 256)) die("bind");
    static struct pollfd waits[900];
    static FILE *outs[900];
    waits[0] = (struct pollfd){door, POLLIN};
    for (;;) {
        poll(waits, n, -1);
        for (int i = n - 1; i > 0; i--) {
            char line[128] = ""; /* a client sends one short line at a time */
            if (!waits[i].revents) continue;
            if (read(waits[i].fd, line, sizeof line - 1) > 0 && strchr(line, '\n'))
                serve(outs[i], line), fflush(outs[i]);
            else fclose(outs[i]), n--, waits[i] = waits[n], outs[i] = outs[n];
            if (logged >= snapshot_every) take_snapshot();
        }
        if (waits[0].revents && n < 900 && (waits[n].fd = accept(door, 0, 0)) >= 0)
            waits[n].events = POLLIN, outs[n] = fdopen(waits[n].fd, "w"), n++;
    }
}
