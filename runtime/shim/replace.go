package shim

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"strconv"
	"strings"
	"syscall"
)

// ReloadArgs returns the command that this directory's shim executes on SIGHUP.
func (d Dir) ReloadArgs() ([]string, error) {
	text, err := os.ReadFile(d.Reload())
	if err != nil {
		return nil, err
	}
	args := strings.Split(strings.TrimRight(string(text), "\x00"), "\x00")
	if args[0] == "" {
		return nil, errors.New("the reload file is empty")
	}
	return args, nil
}

// Replace makes this directory's shim replace itself and its agent in place, and returns once the
// new agent is ready. Containers keep running.
func (d Dir) Replace(ctx context.Context) error {
	pid, err := ReadPID(d.ShimPID())
	if errors.Is(err, fs.ErrNotExist) {
		return errors.New("no shim is running")
	}
	if err != nil {
		return err
	}
	proc, err := Find(pid)
	if err != nil {
		return errors.New("the shim is no longer running: pid " + strconv.Itoa(pid))
	}
	before, _ := ReadPID(d.AgentReady()) // 0 if no agent is ready
	if err := syscall.Kill(pid, syscall.SIGHUP); err != nil {
		return os.NewSyscallError("signal the shim", err)
	}
	var exitErr error
	err = await(ctx, string(d), func() bool {
		if stat, err := proc.Stat(); err != nil || stat.State == 'Z' {
			exitErr = errors.New("the shim exited instead of reloading; see its log")
			return true
		}
		current, err := ReadPID(d.AgentReady())
		return err == nil && current != before
	})
	return errors.Join(exitErr, err)
}
