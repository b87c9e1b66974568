/* A disk that is slow, for the programs that load this with LD_PRELOAD: each sync takes 0.3 s longer while the file is
 * there whose name is in DISK_IS_SLOW. */
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static int slowly(long call, int file) {
    if (access(getenv("DISK_IS_SLOW"), F_OK) == 0) usleep(300000);
    return syscall(call, file);
}

int fsync(int file) { return slowly(SYS_fsync, file); }

int fdatasync(int file) { return slowly(SYS_fdatasync, file); }
