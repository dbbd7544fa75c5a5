package runc

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/runc/transfer"
)

// CopyOut writes a tar archive of a path in a running container.
func (d *Driver) CopyOut(ctx context.Context, id container.ID, src string, w io.Writer) ([]string, error) {
	return d.transfer(ctx, id, transfer.Request{Out: true, Path: src}, nil, w)
}

// CopyIn extracts a tar archive in a running container.
func (d *Driver) CopyIn(ctx context.Context, id container.ID, spec container.CopySpec, r io.Reader) ([]string, error) {
	return d.transfer(ctx, id, transfer.Request{Path: spec.Path, Archive: spec.Archive}, r, nil)
}

// transfer runs the copy process and stops it when ctx is done.
func (d *Driver) transfer(ctx context.Context, id container.ID, req transfer.Request, r io.Reader, w io.Writer) ([]string, error) {
	b := d.instance(id)
	if b == nil || b.exitStatus() != nil {
		return nil, fmt.Errorf("container %s is not running: %w", id, container.ErrNotFound)
	}
	if !path.IsAbs(req.Path) || strings.ContainsRune(req.Path, 0) {
		return nil, fmt.Errorf("copy: %q is not an absolute path", req.Path)
	}
	namespace, err := b.identify(&req)
	if err != nil {
		return nil, fmt.Errorf("copy: %w", err)
	}
	defer namespace.Close()
	res, err := d.runTransfer(ctx, req, namespace, r, w)
	if ctx.Err() != nil {
		err = ctx.Err()
	}
	if err != nil {
		return res.Notices, fmt.Errorf("copy: %w", err)
	}
	return res.Notices, nil
}

// copyCleanupTimeout is how long an interrupted copy may take to clean up.
const copyCleanupTimeout = 5 * time.Second

func (d *Driver) runTransfer(ctx context.Context, req transfer.Request, namespace *os.File, r io.Reader, w io.Writer) (transfer.Result, error) {
	var res transfer.Result
	arg, err := json.Marshal(req)
	if err != nil {
		return res, err
	}
	if len(d.cfg.CopyCommand) == 0 {
		return res, errors.New("no copy command is configured")
	}
	cmd := exec.CommandContext(ctx, d.cfg.CopyCommand[0], append(d.cfg.CopyCommand[1:], string(arg))...)
	cmd.Env = []string{"GOMAXPROCS=2", "GOMEMLIMIT=64MiB"}
	cmd.Dir = "/"
	cmd.ExtraFiles = []*os.File{namespace}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	var stderr bytes.Buffer
	cmd.Stdout = w
	cmd.Stderr = &stderr
	stdin, err := cmd.StdinPipe()
	if err != nil {
		return res, err
	}
	if r == nil {
		cmd.SysProcAttr.Pdeathsig = syscall.SIGKILL
	} else { // when its input is cut short, the process removes partial files and exits
		cmd.Cancel = stdin.Close
		cmd.WaitDelay = copyCleanupTimeout
	}
	runtime.LockOSThread() // see server.HoldThread
	defer runtime.UnlockOSThread()
	if err := cmd.Start(); err != nil {
		return res, err
	}
	sent := make(chan error, 1)
	go func() { // if the process exits first, this goroutine ends when the pending read of r returns
		var err error
		if r != nil {
			if _, err = io.Copy(stdin, r); errors.Is(err, syscall.EPIPE) || errors.Is(err, os.ErrClosed) {
				err = nil // the process has exited, and its result explains why
			}
		}
		sent <- err // must precede closing stdin: a tar cut at an entry boundary would look complete
		_ = stdin.Close()
	}()
	waitErr := cmd.Wait()
	var sendErr error
	select {
	case sendErr = <-sent:
	default:
	}
	if err := json.Unmarshal(stderr.Bytes(), &res); err != nil && waitErr == nil {
		return res, fmt.Errorf("the copy process returned no result: %w", err)
	}
	switch {
	case sendErr != nil:
		return res, sendErr
	case res.Error != "":
		return res, &CopyError{Text: res.Error}
	}
	return res, waitErr
}

// A CopyError is a copy failure caused by the container's file system or by the request.
type CopyError struct{ Text string }

func (e *CopyError) Error() string { return e.Text }

// keptCaps are the capabilities that the copy process may keep.
const keptCaps = 1<<unix.CAP_CHOWN | 1<<unix.CAP_DAC_OVERRIDE | 1<<unix.CAP_DAC_READ_SEARCH | 1<<unix.CAP_FOWNER | 1<<unix.CAP_FSETID

// identify opens a container's mount namespace and stores the container's credentials in req.
func (b *instance) identify(req *transfer.Request) (_ *os.File, err error) {
	namespace, err := os.Open(fmt.Sprintf("/proc/%d/ns/mnt", b.proc.PID))
	if err != nil {
		return nil, fmt.Errorf("the container has exited: %w", container.ErrNotFound)
	}
	defer func() {
		if err != nil {
			_ = namespace.Close()
		}
	}()
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", b.proc.PID))
	if err != nil {
		return nil, fmt.Errorf("the container has exited: %w", container.ErrNotFound)
	}
	userNS, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/user", b.proc.PID))
	if err != nil {
		return nil, fmt.Errorf("the container has exited: %w", container.ErrNotFound)
	}
	if _, err := b.proc.key().Stat(); err != nil { // the PID was reused, so the data above is another process's
		return nil, fmt.Errorf("the container has exited: %w", container.ErrNotFound)
	}
	if err := parseStatus(status, req); err != nil {
		return nil, err
	}
	ownUserNS, err := os.Readlink("/proc/self/ns/user")
	if err != nil {
		return nil, err
	}
	if ownUserNS != userNS {
		req.Caps = 0 // the container's capabilities apply only inside its user namespace
	}
	return namespace, nil
}

// parseStatus reads a process's credentials from /proc/PID/status. For a non-root user, only
// ambient capabilities count, because only they survive exec. Before the exec, the process still
// has additional capabilities that runc granted.
func parseStatus(text []byte, req *transfer.Request) error {
	fields := map[string][]string{}
	for line := range strings.Lines(string(text)) {
		if key, value, ok := strings.Cut(line, ":"); ok {
			fields[key] = strings.Fields(value)
		}
	}
	if len(fields["Uid"]) < 2 || len(fields["Gid"]) < 2 || len(fields["CapEff"]) != 1 {
		return errors.New("cannot parse the process's credentials")
	}
	var errs [3]error
	req.UID, errs[0] = strconv.Atoi(fields["Uid"][1])
	req.GID, errs[1] = strconv.Atoi(fields["Gid"][1])
	req.Caps, errs[2] = strconv.ParseUint(fields["CapEff"][0], 16, 64)
	req.Caps &= keptCaps
	if req.UID != 0 {
		ambient := uint64(0)
		if len(fields["CapAmb"]) == 1 {
			var err error
			if ambient, err = strconv.ParseUint(fields["CapAmb"][0], 16, 64); err != nil {
				return err
			}
		}
		req.Caps &= ambient
	}
	for _, text := range fields["Groups"] {
		n, err := strconv.Atoi(text)
		if err != nil {
			return err
		}
		req.Groups = append(req.Groups, n)
	}
	return errors.Join(errs[:]...)
}
