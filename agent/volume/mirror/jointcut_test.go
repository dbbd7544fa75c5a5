package mirror

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"os"
	"path"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/agent/volume/freeze"
	"github.com/skein-dev/skein/agent/volume/mirror/process"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A cutScript plays the leader, the Pods and the mirror process of a node, and records their steps.
type cutScript struct {
	Leader

	failing string // the step that fails
	final   bool   // as in process.Event

	mu    sync.Mutex
	steps []string
}

func (c *cutScript) step(name string) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.steps = append(c.steps, name)
	if name == c.failing {
		return errors.New(name + " has failed")
	}
	return nil
}

func (c *cutScript) JoinCut(_ context.Context, req *skeinv1.JoinCutRequest) (*skeinv1.JoinCutResponse, error) {
	return &skeinv1.JoinCutResponse{}, c.step(req.GetStage())
}

func (*cutScript) LockVolumes(context.Context, []string) (func(), error) { return func() {}, nil }

func (c *cutScript) VolumeHook(_ context.Context, _ []string, annotation string) (bool, error) {
	return true, c.step(path.Base(annotation))
}

func (c *cutScript) FreezeVolumes(ctx context.Context, _ []string, _ time.Duration, work func(context.Context) error) error {
	return errors.Join(c.step("freeze"), work(ctx), c.step("thaw"))
}

// connect returns a client whose requests the script answers.
func (c *cutScript) connect(t *testing.T) *client {
	t.Helper()
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	agentEnd := os.NewFile(uintptr(fds[0]), "agent")
	defer agentEnd.Close()
	conn, err := net.FileConn(agentEnd)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })

	client := &client{conn: conn.(*net.UnixConn), calls: map[uint64]chan process.Event{}}
	go c.answer(client, os.NewFile(uintptr(fds[1]), "process"))
	return client
}

func (c *cutScript) answer(client *client, requests *os.File) {
	defer requests.Close()

	decoder := json.NewDecoder(requests)
	for {
		var req process.Request
		if err := decoder.Decode(&req); err != nil {
			return
		}
		name := "plain-cut"
		if req.JointCut != nil {
			name = req.JointCut.Step
		}

		answer := process.Event{ID: req.ID}
		if err := c.step(name); err != nil {
			answer.Error = err.Error()
			answer.Final = c.final
		}
		client.answer(answer)
	}
}

func TestJointCutWaitsForOtherNodesAtEachStage(t *testing.T) {
	t.Parallel()
	const (
		paused = "before-copy prepared flush flushed pause paused cut after-copy"
	)
	for name, tt := range map[string]struct {
		failing  string
		final    bool
		want     string
		wantVoid bool
	}{
		"success":       {want: paused},
		"expired pause": {failing: "cut", want: paused, wantVoid: true},
		"no room":       {failing: "cut", final: true, want: paused},
		"failed hook":   {failing: "before-copy", want: "before-copy after-copy"},
		"absent node":   {failing: "prepared", want: "before-copy prepared after-copy", wantVoid: true},
		"lost leader":   {failing: "paused", want: "before-copy prepared flush flushed pause paused resume after-copy", wantVoid: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			script := &cutScript{failing: tt.failing, final: tt.final}
			s := newIdleSupervisor(t)
			s.cfg.Hooks = func() freeze.Pods { return script }
			s.cfg.Leader = func() (string, Leader) { return "n2", script }
			s.client = script.connect(t)
			s.copies = map[string]mirrorstate.Status{"v": {Snapshots: mirrorstate.Snapshots{List: []mirrorstate.Snapshot{{ID: "a"}}}}}

			cut := &cut{request: process.Cut{ID: "a", Devices: []process.DeviceRef{{Volume: "v", Epoch: 1}}}, joint: true}
			s.runCut(t.Context(), cut)

			if got := strings.Join(script.steps, " "); got != tt.want {
				t.Errorf("the steps are %q, want %q", got, tt.want)
			}
			failed := cut.outcome.Problem != ""
			if failed != (tt.failing != "") || cut.outcome.Void != tt.wantVoid {
				t.Errorf("the outcome is %+v, want the failure of %q and Void = %v", cut.outcome, tt.failing, tt.wantVoid)
			}
		})
	}
}
