/* Which paths are private, as programs/isolation.py has decided, and what the process reports to the harness. */
#include "isolation.h"

#define SEPARATOR "\x1f"
enum { COPIES = 'c', NODES_COPIES = 'n', PREPARED_IN = 'f', HOMES = 'h', RECORDS = 'r', JOURNAL = 'j' };

const char *copies, *prepared_in, *homes;
volatile int sim_is_client;
static const char *records;
static char text[1 << 16];
static const char *rules[1024]; /* each is a letter and a path */

#define EACH_RULE(rule) for (const char **next = rules, *rule; (rule = *next); next++)

/* Replaces the earlier rules. Returns -1 if there are too many. */
int sim_isolate(const char *given)
{
    size_t count = 0;
    if (strlen(given) >= sizeof text) return -1;
    copies = prepared_in = homes = records = journal = NULL;
    for (char *rest = strcpy(text, given), *rule; (rule = strsep(&rest, SEPARATOR));) {
        if (count + 1 == sizeof rules / sizeof *rules) return -1;
        rules[count++] = rule;
        if (*rule == COPIES) copies = rule + 1;
        if (*rule == PREPARED_IN) prepared_in = rule + 1;
        if (*rule == HOMES) homes = rule + 1;
        if (*rule == RECORDS) records = rule + 1;
        if (*rule == JOURNAL) journal = rule + 1;
    }
    rules[count] = NULL;
    return 0;
}

/* A real server gets its rules from the environment. A Python program gets them after its fork. */
__attribute__((constructor)) static void begin(void)
{
    const char *given = getenv("STORMCELLAR_ISOLATION");
    if (given && sim_isolate(given)) abort();
    note_program();
}

/* The rest of a path that is `folder` or lies in it; otherwise NULL. */
const char *below(const char *path, const char *folder)
{
    size_t length = strcmp(folder, "/") ? strlen(folder) : 0;
    return !strncmp(path, folder, length) && (!path[length] || path[length] == '/') ? path + length : NULL;
}

/* A database of SQLite is shared together with the files beside it. */
static int is_companion(const char *path, const char *database)
{
    if (strncmp(path, database, strlen(database))) return 0;
    const char *ending = path + strlen(database);
    return !strcmp(ending, "-journal") || !strcmp(ending, "-wal") || !strcmp(ending, "-shm");
}

/* Python's compiled files are shared, because every start would otherwise compile the service again. */
static int is_bytecode(const char *path)
{
    char parent[PATH_MAX];
    const char *cache = strstr(path, "/__pycache__");
    if (!cache || !below(cache, "/__pycache__")) return 0;
    snprintf(parent, sizeof parent, "%.*s/", (int)(cache - path), path);
    return S_ISDIR(mode_at(AT_FDCWD, parent));
}

/* The rule with the longest path decides, and of two equal ones the later. */
enum zone zone_of(const char *path)
{
    const char *best = "p";
    EACH_RULE(rule)
    {
        if (*rule != PRIVATE && *rule != SHARED && *rule != TEMPORARY) continue;
        int applies = below(path, rule + 1) || (*rule == SHARED && is_companion(path, rule + 1));
        if (applies && strlen(rule) >= strlen(best)) best = rule;
    }
    return *best != SHARED && is_bytecode(path) ? SHARED : (enum zone) * best;
}

int leads_to_shared(const char *path)
{
    EACH_RULE(rule) if (*rule == SHARED && below(rule + 1, path)) return 1;
    return 0;
}

/* The mode of the first node's copy of this path, or 0. Only the clients have the rules for that. A path of ""
 * asks whether any node has any copy. */
mode_t mode_at_node(const char *path)
{
    char copy[2 * PATH_MAX];
    mode_t mode = 0;
    EACH_RULE(rule)
    {
        if (mode || *rule != NODES_COPIES) continue;
        snprintf(copy, sizeof copy, "%s%s", rule + 1, path);
        mode = mode_at(AT_FDCWD, copy);
    }
    return mode;
}

/* A record is a symbolic link to its text, named by a hash (FNV-1a), so that making it again changes nothing. */
static char *record_path(char path[PATH_MAX], const char *kind, const char *text, size_t size)
{
    unsigned long long hash = 14695981039346656037ULL;
    while (size--) hash = (hash ^ (unsigned char)*text++) * 1099511628211ULL;
    snprintf(path, PATH_MAX, "%s/%s-%llx", records, kind, hash);
    return path;
}

void record(const char *kind, const char *text, size_t size)
{
    char path[PATH_MAX];
    int saved = errno;
    if (records) SYSTEM_CALL(symlinkat, *text ? text : kind, AT_FDCWD, record_path(path, kind, text, size));
    errno = saved;
}

/* Adds a note to the run's report. */
void sim_report(const char *note)
{
    record("note", note, strlen(note));
}

int is_recorded(const char *kind, const char *text, size_t size)
{
    char path[PATH_MAX];
    return records && mode_at(AT_FDCWD, record_path(path, kind, text, size));
}

void stop(enum escape escape, const char *path)
{
    if (sim_stop) sim_stop(escape, path);
    abort();
}
