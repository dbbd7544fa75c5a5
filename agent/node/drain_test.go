package node

import (
	"context"
	"errors"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/container/containertest"
)

// lettingGo is a network whose nodes let go of Pods.
type lettingGo struct {
	release func() error
	vacant  func() error // nil: all ports are
}

func (lettingGo) MTU() int                                             { return 1500 }
func (lettingGo) Admit(context.Context, *corev1.Pod, netip.Addr) error { return nil }
func (lettingGo) Dismiss(context.Context, string) error                { return nil }
func (n lettingGo) Release(context.Context, *corev1.Pod) error         { return n.release() }

func (n lettingGo) Vacant(*corev1.Pod) error {
	if n.vacant == nil {
		return nil
	}
	return n.vacant()
}

// leave runs a Pod with a preStop hook on a machine of that network, and deletes it.
// began is set to when; ten seconds later the machine's agent has ended.
func (w *world) leave(network Network, grace int64, began *time.Time) {
	n := w.newNode()
	n.cfg.Network = network
	w.putObject(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "n1"}, Spec: corev1.NodeSpec{PodCIDRs: []string{"10.64.3.0/24"}}})
	defer w.runNode(n)()
	w.putObject(newPod("a", hooks(nil, doing("pre"))))
	pass(time.Second)
	*began = time.Now()
	w.delete("a", grace)
	pass(10 * time.Second)
}

func TestAPodIsToldToEndOnceItHasAnsweredWhoCame(t *testing.T) {
	tests := map[string]struct {
		takes time.Duration // from when it is asked until it has answered all
		grace int64
		want  string
	}{
		"it answers":                   {300 * time.Millisecond, 30, "released after 1s, answered after 1.3s, told to end after 1.3s"},
		"it never answers":             {time.Hour, 30, "released after 1s, told to end after 3s"},
		"it never answers in its time": {time.Hour, 4, "released after 1s, told to end after 2s"},
		"it has no time":               {time.Hour, 0, ""},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var began time.Time
				d := &diary{}
				note := func(what string) { d.note("%s after %v", what, time.Since(began)) }
				w := newWorld(t, func(container.Spec) containertest.Process {
					return containertest.Process{
						Runs: containertest.Forever,
						Exec: func(context.Context, container.ExecSpec) (int, error) {
							note("told to end")
							return 0, nil
						},
						Quiet: func(ctx context.Context) error {
							select {
							case <-ctx.Done():
								return ctx.Err()
							case <-time.After(tt.takes):
								note("answered")
								return nil
							}
						},
					}
				})
				w.leave(lettingGo{release: func() error {
					time.Sleep(time.Second)
					note("released")
					return nil
				}}, tt.grace, &began)
				if got := d.read(); got != tt.want || len(w.running("a")) > 0 {
					t.Errorf("%s; %d run\nwant %s, and none", got, len(w.running("a")), tt.want)
				}
			})
		})
	}
}

// An election in the middle is no reason to let go of those who still come.
func TestAPodIsReleasedByTheNextLeader(t *testing.T) {
	for name, tt := range map[string]struct {
		election time.Duration
		want     string
	}{
		"another is elected": {time.Second, "released after 2s, told to end after 2s"},
		"nobody is":          {time.Hour, "told to end after 2.55s"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var began time.Time
				d := &diary{}
				note := func(what string) { d.note("%s after %v", what, time.Since(began)) }
				w := newWorld(t, func(container.Spec) containertest.Process {
					return containertest.Process{Runs: containertest.Forever, Exec: func(context.Context, container.ExecSpec) (int, error) {
						note("told to end")
						return 0, nil
					}}
				})
				w.leave(lettingGo{release: func() error {
					if time.Since(began) < time.Second {
						time.Sleep(time.Second)
						return errors.New("who was asked leads no more")
					}
					if time.Since(began) < time.Second+tt.election {
						return errors.New("nobody leads")
					}
					note("released")
					return nil
				}}, 30, &began)
				if got := d.read(); got != tt.want {
					t.Errorf("%s\nwant %s", got, tt.want)
				}
			})
		})
	}
}
