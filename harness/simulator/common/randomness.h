/* The functions that return random bytes. One file of a library includes this, and defines the two functions that
 * it declares. */
#include "replacing.h"
#include <stdint.h>
#include <sys/random.h>

/* The state of this process's generator, or NULL if the process gets the machine's randomness. */
static volatile uint64_t *generator(void);
/* The byte that a state of the generator stands for. */
static unsigned char byte_of(uint64_t state);

/* A linear congruential generator. */
ssize_t getrandom(void *data, size_t size, unsigned flags)
{
    volatile uint64_t *state = generator();
    if (!state) return REAL(getrandom)(data, size, flags);
    for (size_t i = 0; i < size; i++) {
        *state = *state * 6364136223846793005ULL + 1442695040888963407ULL;
        ((unsigned char *)data)[i] = byte_of(*state);
    }
    return size;
}

int getentropy(void *data, size_t size)
{
    return getrandom(data, size, 0) < 0 ? -1 : 0;
}
