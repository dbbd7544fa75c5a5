package process

import (
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"runtime/debug"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/cgroupfs"
	"github.com/skein-dev/skein/runtime/volume/mirror/blockdev"
)

// WriteBackCommand is the argument of skeind that runs [WriteBackMain].
const WriteBackCommand = "write-back"

// writeBackLock is the file that the current write-back process has locked.
const writeBackLock = "write-back.lock"

// writeBackGCPercent is the GOGC of the write-back process. It allocates little, and nearly all of its
// heap is from initializing the agent's packages.
const writeBackGCPercent = 20

// WriteBackMain runs the write-back process for the volumes that are mounted in a
// directory, and returns its exit code. See [blockdev.WriteBack].
//
// The process must outlive the agent, and the mirror process may not wait for its own devices, so it
// is a third one. It has no state. Each agent starts its own, which kills the previous one.
func WriteBackMain(args []string) int {
	flags := flag.NewFlagSet(WriteBackCommand, flag.ContinueOnError)
	cgroup := flags.String("cgroup", "", "cgroup to join")
	dir := flags.String("dir", "", "directory of the mounts")
	err := flags.Parse(args)
	if err != nil || *dir == "" {
		fmt.Fprintln(os.Stderr,
			"skeind: the agent starts the write-back process when a mirrored volume is mounted; it cannot be run by hand")
		return exitUsage
	}

	handler := slog.NewTextHandler(newLogWriter(os.Stderr), nil)
	log := slog.New(handler).With("component", "write-back", "pid", os.Getpid())

	if err := runWriteBack(*dir, *cgroup, log); err != nil {
		fmt.Fprintln(os.Stderr, "skeind: the write-back process has failed:", err)
		return exitFailure
	}
	return exitOK
}

func runWriteBack(dir, cgroup string, log *slog.Logger) error {
	signal.Ignore(unix.SIGTERM, unix.SIGINT, unix.SIGHUP, unix.SIGPIPE) // like the mirror process

	_ = os.WriteFile("/proc/self/comm", []byte("skein-writeback"), 0) // only for ps
	cgroupErr := cgroupfs.Join(cgroup)
	oomErr := os.WriteFile("/proc/self/oom_score_adj", []byte(oomScoreNever), 0)
	if err := errors.Join(cgroupErr, oomErr); err != nil {
		log.Warn("cannot protect the write-back process from memory pressure", "err", err)
	}

	if err := KillWriteBack(dir); err != nil {
		return fmt.Errorf("stop the previous process: %w", err)
	}
	if err := lockWriteBack(dir); err != nil {
		return fmt.Errorf("lock %s: %w", writeBackLock, err)
	}

	debug.SetGCPercent(writeBackGCPercent)
	go releaseMemory()
	return blockdev.WriteBack(dir, log)
}

// lockWriteBack locks writeBackLock until the process exits. Unlike flock(2), this kind of lock
// reveals its holder.
func lockWriteBack(dir string) error {
	fd, err := unix.Open(filepath.Join(dir, writeBackLock), unix.O_RDWR|unix.O_CREAT|unix.O_CLOEXEC, 0o600)
	if err != nil {
		return err
	}
	return unix.FcntlFlock(uintptr(fd), unix.F_SETLK, &unix.Flock_t{Type: unix.F_WRLCK})
}

// KillWriteBack kills the write-back process of a directory, if there is one. That process cannot
// exit while it waits for a volume, so KillWriteBack removes its lock instead of waiting.
func KillWriteBack(dir string) error {
	file, err := os.Open(filepath.Join(dir, writeBackLock))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer file.Close()

	holder := unix.Flock_t{Type: unix.F_WRLCK}
	if err := unix.FcntlFlock(file.Fd(), unix.F_GETLK, &holder); err != nil {
		return err
	}

	// The PID is 0 for a process in another PID namespace.
	if holder.Type != unix.F_UNLCK && holder.Pid > 1 {
		if err := unix.Kill(int(holder.Pid), unix.SIGKILL); err != nil && !errors.Is(err, unix.ESRCH) {
			return err
		}
	}
	return os.Remove(file.Name())
}
