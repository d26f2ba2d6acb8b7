/* What all of the simulator's libraries need to replace functions of the C library. Include it first. */
#pragma once
#define _GNU_SOURCE
#undef _FORTIFY_SOURCE
#include <features.h>
#undef __USE_EXTERN_INLINES /* before glibc 2.33, the headers would define `stat` themselves */
#include <dlfcn.h>
#include <errno.h>
#include <sys/syscall.h>
#include <unistd.h>

#define SECOND 1000000000LL
#define INTERNAL __attribute__((visibility("hidden")))

/* The C library's own version of a function that this library replaces. */
#define REAL(name) \
    ({ \
        static __typeof__(name) *real; \
        if (!real) real = (__typeof__(name) *)dlsym(RTLD_NEXT, #name); \
        real; \
    })
#define SYSTEM_CALL(name, ...) REAL(syscall)(SYS_##name, ##__VA_ARGS__)

/* Defines a function of the C library, whatever this version's headers say about its name and its types. */
#define REPLACE(type, name, ...) \
    type replaced_##name(__VA_ARGS__) __asm__(#name); \
    type replaced_##name(__VA_ARGS__)
/* Gives a replaced function a further name. */
#define ALSO(other, name) \
    extern __typeof__(replaced_##name) replaced_##other __asm__(#other) __attribute__((alias(#name)))

static inline int fail(int number)
{
    errno = number;
    return -1;
}
