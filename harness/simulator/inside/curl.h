/* libcurl is an event loop in C: it measures its timeouts on the monotonic clock, and waits only in `poll`. So it
 * gets the simulated version of both. */
#include "../common/replacing.h"
#include <stdint.h>
#include <string.h>

/* Whether this code is a part of libcurl. Looking is slow, so each answer is kept beside its address. */
static inline int is_in_curl(void *code)
{
    static volatile uintptr_t answers[256];
    volatile uintptr_t *kept = &answers[(uintptr_t)code % 251];
    uintptr_t answer = *kept;
    if (answer >> 1 != (uintptr_t)code) {
        Dl_info found;
        int is_curl = dladdr(code, &found) && found.dli_fname && strstr(found.dli_fname, "/libcurl");
        *kept = answer = (uintptr_t)code << 1 | is_curl;
    }
    return answer & 1;
}
