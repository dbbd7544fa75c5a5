package shim

import (
	"errors"
	"io/fs"
	"os"
	"strconv"
	"strings"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// HoldWhileRunning creates a hold file that names the calling process, so that the hold ends
// even if that process is killed or the host loses power.
func (d Dir) HoldWhileRunning() error {
	self, err := Find(os.Getpid())
	if err != nil {
		return err
	}
	owner := strconv.Itoa(self.PID) + " " + strconv.FormatUint(self.Start, 10) + " " + self.Boot + "\n"
	return atomicfile.Write(d.Hold(), []byte(owner))
}

// RemoveStaleHold removes the hold file if it names a process that has exited.
func (d Dir) RemoveStaleHold() error {
	text, err := os.ReadFile(d.Hold())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}

	owner, hasOwner := parseOwner(string(text))
	if !hasOwner {
		return nil
	}
	if stat, err := owner.Stat(); err == nil && stat.State != 'Z' {
		return nil
	}

	err = os.Remove(d.Hold())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

func parseOwner(text string) (Process, bool) {
	fields := strings.Fields(text)
	if len(fields) != 3 {
		return Process{}, false
	}
	pid, pidErr := strconv.Atoi(fields[0])
	start, startErr := strconv.ParseUint(fields[1], 10, 64)
	return Process{PID: pid, Start: start, Boot: fields[2]}, pidErr == nil && startErr == nil
}
