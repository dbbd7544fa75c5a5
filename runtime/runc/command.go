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

// runc has the runc program do something for a container, and returns once it is
// done. Its own complaints go to logFile: its output is the container's. When ctx ends
// before, abort is called, again and again, to end what is being started.
func (d *Driver) runc(ctx context.Context, abort func(), logFile string, stdio [3]*os.File, args ...string) error {
	c, err := d.server.Call(stdio, args)
	if errors.Is(err, server.ErrNone) {
		return d.runcAlone(ctx, logFile, stdio, args...)
	}
	if err != nil {
		return err
	}
	if err = complained(c.Done(ctx, abort)); err == nil && slices.Contains(args, "--detach") {
		go c.SeeOff() // ends with the process, or with the server
		return nil
	}
	return errors.Join(err, c.Close())
}

// runcAlone starts a runc for one thing.
func (d *Driver) runcAlone(ctx context.Context, logFile string, stdio [3]*os.File, args ...string) error {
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
	return complaint(cmd.Run(), logFile)
}

func (d *Driver) command(ctx context.Context, logFile string, args ...string) *exec.Cmd {
	args = append([]string{"--root", d.runcRoot(), "--log", logFile, "--log-format", "json"}, args...)
	cmd := exec.CommandContext(ctx, d.program, args...)
	cmd.WaitDelay = time.Second
	server.Inherit(cmd)
	return cmd
}

// complained gives the words of a resident process as those of any other.
func complained(err error) error {
	var refused *server.RefusedError
	if errors.As(err, &refused) {
		return &ComplaintError{Text: refused.Text}
	}
	return err
}

// complaint puts runc's own words in the place of its exit code.
func complaint(err error, logFile string) error {
	var ended *exec.ExitError
	if err == nil || !errors.As(err, &ended) {
		return err
	}
	if text := lastError(logFile); text != "" {
		return &ComplaintError{Text: text}
	}
	return fmt.Errorf("runc: %w", err)
}

// lastError is the last error in a log of runc's, or "".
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

// clear removes every trace of a container but its folder: runc's state, what
// runs, cgroups, mounts, bundle and output. It works from whatever point a start
// was broken off at, and may be repeated.
func (d *Driver) clear(id container.ID) error {
	group := d.cgroup(id)
	d.groups.kill(group)
	errs := []error{
		d.groups.remove(group),
		os.RemoveAll(d.runcDir(id)),
		d.hideRoot(id), unmountAll(filepath.Join(d.bundle(id), "layers")),
		unmountAll(d.rootfs(id)),
		unmountAll(d.messageDir(id)), unmountVolumes(d.bundle(id)),
	}
	if err := errors.Join(errs...); err != nil {
		return err // the bundle stays: what is still mounted in it must not be deleted
	}
	return errors.Join(os.RemoveAll(d.bundle(id)), d.shim.RemoveLog(id.String()))
}

// endRuncs ends what is left of the runcs of an agent that died. The kernel has told them to die
// already. This looks at every process of the machine, and so is done once, before anything else.
func (d *Driver) endRuncs() {
	procs, err := filepath.Glob("/proc/[0-9]*/cmdline")
	if err != nil {
		return
	}
	want := []byte("runc\x00--root\x00" + d.runcRoot() + "\x00")
	for _, path := range procs {
		text, err := os.ReadFile(path)
		if err != nil || !bytes.HasPrefix(text, want) {
			continue
		}
		pid, err := strconv.Atoi(strings.Split(path, "/")[2])
		if err != nil || pid == os.Getpid() {
			continue
		}
		for unix.Kill(pid, unix.SIGKILL) == nil {
			now, err := os.ReadFile(path)
			if err != nil || len(now) == 0 { // gone, or a zombie
				break
			}
			time.Sleep(time.Millisecond)
		}
	}
}
