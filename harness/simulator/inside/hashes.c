/* Hashes of plain objects that do not depend on their addresses; a part of the library that preload.c describes.
 *
 * Python derives the default hash from the address, so the order of a set of objects follows the whole past of the
 * heap, down to the length of an environment variable. Here an object gets its hash when it is first asked for one,
 * from the name of its class and the number of that class's objects that were hashed before. Counting by class
 * keeps unrelated work, such as compiling a module that has no cached bytecode yet, from changing any other hash.
 *
 * The GIL protects everything in this file.
 */
#include "../common/replacing.h"
#include <stdint.h>
#include <stdlib.h>

/* The beginnings of Python's structures, which are the same in all versions with a GIL. */
struct object {
    ssize_t references;
    struct type *type;
};
struct type {
    struct object head;
    ssize_t size;
    const char *name;
    void *other_slots[11];
    ssize_t (*hash)(struct object *);
    void *further_slots[5];
    unsigned long flags;
};
struct method {
    struct object head, *function, *self;
};
struct allocator {
    void *context, *malloc, *calloc, *realloc;
    void (*free)(void *context, void *block);
};
enum { MANAGED_WEAKREF = 1 << 3, MANAGED_DICT = 1 << 4, HAVE_GC = 1 << 14 };
#define OBJECT_DOMAIN 2
#define HEADER (2 * sizeof(void *))
#define PYTHON(type, name) ((type)dlsym(RTLD_DEFAULT, name))

static ssize_t (*hash_of_any)(struct object *);

/* The hashes of living objects by their blocks of memory, in a table with linear probing ------------------- */

static struct entry {
    uintptr_t block;
    ssize_t hash;
} *entries;
static size_t mask, used;
static struct allocator real_allocator;

static size_t home_of(uintptr_t block)
{
    return (block * 0x9E3779B97F4A7C15ULL >> 32) & mask;
}

/* The entry of this block, or the free one in which it belongs. */
static size_t place_of(uintptr_t block)
{
    size_t at = home_of(block);
    while (entries[at].block && entries[at].block != block) at = (at + 1) & mask;
    return at;
}

static void grow(void)
{
    struct entry *old = entries;
    size_t count = old ? mask + 1 : 0;
    mask = old ? 2 * count - 1 : 4095;
    if (!(entries = calloc(mask + 1, sizeof *entries))) abort();
    for (size_t i = 0; i < count; i++)
        if (old[i].block) entries[place_of(old[i].block)] = old[i];
    free(old);
}

/* Which object gets a block next depends on the heap, so it must not inherit the hash. */
static void free_block(void *context, void *block)
{
    size_t gap = place_of((uintptr_t)block);
    if (entries[gap].block) {
        for (size_t at = (gap + 1) & mask; entries[at].block; at = (at + 1) & mask)
            if (((at - home_of(entries[at].block)) & mask) >= ((at - gap) & mask)) entries[gap] = entries[at], gap = at;
        entries[gap].block = 0;
        used--;
    }
    real_allocator.free(context, block);
}

/* Python chooses its allocator while it starts, so this waits for the first hash. */
static void watch_allocator(void)
{
    PYTHON(void (*)(int, struct allocator *), "PyMem_GetAllocator")(OBJECT_DOMAIN, &real_allocator);
    struct allocator own = real_allocator;
    own.free = free_block;
    PYTHON(void (*)(int, struct allocator *), "PyMem_SetAllocator")(OBJECT_DOMAIN, &own);
}

/* Hashes ------------------------------------------------------------------------------------------------- */

/* Classes themselves are counted by their own names. Names that share a counter do no harm. */
static ssize_t next_hash(struct object *object)
{
    static uint32_t counters[1 << 12];
    int is_class = object->type->flags & 1UL << 31; /* Py_TPFLAGS_TYPE_SUBCLASS */
    uint64_t bits = 14695981039346656037ULL;        /* FNV-1a, and then the finalizer of SplitMix64 */
    for (const char *name = (is_class ? (struct type *)object : object->type)->name; *name; name++)
        bits = (bits ^ (unsigned char)*name) * 1099511628211ULL;
    bits += is_class;
    bits += counters[bits % (sizeof counters / sizeof *counters)]++;
    bits = (bits ^ bits >> 30) * 0xBF58476D1CE4E5B9ULL;
    bits = (bits ^ bits >> 27) * 0x94D049BB133111EBULL;
    return (size_t)(bits ^ bits >> 31) >> 4; /* small enough that a `__hash__` can return it unchanged */
}

static ssize_t hash_of_object(struct object *object)
{
    unsigned long flags = object->type->flags;
    uintptr_t block = (uintptr_t)object;
    if (flags & HAVE_GC) block -= HEADER;
    if (flags & (MANAGED_DICT | MANAGED_WEAKREF)) block -= HEADER;
    if (!entries) grow(), watch_allocator();
    size_t at = place_of(block);
    if (entries[at].block) return entries[at].hash;
    ssize_t hash = next_hash(object);
    entries[at] = (struct entry){block, hash};
    if (++used > mask / 4) grow();
    return hash;
}

/* Python's own version uses the address of `self`, whatever that object's hash is. */
static ssize_t hash_of_method(struct object *object)
{
    struct method *method = (struct method *)object;
    ssize_t of_function = hash_of_any(method->function);
    return of_function == -1 ? -1 : (ssize_t)((size_t)(of_function ^ hash_of_object(method->self)) & SIZE_MAX >> 4);
}

/* This runs before Python starts, so no hash is stored anywhere yet, and every class inherits the replacement. */
__attribute__((constructor)) static void replace_hashes(void)
{
    struct type *object = PYTHON(struct type *, "PyBaseObject_Type"), *method = PYTHON(struct type *, "PyMethod_Type");
    if (!object || !method || object->head.type != PYTHON(struct type *, "PyType_Type")) return; /* another layout */
    hash_of_any = PYTHON(ssize_t (*)(struct object *), "PyObject_Hash");
    object->hash = hash_of_object;
    method->hash = hash_of_method;
}
