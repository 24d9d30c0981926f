// Preloaded into a node: a read fails with EIO if its result contains POISON, which the test has written into the file.
// The fault therefore belongs to one range of one inode, and ends when the range is rewritten or the file is replaced.
// Klamm's positioned reads bypass the C library, so a seccomp filter diverts them to a signal handler.
#define _GNU_SOURCE
#include <errno.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <signal.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <ucontext.h>
#include <unistd.h>

#ifdef __x86_64__
static const int REGISTERS[] = {REG_RDI, REG_RSI, REG_RDX, REG_R10, REG_R8, REG_R9};
#define ARGUMENT(number) machine->gregs[REGISTERS[number]]
#define RESULT machine->gregs[REG_RAX]
#else
#define ARGUMENT(number) machine->regs[number]
#define RESULT machine->regs[0]
#endif

static int is_poisoned(const struct iovec *buffer, ssize_t bytes) {
    for (; bytes > 0; bytes -= buffer->iov_len, buffer++) {
        size_t filled = (size_t)bytes < buffer->iov_len ? (size_t)bytes : buffer->iov_len;
        if (memmem(buffer->iov_base, filled, POISON, strlen(POISON))) return 1;
    }
    return 0;
}

ssize_t read(int file, void *target, size_t size) {
    struct iovec buffer = {target, size};
    ssize_t bytes = readv(file, &buffer, 1);
    if (!is_poisoned(&buffer, bytes) || lseek(file, -bytes, SEEK_CUR) < 0) return bytes;
    errno = EIO;
    return -1;
}

static void positioned_read(int signal, siginfo_t *cause, void *context) {
    mcontext_t *machine = &((ucontext_t *)context)->uc_mcontext;
    int saved = errno, is_vector = cause->si_syscall == SYS_preadv2;
    struct iovec single = {(void *)ARGUMENT(1), ARGUMENT(2)};
    struct iovec *buffers = is_vector ? single.iov_base : &single;
    ssize_t bytes = preadv(ARGUMENT(0), buffers, is_vector ? ARGUMENT(2) : 1, ARGUMENT(3));
    // An unreadable sector is never in the page cache.
    int failure = is_vector && (ARGUMENT(5) & RWF_NOWAIT) ? EAGAIN : EIO;
    RESULT = bytes < 0 ? -errno : is_poisoned(buffers, bytes) ? -failure : bytes;
    errno = saved;
}

__attribute__((constructor)) static void install(void) {
    struct sock_filter filter[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ, SYS_preadv2, 1, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ, SYS_pread64, 0, 1),
        BPF_STMT(BPF_RET, SECCOMP_RET_TRAP),
        BPF_STMT(BPF_RET, SECCOMP_RET_ALLOW),
    };
    struct sock_fprog program = {sizeof filter / sizeof *filter, filter};
    struct sigaction action = {.sa_sigaction = positioned_read, .sa_flags = SA_SIGINFO};
    if (sigaction(SIGSYS, &action, NULL) || prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)) abort();
    if (prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &program)) abort();
}
