/* A host with 128 processors, as it seems to the programs that load this with LD_PRELOAD. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <sched.h>
#include <unistd.h>

enum { PROCESSORS = 128 };

int sched_getaffinity(pid_t process, size_t size, cpu_set_t *allowed) {
    (void)process;
    CPU_ZERO_S(size, allowed);
    for (int one = 0; one < PROCESSORS; one++) CPU_SET_S(one, size, allowed);
    return 0;
}

long sysconf(int name) {
    if (name == _SC_NPROCESSORS_CONF || name == _SC_NPROCESSORS_ONLN) return PROCESSORS;
    return ((long (*)(int))dlsym(RTLD_NEXT, "sysconf"))(name);
}
