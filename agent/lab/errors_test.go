//go:build kernel

package lab

import (
	"context"
	"errors"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"
)

func TestInvalidRequests(t *testing.T) {
	name := startLab(t, 2)
	taken, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = taken.Close() }()
	port := taken.Addr().(*net.TCPAddr).Port
	open := func(do func(*Lab) error) error {
		l, err := Open(t.Context(), name, t.Output())
		if err != nil {
			return err
		}
		defer func() { _ = l.Close() }()
		return do(l)
	}
	onLab(t, name, func(l *Lab) error { return l.Kill(t.Context(), "n2") })
	free := freePort(t)
	for desc, tt := range map[string]struct {
		err        error
		want, hint string
		code       int
	}{
		"unknown node":              {open(func(l *Lab) error { return l.Kill(t.Context(), "n9") }), `has no node "n9"; its nodes are n1, n2`, "lab status --name " + name, 2},
		"load unknown lab":          {func() error { _, err := Load("nowhere"); return err }(), `lab "nowhere" not found`, "skeind lab up --name nowhere", 1},
		"open unknown lab":          {func() error { _, err := Open(t.Context(), "nowhere", nil); return err }(), `lab "nowhere" not found`, "skeind lab up --name nowhere", 1},
		"path as name":              {Up(t.Context(), Options{Name: "../x"}), `lab name "../x"`, "--name demo", 2},
		"empty name":                {Up(t.Context(), Options{}), `lab name ""`, "--name demo", 2},
		"too many nodes":            {Up(t.Context(), Options{Name: name, Nodes: 300}), "--nodes 300", "", 2},
		"port in use":               {Up(t.Context(), Options{Name: "t-other", Port: port, Out: t.Output()}), "is not available", "--port", 1},
		"move to port in use":       {Up(t.Context(), Options{Name: name, Port: port, Out: t.Output()}), "is not available", "--port", 1},
		"stop killed node":          {open(func(l *Lab) error { return l.Stop(t.Context(), "n2") }), "n2 was killed", "lab start n2 --name " + name, 1},
		"partition with one group":  {open(func(l *Lab) error { return l.Partition([][]string{{"n1"}}) }), "two groups", "n1,n2 n3", 2},
		"node in two groups":        {open(func(l *Lab) error { return l.Partition([][]string{{"n1", "n2"}, {"n2"}}) }), "n2 cannot be on two sides", "", 2},
		"unknown node in partition": {open(func(l *Lab) error { return l.Partition([][]string{{"n1"}, {"x"}}) }), `no node "x"`, "lab status", 2},
		"unknown program": {
			loadLab(t, name).Exec("n1", []string{"no-such-program"}, nil), `program "no-such-program" not found`, "", 1,
		},
	} {
		var e *Error
		if !errors.As(tt.err, &e) || !strings.Contains(e.Error(), tt.want) || !strings.Contains(e.Hint(), tt.hint) || e.ExitCode() != tt.code {
			t.Errorf("%s: got %v, want %q, hint %q, code %d", desc, tt.err, tt.want, tt.hint, tt.code)
		}
	}
	expect(t, "after the failed commands", states(loadLab(t, name)), "running up; killed down")
	if _, err := os.Stat(filepath.Join(rootDir, "t-other")); err == nil {
		t.Error("a rejected lab left a directory")
	}
	if err := Up(t.Context(), Options{Name: name, Port: free, Out: t.Output()}); err != nil || !isListening(free) {
		t.Errorf("move lab to another port: %v", err)
	}
}

// If an agent exits during startup, the error includes its output.
func TestUpReportsAgentStartError(t *testing.T) {
	name := startLab(t, 1)
	onLab(t, name, func(l *Lab) error {
		if err := l.Kill(t.Context(), "n1"); err != nil {
			return err
		}
		return os.Remove(filepath.Join(l.dataDir(l.Nodes[0]), "joined")) // as if the disk had been replaced
	})
	err := Up(t.Context(), Options{Name: name, Out: t.Output()})
	var e *Error
	if !errors.As(err, &e) || !strings.Contains(e.Error(), "node n1 exited during startup: skeind: no cluster") || !strings.Contains(e.Hint(), "n1/agent.log") {
		t.Errorf("Up() = %v, want the agent's error and a hint that names its log", err)
	}
}

func TestUpHonorsContext(t *testing.T) {
	name := startLab(t, 1)
	onLab(t, name, func(l *Lab) error { // freeze the agent
		agent, _ := l.agent(l.Nodes[0])
		return unix.Kill(agent.PID, unix.SIGSTOP)
	})
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	if err := Up(ctx, Options{Name: name, Out: t.Output()}); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("Up() = %v, want context.DeadlineExceeded", err)
	}
}

// Down finds a lab's resources by name, even if the state file is corrupt.
func TestDownNeedsNoState(t *testing.T) {
	name := startLab(t, 2)
	l := loadLab(t, name)
	if err := corruptState(t, l); err != nil {
		t.Fatal(err)
	}
	longer := "skein-" + name + "-n1-switch" // belongs to a lab with a longer name
	if err := pinNamespace(longer); err != nil {
		t.Fatal(err)
	}
	if err := Down(t.Context(), name, t.Output()); err != nil {
		t.Fatal(err)
	}
	if !isNamespace(netnsPath(longer)) {
		t.Error("down removed another lab's namespace")
	}
	if err := unpinNamespace(longer); err != nil {
		t.Fatal(err)
	}
	if err := Down(t.Context(), name, t.Output()); err != nil {
		t.Errorf("a second down: %v", err)
	}
}

// corruptState corrupts the state file. It first removes the CLI context, because Down can find the
// context only through that file.
func corruptState(t *testing.T, l *Lab) error {
	t.Helper()
	if err := l.removeContext(t.Context()); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(l.dir, stateFile), []byte("{"), 0o600)
}

func TestLockSerializesCommands(t *testing.T) {
	name := startLab(t, 1)
	l, err := Open(t.Context(), name, t.Output())
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	var e *Error
	if _, err := Open(ctx, name, t.Output()); !errors.As(err, &e) || !strings.Contains(e.Error(), "another command") {
		t.Errorf("Open() on a locked lab = %v, want an error about another command", err)
	}
	waiting := make(chan error, 1)
	go func() {
		second, err := Open(t.Context(), name, t.Output())
		if err == nil {
			err = second.Close()
		}
		waiting <- err
	}()
	_ = l.Close()
	if err := <-waiting; err != nil {
		t.Errorf("open after waiting for the lock: %v", err)
	}
}

func TestSwitchRuleset(t *testing.T) {
	name := startLab(t, 3)
	list := func() string {
		var out []byte
		err := inNamespace(loadLab(t, name).switchName(), func() error {
			var err error
			out, err = exec.Command("nft", "list", "ruleset").CombinedOutput()
			return err
		})
		if err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		return string(out)
	}
	expect(t, "rules of a new lab", list(), "")
	onLab(t, name, func(l *Lab) error {
		return errors.Join(l.Slow("n3", 0.055, 0), l.Partition([][]string{{"n1"}, {"n2", "n3"}}))
	})
	want := `table bridge skein_lab {
	chain from_node {
		type filter hook prerouting priority 0; policy accept;
		iifname "n3" numgen random mod 10000 < 550 drop
	}

	chain forward {
		type filter hook forward priority 0; policy accept;
		iifname "n1" oifname "n2" drop
		iifname "n1" oifname "n3" drop
		iifname "n2" oifname "n1" drop
		iifname "n3" oifname "n1" drop
	}

	chain to_node {
		type filter hook postrouting priority 0; policy accept;
		oifname "n3" numgen random mod 10000 < 550 drop
	}
}
`
	if diff := cmp.Diff(want, list()); diff != "" {
		t.Errorf("rules (-want +got):\n%s", diff)
	}
	onLab(t, name, func(l *Lab) error { return l.Heal(t.Context()) })
	expect(t, "rules of a healed lab", list(), "")
}
