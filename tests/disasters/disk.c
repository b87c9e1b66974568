/* A disk that is slow, for the programs that load this with LD_PRELOAD: each sync takes longer while the file is there
 * whose name is in DISK_IS_SLOW. DISK_SLOWER_US says by how much; without it that is 0.3 s. */
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static int slowly(long call, int file) {
    const char *slower_us = getenv("DISK_SLOWER_US");
    if (access(getenv("DISK_IS_SLOW"), F_OK) == 0) usleep(slower_us ? atoi(slower_us) : 300000);
    return syscall(call, file);
}

int fsync(int file) { return slowly(SYS_fsync, file); }

int fdatasync(int file) { return slowly(SYS_fdatasync, file); }
