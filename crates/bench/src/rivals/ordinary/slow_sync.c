/* A preloaded library that adds DELAY_US to each sync, as on a network volume. */
#include <sys/syscall.h>
#include <unistd.h>

int fsync(int file) {
    usleep(DELAY_US);
    return (int)syscall(SYS_fsync, file);
}

int fdatasync(int file) {
    usleep(DELAY_US);
    return (int)syscall(SYS_fdatasync, file);
}
