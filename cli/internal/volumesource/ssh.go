package volumesource

import (
	"bufio"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"time"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/sshshell"
)

const sshScheme = "ssh://"

// A remote is a directory on another host.
type remote struct {
	user, host, port string
	path             string // absolute, or relative to the user's home directory if it starts with "./"
}

// parseRemote parses an ssh URL. The path is literal, without percent escapes.
func parseRemote(text string) (*remote, error) {
	address, dir, _ := strings.Cut(strings.TrimPrefix(text, sshScheme), "/")
	d, err := sshshell.ParseDestination(address)
	switch {
	case err != nil:
		return nil, errors.New("the user, host or port is invalid")
	case dir == "" || strings.Contains(dir, "\x00"):
		return nil, errors.New("it must name a directory")
	}
	r := &remote{user: d.User, host: d.Host, port: d.Port, path: "/" + dir}
	if rest, ok := strings.CutPrefix(dir, "~/"); ok {
		r.path = "./" + rest
	}
	return r, nil
}

// args returns the arguments of ssh. The script goes to standard input, so the path is never parsed
// by the user's login shell, whose quoting rules are unknown.
func (r *remote) args(sudo bool) []string {
	args := []string{"-T", "-o", "ServerAliveInterval=15", "-o", "ServerAliveCountMax=4"}
	if r.user != "" {
		args = append(args, "-l", r.user)
	}
	if r.port != "" {
		args = append(args, "-p", r.port)
	}
	if sudo {
		return append(args, "--", r.host, "sudo -n sh")
	}
	return append(args, "--", r.host, "sh")
}

//go:embed remote.sh
var remoteScript string

func (r *remote) script() string {
	return remoteScript + "send '" + strings.ReplaceAll(r.path, "'", `'\''`) + "' </dev/null\n"
}

// The exit codes of remote.sh, and of ssh itself.
const (
	exitNoDir      = 71
	exitNoTools    = 72
	exitUnreadable = 73
	exitChanged    = 74
	exitSSH        = 255
)

// read runs remote.sh. The archive counts only if the script then exits with 0.
func (r *remote) read(ctx context.Context, opt *Options, add addFunc) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	cmd := exec.CommandContext(ctx, "ssh", r.args(opt.Sudo)...)
	cmd.Stdin = strings.NewReader(r.script())
	cmd.Stderr = opt.Stderr
	cmd.WaitDelay = time.Second // a master connection may keep stderr open
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return clierr.Failed("install an OpenSSH client", "run ssh: %v", err)
	}
	readErr := readRemote(out, opt, add)
	if readErr != nil && !errors.Is(readErr, errTruncated) {
		cancel()
		_ = cmd.Wait() // reports only the cancellation
		return readErr
	}
	if err := cmd.Wait(); err != nil && !errors.Is(err, exec.ErrWaitDelay) {
		return r.exitError(cmd.ProcessState.ExitCode(), opt.Sudo)
	}
	return readErr
}

// readRemote reads the output of remote.sh.
func readRemote(out io.Reader, opt *Options, add addFunc) error {
	in := bufio.NewReader(out)
	for { // the user's shell may print text first
		line, err := in.ReadSlice('\n')
		if err != nil && !errors.Is(err, bufio.ErrBufferFull) {
			return errTruncated
		}
		var flavor string
		var kib int64
		if n, _ := fmt.Sscanf(string(line), "skein-import %s %d", &flavor, &kib); n == 0 {
			continue
		}
		if flavor != "gnu" {
			opt.Warn("the host does not have GNU tar, so extended attributes and ACLs are not imported")
		}
		return readTar(&meter{Reader: in, total: kib << 10, report: opt.Progress}, &stripper{}, add)
	}
}

func (r *remote) exitError(code int, sudo bool) error {
	hintRoot := "add --sudo, or connect as root"
	if sudo {
		hintRoot = ""
	}
	switch {
	case code == exitNoDir && sudo:
		return clierr.Failed("check the path", "cannot open the directory %q on %s", r.path, r.host)
	case code == exitNoDir:
		return clierr.Failed("check the path; if only root can read it, "+hintRoot, "cannot open the directory %q on %s", r.path, r.host)
	case code == exitNoTools:
		return clierr.Failed(`pipe in an archive instead: ssh HOST tar -c -f - -C DIRECTORY . | skein volume import CLAIM -`, "%s lacks the Linux versions of tar, find, stat or cksum", r.host)
	case code == exitUnreadable:
		return clierr.Failed(hintRoot, "some files in %q on %s could not be read", r.path, r.host)
	case code == exitChanged:
		return clierr.Failed(hintStop, "%q on %s changed while it was being read", r.path, r.host)
	case code == exitSSH || code < 0:
		return clierr.Failed("check that ssh can log in to the host, and run the command again", "the ssh connection to %s failed", r.host)
	case sudo && code == 1:
		return clierr.Failed("--sudo needs a user who may run sudo without a password; otherwise connect as root", "sudo failed on %s", r.host)
	}
	return clierr.Failed("", "the command on %s exited with code %d", r.host, code)
}
