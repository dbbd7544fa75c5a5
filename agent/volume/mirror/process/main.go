package process

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"runtime/debug"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/cgroupfs"
	"github.com/skein-dev/skein/runtime/shim"
)

// Main runs the mirror process in the current directory, and returns its exit code.
func Main(args []string) int {
	flags := flag.NewFlagSet(Command, flag.ContinueOnError)
	images := flags.String("images", "", "directory of the copies")
	shimDir := flags.String("shim", "", "directory of the shim")
	cgroup := flags.String("cgroup", "", "cgroup to join")
	if err := flags.Parse(args); err != nil || *images == "" || *shimDir == "" {
		fmt.Fprintln(os.Stderr, "skeind: the agent starts the mirror process when a mirrored volume exists; it cannot be run by hand")
		return 2
	}
	log := slog.New(slog.NewTextHandler(newLogWriter(os.Stderr), nil)).With("component", "mirror", "pid", os.Getpid())
	if err := run(*images, shim.Dir(*shimDir), *cgroup, log); err != nil {
		fmt.Fprintln(os.Stderr, "skeind: cannot start the mirror process:", err)
		return 1
	}
	return 0
}

func run(images string, shimDir shim.Dir, cgroup string, log *slog.Logger) error {
	// A host that shuts down must be able to unmount the volumes first.
	signal.Ignore(unix.SIGTERM, unix.SIGINT, unix.SIGHUP, unix.SIGPIPE)
	dir, err := os.Getwd()
	if err != nil {
		return err
	}
	lock, err := unix.Open(LockFile, unix.O_RDWR|unix.O_CREAT|unix.O_CLOEXEC, 0o600) // held until the exit
	if err == nil {
		err = unix.Flock(lock, unix.LOCK_EX|unix.LOCK_NB)
	}
	if err != nil {
		return fmt.Errorf("wait for the previous process to exit: %w", err)
	}
	protect(cgroup, log)
	s := newServer(dir, images, newFences(shimDir, log), log)
	for _, name := range []string{HandOffSocket, ControlSocket} {
		if err := os.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	handOffs, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: HandOffSocket})
	if err != nil {
		return err
	}
	control, err := net.ListenUnix("unix", &net.UnixAddr{Name: ControlSocket})
	if err != nil {
		return err
	}
	log.Info("mirror process started")
	go debug.FreeOSMemory() // release the garbage from initializing the agent's packages
	s.run(context.Background(), control, handOffs)
	log.Info("mirror process stopped")
	return nil
}

// protect keeps memory pressure from stopping this process, which the kernel needs in order to free
// memory.
func protect(cgroup string, log *slog.Logger) {
	var flusher error
	if _, _, errno := syscall.AllThreadsSyscall(unix.SYS_PRCTL, unix.PR_SET_IO_FLUSHER, 1, 0); errno != 0 { // new threads inherit it
		flusher = fmt.Errorf("PR_SET_IO_FLUSHER: %w", errno)
	}
	_ = os.WriteFile("/proc/self/comm", []byte("skein-mirror"), 0) // only for ps
	if err := errors.Join(flusher, cgroupfs.Join(cgroup), os.WriteFile("/proc/self/oom_score_adj", []byte("-1000"), 0)); err != nil {
		log.Warn("cannot protect the mirror process from memory pressure", "err", err)
	}
}

// A logWriter drops lines rather than block, because the reader of the log may be waiting for a
// volume.
type logWriter chan string

func newLogWriter(f *os.File) logWriter {
	lines := make(logWriter, 256)
	go func() {
		for line := range lines {
			_, _ = f.WriteString(line) // nowhere to report it
		}
	}()
	return lines
}

func (w logWriter) Write(p []byte) (int, error) {
	select {
	case w <- string(p):
	default:
	}
	return len(p), nil
}
