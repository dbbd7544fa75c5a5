package addressprovider

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"syscall"
	"time"
)

// maxOutput is how much of a program's or a webhook's message is read.
const maxOutput = 8 << 10

type program struct {
	Credentials
	path string
}

// NewProgram returns a Provider that runs the executable file at path. token may be empty.
func NewProgram(path, token string) Provider { return &program{Credentials{Token: token}, path} }

// Executable reports whether path is a file that can be run.
func Executable(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular() && info.Mode()&0o111 != 0
}

func (p *program) Route(ctx context.Context, req Request) (Result, error) {
	cmd := exec.CommandContext(ctx, p.path, req.Address.String(), req.Node.Name)
	cmd.Dir = "/"
	cmd.Env = []string{ // not the agent's environment, which may hold the join token
		"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
		"ROUTE_ADDRESS=" + req.Address.String(), "ROUTE_POOL=" + req.Pool, "ROUTE_NODE=" + req.Node.Name,
		"ROUTE_NODE_ADDRESS=" + req.Node.Address.String(), "ROUTE_SERVER=" + req.Node.Server,
		"ROUTE_GENERATION=" + strconv.FormatUint(req.Generation, 10), "ROUTE_CLUSTER=" + req.Cluster, "ROUTE_TOKEN=" + p.Token,
	}
	var stderr tail
	cmd.Stderr = &stderr
	// Neither the program nor its children may go on to move the address after the call has ended.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = time.Second
	runtime.LockOSThread() // Pdeathsig is sent when the parent thread exits
	defer runtime.UnlockOSThread()
	if err := cmd.Run(); err != nil && !errors.Is(err, exec.ErrWaitDelay) {
		return Result{}, &RefusedError{fmt.Errorf("the program failed: %w%s", err, p.quote(stderr.lastLine()))}
	}
	return Result{}, nil
}

// A tail keeps the last maxOutput bytes that are written to it.
type tail []byte

func (t *tail) Write(p []byte) (int, error) {
	*t = append(*t, p...)
	*t = (*t)[max(0, len(*t)-maxOutput):]
	return len(p), nil
}

func (t *tail) lastLine() string {
	text := bytes.TrimSpace(*t)
	return string(text[bytes.LastIndexByte(text, '\n')+1:])
}
