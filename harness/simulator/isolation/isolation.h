/* The library that keeps a simulated process away from the user's own files and servers.
 *
 * It is preloaded into Python programs and real servers alike, behind the library that simulates them. A process
 * reads the machine's files, but changes only copies, which lie below one folder under their full paths. This
 * file declares what the parts of the library share.
 */
#include "../common/replacing.h"
#include <dirent.h>
#include <fcntl.h>
#include <limits.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

/* The library in front of this one defines these two. */
enum escape { REAL_SOCKET, REAL_PIPE, MOVED_FOLDER, CLIENTS_DATABASE, FILE_OF_NODE }; /* as in boundary.py */
void sim_stop(int escape, const char *path) __attribute__((weak));
void sim_before_lock(void) __attribute__((weak));
void sim_count_as_synced(const char *path) __attribute__((weak));

/* rules.c */
enum zone { PRIVATE = 'p', SHARED = 's', TEMPORARY = 't' };
INTERNAL extern const char *copies;              /* the folder of the private copies; NULL while there are no rules */
INTERNAL extern const char *prepared_in, *homes; /* where `prepare` saw the nodes' directories, and where they are */
extern volatile int sim_is_client; /* the clients are at work, and must not mistake a copy for the service's file */
INTERNAL const char *below(const char *path, const char *folder);
INTERNAL enum zone zone_of(const char *path);
INTERNAL int leads_to_shared(const char *path);
INTERNAL mode_t mode_at_node(const char *path);
INTERNAL void record(const char *kind, const char *text, size_t size);
INTERNAL int is_recorded(const char *kind, const char *text, size_t size);
INTERNAL void stop(enum escape escape, const char *path) __attribute__((noreturn));

/* places.c */
struct place {
    enum zone zone;
    int folder; /* with `real`, the arguments for the system call */
    const char *real;
    mode_t mode;         /* of the file that the process sees; 0: there is none */
    mode_t original;     /* of the machine's own file, even if the process has removed it */
    int is_copied;       /* the process sees the file at `copy` */
    int is_removed;      /* `copy` is the mark of a removed file */
    char path[PATH_MAX]; /* absolute, and without symbolic links */
    char copy[PATH_MAX];
};
#define REMOVED "(removed in the simulation)" /* a symbolic link with this target hides the original */
INTERNAL mode_t mode_at(int folder, const char *path);
INTERNAL int is_removal(int folder, const char *path);
INTERNAL int path_of_descriptor(int file, char path[PATH_MAX]);
INTERNAL int find(struct place *at, int folder, const char *path, int follows);
INTERNAL int to_read(struct place *at, int folder, const char *path, int follows);

/* copies.c. Like `find` and `to_read`, the functions `to_...` fill in a place, or return -1 and set errno. */
INTERNAL int to_change(struct place *at, int folder, const char *path, int follows);
INTERNAL int to_create(struct place *at, int folder, const char *path);
INTERNAL int to_open(struct place *at, int folder, const char *path, int flags);
INTERNAL int created(struct place *at, int result);
INTERNAL int make_folder(int folder, const char *path, mode_t mode);
INTERNAL int remove_name(int folder, const char *path, int flags);
INTERNAL int move(int from_folder, const char *from_path, int to_folder, const char *to_path, unsigned flags);

/* journal.c */
enum use { READ = 'r', LISTED = 'l', CHANGED = 'c', VARIABLE = 'v' }; /* as in protocol/journal.py */
INTERNAL extern const char *journal;                                  /* its path; NULL: nothing is noted */
void sim_note(int kind, const char *name);
INTERNAL void note_path(int kind, int folder, const char *path);
INTERNAL void note_program(void);

/* listings.c */
INTERNAL int is_empty(const char *path);
