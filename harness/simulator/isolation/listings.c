/* The listing of a private directory: the machine's files that the process has left alone, and then its own. */
#include "isolation.h"

#define LISTINGS_MAX 1024

/* The directories that are open, by the descriptor of the stream that the program holds. */
static struct listing {
    DIR *stream;
    DIR *own;     /* the directory among the copies */
    int is_mixed; /* `stream` reads the machine's directory; otherwise it is the same as `own` */
} listings[LISTINGS_MAX];

static struct listing *listing_of(DIR *stream)
{
    int file = stream ? dirfd(stream) : -1;
    return file >= 0 && file < LISTINGS_MAX && listings[file].stream == stream ? &listings[file] : NULL;
}

static DIR *with_copies(DIR *stream, const struct place *at)
{
    if (!stream || at->zone != PRIVATE || !S_ISDIR(mode_at(AT_FDCWD, at->copy))) return stream;
    DIR *own = dirfd(stream) >= LISTINGS_MAX ? NULL : at->is_copied ? stream : REAL(opendir)(at->copy);
    if (!own) return REAL(closedir)(stream), fail(EMFILE), NULL;
    listings[dirfd(stream)] = (struct listing){stream, own, own != stream};
    return stream;
}

static DIR *open_listing(const char *path)
{
    struct place at;
    note_path(LISTED, AT_FDCWD, path);
    return to_read(&at, AT_FDCWD, path, 1) ? NULL : with_copies(REAL(opendir)(at.real), &at);
}

static struct dirent64 *next_entry(DIR *stream)
{
    struct listing *listing = listing_of(stream);
    struct dirent64 *entry;
    if (!listing) return REAL(readdir64)(stream);
    while (listing->is_mixed && (entry = REAL(readdir64)(stream)))
        if (!mode_at(dirfd(listing->own), entry->d_name)) return entry;
    while ((entry = REAL(readdir64)(listing->own)) && is_removal(dirfd(listing->own), entry->d_name)) continue;
    return entry;
}

static int close_listing(DIR *stream)
{
    struct listing *listing = listing_of(stream);
    if (listing && listing->is_mixed) REAL(closedir)(listing->own);
    if (listing) listing->stream = NULL;
    return REAL(closedir)(stream);
}

int is_empty(const char *path)
{
    DIR *stream = open_listing(path);
    if (!stream) return 0;
    struct dirent64 *entry;
    while ((entry = next_entry(stream)) && (!strcmp(entry->d_name, ".") || !strcmp(entry->d_name, ".."))) continue;
    close_listing(stream);
    return !entry;
}

REPLACE(DIR *, opendir, const char *path)
{
    return open_listing(path);
}
REPLACE(struct dirent64 *, readdir64, DIR *stream)
{
    return next_entry(stream);
}
ALSO(readdir, readdir64);
REPLACE(int, closedir, DIR *stream)
{
    return close_listing(stream);
}

REPLACE(DIR *, fdopendir, int file)
{
    struct place at;
    note_path(LISTED, file, ".");
    return to_read(&at, file, ".", 1) ? REAL(fdopendir)(file) : with_copies(REAL(fdopendir)(file), &at);
}

REPLACE(void, rewinddir, DIR *stream)
{
    struct listing *listing = listing_of(stream);
    if (listing && listing->is_mixed) REAL(rewinddir)(listing->own);
    REAL(rewinddir)(stream);
}
