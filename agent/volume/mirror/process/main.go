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
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/cgroupfs"
	"github.com/skein-dev/skein/runtime/shim"
)

// The exit codes of Main.
const (
	exitOK      = 0
	exitFailure = 1
	exitUsage   = 2
)

// minProcs is the least GOMAXPROCS. Most threads wait in system calls, and each keeps its processor
// until the runtime's monitor notices that. With few cores, the others would wait for the monitor.
const minProcs = 8

// Main runs the mirror process in the current directory, and returns its exit code. version is
// that of the program.
func Main(version string, args []string) int {
	flags := flag.NewFlagSet(Command, flag.ContinueOnError)
	images := flags.String("images", "", "directory of the copies")
	shimDir := flags.String("shim", "", "directory of the shim")
	cgroup := flags.String("cgroup", "", "cgroup to join")
	err := flags.Parse(args)
	if err != nil || *images == "" || *shimDir == "" {
		fmt.Fprintln(os.Stderr,
			"skeind: the agent starts the mirror process when a mirrored volume exists; it cannot be run by hand")
		return exitUsage
	}

	handler := slog.NewTextHandler(newLogWriter(os.Stderr), nil)
	log := slog.New(handler).With("component", "mirror", "pid", os.Getpid())

	if err := run(version, *images, shim.Dir(*shimDir), *cgroup, log); err != nil {
		fmt.Fprintln(os.Stderr, "skeind: cannot start the mirror process:", err)
		return exitFailure
	}
	return exitOK
}

func run(version, images string, shimDir shim.Dir, cgroup string, log *slog.Logger) error {
	// A host that shuts down must be able to unmount the volumes first.
	signal.Ignore(unix.SIGTERM, unix.SIGINT, unix.SIGHUP, unix.SIGPIPE)

	dir, err := os.Getwd()
	if err != nil {
		return err
	}
	if err := lockUntilExit(); err != nil {
		return fmt.Errorf("wait for the previous process to exit: %w", err)
	}
	protect(cgroup, log)
	runtime.GOMAXPROCS(max(runtime.GOMAXPROCS(0), minProcs))

	// The leases of the previous process end before an agent can connect.
	fences := newFences(shimDir, log)
	server := newServer(dir, images, fences, log)
	server.version = version

	control, handOffs, err := listen()
	if err != nil {
		return err
	}

	log.Info("mirror process started", "version", version)
	go releaseMemory()
	server.run(context.Background(), control, handOffs)
	log.Info("mirror process stopped")
	return nil
}

// lockUntilExit locks LockFile, or fails if another process holds the lock. It uses a raw descriptor,
// because the garbage collector would close an os.File and so release the lock.
func lockUntilExit() error {
	fd, err := unix.Open(LockFile, unix.O_RDWR|unix.O_CREAT|unix.O_CLOEXEC, 0o600)
	if err != nil {
		return err
	}
	return unix.Flock(fd, unix.LOCK_EX|unix.LOCK_NB)
}

// listen replaces the sockets of the previous process. The control socket is opened last, because
// the agent treats it as the sign that the process has started.
func listen() (control *net.UnixListener, handOffs *net.UnixConn, err error) {
	for _, name := range []string{HandOffSocket, ControlSocket} {
		if err := os.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, nil, err
		}
	}

	handOffs, err = net.ListenUnixgram("unixgram", &net.UnixAddr{Name: HandOffSocket})
	if err != nil {
		return nil, nil, err
	}
	control, err = net.ListenUnix("unix", &net.UnixAddr{Name: ControlSocket})
	if err != nil {
		return nil, nil, err
	}
	return control, handOffs, nil
}

// oomScoreNever is the value of oom_score_adj that exempts a process from the OOM killer.
const oomScoreNever = "-1000"

// protect keeps memory pressure from stopping this process, which the kernel needs in order to free
// memory.
func protect(cgroup string, log *slog.Logger) {
	var flusherErr error
	_, _, errno := syscall.AllThreadsSyscall(unix.SYS_PRCTL, unix.PR_SET_IO_FLUSHER, 1, 0) // new threads inherit it
	if errno != 0 {
		flusherErr = fmt.Errorf("PR_SET_IO_FLUSHER: %w", errno)
	}

	_ = os.WriteFile("/proc/self/comm", []byte(processName), 0) // for ps and Find
	cgroupErr := cgroupfs.Join(cgroup)
	oomErr := os.WriteFile("/proc/self/oom_score_adj", []byte(oomScoreNever), 0)

	if err := errors.Join(flusherErr, cgroupErr, oomErr); err != nil {
		log.Warn("cannot protect the mirror process from memory pressure", "err", err)
	}
}

// maxQueuedLines is how many lines a logWriter holds before it drops new ones.
const maxQueuedLines = 256

// A logWriter drops lines rather than block, because the reader of the log may be waiting for a
// volume.
type logWriter chan string

func newLogWriter(file *os.File) logWriter {
	lines := make(logWriter, maxQueuedLines)
	go func() {
		for line := range lines {
			_, _ = file.WriteString(line) // nowhere to report it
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
