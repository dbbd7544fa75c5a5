package shim

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// An Exit is the exit status of a process.
type Exit struct {
	PID    int
	Start  uint64 // 10 ms ticks since boot
	Status syscall.WaitStatus
	Time   time.Time
}

// Code returns the exit code as a shell reports it: 128+n for signal n.
func (e Exit) Code() int {
	if e.Status.Signaled() {
		return 128 + int(e.Status.Signal())
	}
	return e.Status.ExitStatus()
}

// Signal returns the signal that killed the process, or 0.
func (e Exit) Signal() int {
	if e.Status.Signaled() {
		return int(e.Status.Signal())
	}
	return 0
}

func exitName(pid int, start uint64) string {
	return strconv.Itoa(pid) + "-" + strconv.FormatUint(start, 10)
}

// WriteExit durably stores an exit status. The shim calls it before reaping the process, so that
// either the process or its exit file always exists.
func (d Dir) WriteExit(e Exit) error {
	text := strconv.FormatUint(uint64(e.Status), 10) + " " + strconv.FormatInt(e.Time.UnixNano(), 10) + "\n"
	return atomicfile.Write(filepath.Join(d.Exits(), exitName(e.PID, e.Start)), []byte(text))
}

// ReadExit reads the exit status of a process. It returns [fs.ErrNotExist] if the shim has not
// reaped that process.
func (d Dir) ReadExit(pid int, start uint64) (Exit, error) {
	return d.readExit(exitName(pid, start))
}

// FindExit is like ReadExit, but for a process whose exact start time is unknown. It matches a
// process that started at or after since.
func (d Dir) FindExit(pid int, since uint64) (Exit, error) {
	all, err := d.ListExits()
	if err != nil {
		return Exit{}, err
	}
	for _, e := range all {
		if e.PID == pid && e.Start >= since {
			return e, nil
		}
	}
	return Exit{}, fs.ErrNotExist
}

// ListExits returns all stored exit statuses.
func (d Dir) ListExits() ([]Exit, error) {
	entries, err := os.ReadDir(d.Exits())
	if err != nil {
		return nil, err
	}
	var out []Exit
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), ".") {
			continue
		}
		if exit, err := d.readExit(e.Name()); err == nil {
			out = append(out, exit)
		}
	}
	return out, nil
}

// RemoveExit deletes a stored exit status.
func (d Dir) RemoveExit(pid int, start uint64) error {
	err := os.Remove(filepath.Join(d.Exits(), exitName(pid, start)))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

var errMalformed = errors.New("malformed exit file")

func (d Dir) readExit(name string) (Exit, error) {
	text, err := os.ReadFile(filepath.Join(d.Exits(), name))
	if err != nil {
		return Exit{}, err
	}
	return parseExit(name, string(text))
}

// parseExit parses an exit file, given its name and content.
func parseExit(name, text string) (Exit, error) {
	pid, start, ok := strings.Cut(name, "-")
	f := strings.Fields(text)
	if !ok || len(f) < 2 { // a newer shim may add fields
		return Exit{}, errMalformed
	}
	var e Exit
	var errs [4]error
	var status uint64
	var nano int64
	e.PID, errs[0] = strconv.Atoi(pid)
	e.Start, errs[1] = strconv.ParseUint(start, 10, 64)
	status, errs[2] = strconv.ParseUint(f[0], 10, 32)
	nano, errs[3] = strconv.ParseInt(f[1], 10, 64)
	if errors.Join(errs[:]...) != nil {
		return Exit{}, errMalformed
	}
	e.Status = syscall.WaitStatus(status)
	e.Time = time.Unix(0, nano)
	return e, nil
}
