package runc

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/runc/server"
)

// runc runs a runc command for a container and waits for the command to finish. runc's errors go to
// logFile, because runc's stdio belongs to the container. If ctx is done first, abort is called
// repeatedly to kill the process that is being started.
func (d *Driver) runc(ctx context.Context, abort func(), logFile string, stdio [3]*os.File, args ...string) error {
	c, err := d.server.Call(stdio, args)
	if errors.Is(err, server.ErrUnavailable) {
		return d.runcOnce(ctx, logFile, stdio, args...)
	}
	if err != nil {
		return err
	}
	if err = fromServerError(c.Wait(ctx, abort)); err == nil && slices.Contains(args, "--detach") {
		go c.RecordExit() // returns when the container's process or the resident process exits
		return nil
	}
	return errors.Join(err, c.Close())
}

// runcOnce runs one command in a new runc process.
func (d *Driver) runcOnce(ctx context.Context, logFile string, stdio [3]*os.File, args ...string) error {
	cmd := d.command(ctx, logFile, args...)
	for i, f := range stdio {
		if f == nil {
			continue
		}
		switch i {
		case 0:
			cmd.Stdin = f
		case 1:
			cmd.Stdout = f
		case 2:
			cmd.Stderr = f
		}
	}
	defer server.HoldThread()()
	return fromExitError(cmd.Run(), logFile)
}

func (d *Driver) command(ctx context.Context, logFile string, args ...string) *exec.Cmd {
	args = append([]string{"--root", d.runcRoot(), "--log", logFile, "--log-format", "json"}, args...)
	cmd := exec.CommandContext(ctx, d.program, args...)
	cmd.WaitDelay = time.Second
	server.ConfigureCommand(cmd)
	return cmd
}

// fromServerError converts a resident process's error to the type used for runc's errors.
func fromServerError(err error) error {
	var refused *server.RefusedError
	if errors.As(err, &refused) {
		return &CommandError{Text: refused.Text}
	}
	return err
}

// fromExitError replaces runc's exit status with the error message from its log.
func fromExitError(err error, logFile string) error {
	var exitErr *exec.ExitError
	if err == nil || !errors.As(err, &exitErr) {
		return err
	}
	if text := lastError(logFile); text != "" {
		return &CommandError{Text: text}
	}
	return fmt.Errorf("runc: %w", err)
}

// lastError returns the last error in a runc log, or "".
func lastError(logFile string) string {
	text, err := os.ReadFile(logFile)
	if err != nil {
		return ""
	}
	last := ""
	for line := range bytes.Lines(text) {
		var entry struct{ Level, Msg string }
		if json.Unmarshal(line, &entry) == nil && (entry.Level == "error" || entry.Level == "fatal") {
			last = entry.Msg
		}
	}
	return last
}

// clear removes everything that belongs to a container except its directory: runc's state,
// processes, cgroups, mounts, bundle and logs. It is idempotent, and can clean up a start that was
// interrupted at any point.
func (d *Driver) clear(id container.ID) error {
	group := d.cgroup(id)
	d.groups.kill(group)
	errs := []error{
		d.groups.remove(group),
		os.RemoveAll(d.runcDir(id)),
		d.unexposeRoot(id), unmountAll(filepath.Join(d.bundle(id), "layers")),
		unmountAll(d.rootfs(id)),
		unmountAll(d.messageDir(id)), unmountVolumes(d.bundle(id)),
	}
	if err := errors.Join(errs...); err != nil {
		return err // keep the bundle: deleting it would delete files in the remaining mounts
	}
	return errors.Join(os.RemoveAll(d.bundle(id)), d.shim.RemoveLog(id.String()))
}

// killOrphanedRuncs kills the runc processes of an agent that died. These processes have already
// been sent their parent-death signal. The function scans all processes on the host, so it is
// called only once, at startup.
func (d *Driver) killOrphanedRuncs() {
	procs, err := filepath.Glob("/proc/[0-9]*/cmdline")
	if err != nil {
		return
	}
	prefix := []byte("runc\x00--root\x00" + d.runcRoot() + "\x00")
	for _, path := range procs {
		text, err := os.ReadFile(path)
		if err != nil || !bytes.HasPrefix(text, prefix) {
			continue
		}
		pid, err := strconv.Atoi(strings.Split(path, "/")[2])
		if err != nil || pid == os.Getpid() {
			continue
		}
		for unix.Kill(pid, unix.SIGKILL) == nil {
			cmdline, err := os.ReadFile(path)
			if err != nil || len(cmdline) == 0 { // exited, or a zombie
				break
			}
			time.Sleep(time.Millisecond)
		}
	}
}
