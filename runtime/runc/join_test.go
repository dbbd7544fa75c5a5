package runc

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/runtime/container"
)

// initLog keeps the log of a driver, for what it says of programs that took "runc init".
type initLog struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *initLog) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

// why returns the reason that was given since it was last called; "": none was.
func (l *initLog) why() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, rest, _ := strings.Cut(l.text.String(), `started by runc init" `)
	l.text.Reset()
	why, _, _ := strings.Cut(rest, "\n")
	return why
}

func newJoinScene(t *testing.T) (*scene, *initLog) {
	t.Helper()
	s, log := newScene(t), &initLog{}
	s.server.Close()
	cfg := testConfig(t, s.dir)
	cfg.Logger = slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	var err error
	s.Driver, err = New(cfg)
	s.must(err)
	s.serve()
	return s, log
}

var pipeNumber = regexp.MustCompile(`pipe:\[\d+\]`)

// execSays runs a program, and returns its output.
func (s *scene) execSays(id container.ID, spec container.ExecSpec) (string, int, error) {
	var out, errs bytes.Buffer
	spec.Stdout, spec.Stderr = &out, &errs
	code, err := s.Exec(s.t.Context(), id, spec)
	return pipeNumber.ReplaceAllString(out.String()+errs.String(), "pipe"), code, err
}

// byInit does the same by a runc of its own, which knows "runc init" alone.
func (s *scene) byInit(id container.ID, spec container.ExecSpec) (string, int, error) {
	s.server.SetProgram("")
	defer s.server.SetProgram(s.program)
	return s.execSays(id, spec)
}

// A program that "runc join" starts in a container has the user, capabilities, seccomp filter, limits,
// cgroups, namespaces and descriptors that "runc init" gives it.
func TestAJoinedProgramIsConfinedAsByRuncInit(t *testing.T) {
	s, log := newJoinScene(t)
	type test struct {
		ask  func(*container.Spec)
		exec container.ExecSpec
	}
	tests := map[string]test{
		"another user and directory": {exec: container.ExecSpec{User: "redis:log", Dir: "/etc"}},
		"variables that come twice":  {exec: container.ExecSpec{Env: []string{"A=1", "HOME=/x", "B==", "A=2", "HOME=", "PATH=/no:/etc:/"}}},
		"a home and an input":        {exec: container.ExecSpec{Env: []string{"HOME=/x"}, Stdin: strings.NewReader("")}},
	}
	for name, ask := range s.confinements() {
		tests[name] = test{ask: ask}
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			spec := s.one("sleep")
			if tt.ask != nil {
				tt.ask(&spec)
			}
			id := s.start(spec)
			tt.exec.Args = []string{"prog", "fds", ";", "confinement", ";", "exit", "7"}
			got, code, err := s.execSays(id, tt.exec)
			if why := log.why(); err != nil || code != 7 || why != "" {
				t.Fatalf("exit code %d, %v; left to runc init: %q\n%s", code, err, why, got)
			}
			want, code, err := s.byInit(id, tt.exec)
			if err != nil || code != 7 {
				t.Fatalf("by runc init: exit code %d, %v\n%s", code, err, want)
			}
			if diff := cmp.Diff(want, got); diff != "" {
				t.Errorf("(-runc init +runc join):\n%s", diff)
			}
		})
	}
}

func TestWhatIsNotOrdinaryIsLeftToRuncInit(t *testing.T) {
	s, log := newJoinScene(t)
	shadow := filepath.Join(s.dir, "volumes", "shadow")
	s.must(os.MkdirAll(filepath.Join(shadow, "prog"), 0o755))
	s.must(os.WriteFile(filepath.Join(shadow, "text"), []byte("no program"), 0o755))
	spec := s.one("sleep")
	spec.Mounts = []container.Mount{{Type: "bind", Source: shadow, Target: "/shadow", Options: []string{"bind", "ro"}}}
	id := s.start(spec)
	once := []string{"prog", "say", "once"}
	tests := map[string]struct {
		exec container.ExecSpec
		runs bool
	}{
		"a directory of the program's name comes first": {container.ExecSpec{Args: once, Env: []string{"PATH=/shadow:/"}}, true},
		"a relative directory in PATH":                  {container.ExecSpec{Args: once, Env: []string{"PATH=/:bin"}}, true},
		"a file that is no program":                     {container.ExecSpec{Args: []string{"/shadow/text"}}, false},
		"no such program":                               {container.ExecSpec{Args: []string{"missing"}}, false},
		"no such directory":                             {container.ExecSpec{Args: once, Dir: "/missing"}, false},
		"a directory by a descriptor":                   {container.ExecSpec{Args: once, Dir: "/proc/self/fd/5"}, false},
		"a variable without a value":                    {container.ExecSpec{Args: once, Env: []string{"A"}}, false},
		"NUL in a variable":                             {container.ExecSpec{Args: once, Env: []string{"A=\x00B=2"}}, false},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			got, code, err := s.execSays(id, tt.exec)
			if why := log.why(); tt.runs != (got == "once\n") || tt.runs && why == "" {
				t.Errorf("wrote %q, exit code %d, %v; left to runc init: %q", got, code, err, why)
			}
			_, wantCode, wantErr := s.byInit(id, tt.exec)
			var told, wanted *ComplaintError
			if code != wantCode || errors.As(err, &told) != errors.As(wantErr, &wanted) || told != nil && told.Text != wanted.Text {
				t.Errorf("exit code %d, %v; by runc init: %d, %v", code, err, wantCode, wantErr)
			}
		})
	}
	s.awaitAlone(id)
	children, err := filepath.Glob(filepath.Join("/proc", strconv.Itoa(s.serverPID()), "task", "*", "children"))
	s.must(err)
	var left []string
	for _, path := range children {
		text, _ := os.ReadFile(path) // threads come and go
		left = append(left, strings.Fields(string(text))...)
	}
	if len(left) > 1 {
		t.Errorf("the server has the children %v, want the container alone", left)
	}
}
