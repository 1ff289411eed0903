// Loaded with LD_PRELOAD, this makes each fsync take DELAY_US microseconds longer, as a network disk does.
#define _GNU_SOURCE
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static void wait_for_disk(void) {
  struct timespec rest = {DELAY_US / 1000000, DELAY_US % 1000000 * 1000L};
  while (nanosleep(&rest, &rest) != 0) {
  }
}

int fsync(int descriptor) {
  wait_for_disk();
  return syscall(SYS_fsync, descriptor);
}

int fdatasync(int descriptor) {
  wait_for_disk();
  return syscall(SYS_fdatasync, descriptor);
}
