//go:build kernel

package sshshell

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/skein-dev/skein/internal/dev/testsshd"
)

var server = Destination{User: "root", Host: "server"}

// startOpenSSH returns the options with which ssh reaches a real sshd. That server has a banner and
// a noisy login. It runs as the client's ProxyCommand, in its own network and mount namespaces, so it
// listens on no port.
func startOpenSSH(t *testing.T) (opt Options, dir string) {
	t.Helper()
	t.Parallel()
	dir = t.TempDir()
	for name, text := range map[string]string{
		"sshd_config": "HostKey DIR/host\nAuthorizedKeysFile DIR/user.pub\nStrictModes no\nUsePAM no\nLogLevel ERROR\nBanner DIR/banner\nForceCommand sh DIR/session\n",
		"ssh_config": "IdentityFile DIR/user\nIdentitiesOnly yes\nIdentityAgent none\nUserKnownHostsFile DIR/known\nRequestTTY force\nRemoteCommand tmux\n" +
			"ProxyCommand unshare --net --mount sh DIR/serve\n",
		"serve":   "mount -t tmpfs tmpfs /run && mkdir /run/sshd && exec " + testsshd.Program(t) + " -i -e -f DIR/sshd_config\n",
		"banner":  "Authorized use only.\n",
		"session": "printf 'Welcome\\nno newline'; echo noise >&2; eval \"$SSH_ORIGINAL_COMMAND\"\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(strings.ReplaceAll(text, "DIR", dir)), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	local(t, dir, `ssh-keygen -q -t ed25519 -N '' -f host; ssh-keygen -q -t ed25519 -N '' -f user; echo "server $(cat host.pub)" >known`)
	return Options{Args: []string{"-F", dir + "/ssh_config"}}, dir
}

func local(t *testing.T, dir, script string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", script)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
}

func open(t *testing.T, opt Options) *Shell {
	t.Helper()
	s, err := Open(t.Context(), server, opt)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return s
}

func TestScriptsShareOneNoisyLogin(t *testing.T) {
	opt, _ := startOpenSSH(t)
	s := open(t, opt)
	const hostile = "it's \"$(exit)\" `exit` \\ %s\n\n}"
	data := make([]byte, 3<<20)
	rand.Read(data)
	for _, tt := range []struct {
		script    string
		input     []byte
		out, fail string
	}{
		{script: "printf %s " + Quote(hostile), out: hostile},
		{script: "sha256sum", input: data, out: fmt.Sprintf("%x  -\n", sha256.Sum256(data))},
		{script: "cat"}, // must not read the next request
		{script: "cat >/dev/full 2>/dev/null || { echo full >&2; false; }", input: data, fail: "full"},
		{script: "echo a; false; echo b", out: "a\n", fail: "exit status 1"},
		{script: "exec 2>/dev/null; eval 'if ('", fail: "exit status 2"},
		{script: "secret=hunter2; cat /proc/[0-9]*/cmdline 2>/dev/null | { grep -c 'secret=hunter[2]' || true; }", out: "0\n"},
	} {
		out, err := s.Feed(t.Context(), tt.script, bytes.NewReader(tt.input), int64(len(tt.input)))
		if out != tt.out || (err != nil || tt.fail != "") && fmt.Sprint(err) != tt.fail {
			t.Errorf("%s: got %q, %v, want %q, %q", tt.script, out, err, tt.out, tt.fail)
		}
	}
}

func TestHostKeyIsChecked(t *testing.T) {
	opt, dir := startOpenSSH(t)
	for name, script := range map[string]string{"unknown": ": >known", "changed": `echo "server $(cat user.pub)" >known`} {
		local(t, dir, script+"; cp known before")
		if _, err := Open(t.Context(), server, opt); !strings.Contains(fmt.Sprint(err), "Host key verification failed") {
			t.Errorf("%s host key, Open = %v, want a failed verification", name, err)
		}
		local(t, dir, "cmp known before")
	}
}

func TestLostConnection(t *testing.T) {
	opt, dir := startOpenSSH(t)
	await := func(name string) {
		t.Helper()
		err := poll(t.Context(), dir+"/"+name)
		if err != nil {
			t.Fatalf("%s was not created: %v", name, err)
		}
	}

	s := open(t, opt)
	s.AtExit("touch " + dir + "/first-exit")
	broken := io.MultiReader(strings.NewReader("part"), iotest.ErrReader(io.ErrUnexpectedEOF))
	if _, err := s.Feed(t.Context(), "cat >/dev/null", broken, 1<<20); !errors.Is(err, ErrDisconnected) {
		t.Errorf("Feed = %v, want %v", err, ErrDisconnected)
	}
	await("first-exit")

	// A script that has started finishes before the exit script runs.
	s = open(t, opt)
	s.AtExit("cd " + dir + "; cp finished second-exit")
	go func() {
		poll(t.Context(), dir+"/started")
		s.kill()
	}()
	_, err := s.Run(t.Context(), "cd "+dir+"; touch started; timeout 60 sh -c 'until [ -e continue ]; do sleep 0.05; done'; echo progress >&2; touch finished")
	if !errors.Is(err, ErrDisconnected) {
		t.Errorf("Run = %v, want %v", err, ErrDisconnected)
	}
	local(t, dir, "touch continue")
	await("second-exit")
}

// poll waits for a file to exist.
func poll(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for tick := time.Tick(10 * time.Millisecond); ctx.Err() == nil; <-tick {
		if _, err := os.Stat(name); err == nil {
			return nil
		}
	}
	return ctx.Err()
}

func TestRedirectedLocalhostIsNotLocal(t *testing.T) {
	for _, tt := range []struct {
		host   Destination
		option string
		want   bool
	}{
		{Destination{Host: "localhost"}, "BatchMode=yes", true},
		{Destination{Host: "localhost", Port: "2222"}, "BatchMode=yes", false},
		{Destination{Host: "localhost"}, "Port=2222", false},
		{Destination{Host: "localhost"}, "User=vagrant", false},
		{Destination{Host: "localhost"}, "ProxyJump=bastion", false},
		{Destination{Host: "localhost"}, "HostName=192.0.2.1", false},
		{Destination{Host: "localhost"}, "Prot=2222", false},
	} {
		opt := Options{Args: []string{"-F", "/dev/null", "-o", tt.option}}
		if got := IsLocal(t.Context(), tt.host, opt); got != tt.want {
			t.Errorf("IsLocal(%v, %s) = %v, want %v", tt.host, tt.option, got, tt.want)
		}
	}
}
