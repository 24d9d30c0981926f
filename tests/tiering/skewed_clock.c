// A preloaded library that shifts the wall clock. The target of the link SKEWS/PID, or else of SKEWS/others, is the
// number of seconds. Unlike libfaketime, it can shift one of several processes that share an environment.
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t id, struct timespec *time) {
    int failure = syscall(SYS_clock_gettime, id, time);
    if (failure || id != CLOCK_REALTIME) return failure;
    char link[4096], seconds[32] = "";
    snprintf(link, sizeof link, "%s/%d", SKEWS, getpid());
    if (readlink(link, seconds, sizeof seconds - 1) > 0 || readlink(SKEWS "/others", seconds, sizeof seconds - 1) > 0) {
        time->tv_sec += atol(seconds);
    }
    return 0;
}
