package node

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/container/containertest"
)

func TestProberReportsOnlyNewFailureKinds(t *testing.T) {
	p := &prober{}
	for _, step := range []struct {
		last    string
		changed bool
	}{
		{"GET http://10.64.0.2:8080/: connection refused", true},
		{"GET http://10.64.0.2:8080/: connection refused", false},
		{"GET http://10.64.0.2:8080/: 503 Service Unavailable: request 1", true},
		{"GET http://10.64.0.2:8080/: 503 Service Unavailable: request 2", false},
	} {
		p.lastFailure = step.last
		if got := p.explain(); got != step.changed {
			t.Errorf("%s: explain() = %t, want %t", step.last, got, step.changed)
		}
	}
	if want := "GET http://10.64.0.2:8080/: 503 Service Unavailable: request 1"; p.health.why != want {
		t.Errorf("reason = %q, want %q", p.health.why, want)
	}
	updates := 0
	for i := range 100 {
		p.lastFailure = fmt.Sprintf("tcp 10.64.0.2:%d: connection refused", i)
		if p.explain() {
			updates++
		}
	}
	if updates != maxReasonUpdates-1 {
		t.Errorf("a constantly changing failure was reported %d more times, want %d", updates, maxReasonUpdates-1)
	}
}

// serve returns a dial function that answers probes with handler.
func serve(handler http.Handler) func(network, address string) (net.Conn, error) {
	return func(string, string) (net.Conn, error) {
		client, server := net.Pipe()
		go func() {
			l := &oneConn{conn: server, done: make(chan struct{})}
			_ = (&http.Server{Handler: handler, ReadHeaderTimeout: time.Second}).Serve(l)
		}()
		return client, nil
	}
}

// oneConn is a listener that accepts a single connection.
type oneConn struct {
	conn net.Conn
	done chan struct{}
	once bool
}

func (l *oneConn) Accept() (net.Conn, error) {
	if !l.once {
		l.once = true
		return l.conn, nil
	}
	return nil, net.ErrClosed
}

func (l *oneConn) Close() error { return nil }

func (l *oneConn) Addr() net.Addr { return &net.TCPAddr{} }

func TestReadinessFollowsTheProbe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		healthy := make(chan bool, 1)
		healthy <- false
		w := newWorld(t, func(container.Spec) containertest.Process {
			return containertest.Process{Runs: containertest.Forever, Dial: serve(http.HandlerFunc(func(rw http.ResponseWriter, _ *http.Request) {
				ok := <-healthy
				healthy <- ok
				if !ok {
					http.Error(rw, "warming up", http.StatusServiceUnavailable)
				}
			}))}
		})
		defer w.run()()
		w.putObject(newPod("a", func(p *corev1.Pod) {
			p.Spec.Containers[0].ReadinessProbe = &corev1.Probe{
				ProbeHandler:  corev1.ProbeHandler{HTTPGet: &corev1.HTTPGetAction{Path: "/healthz", Port: intstr.FromInt32(8080)}},
				PeriodSeconds: 10, TimeoutSeconds: 1, FailureThreshold: 3, SuccessThreshold: 1,
			}
		}))
		ready := func() bool { return w.get("a").Status.ContainerStatuses[0].Ready }
		why := func() string {
			for _, c := range w.get("a").Status.Conditions {
				if c.Type == corev1.PodReady {
					return c.Message
				}
			}
			return ""
		}
		advance(3 * time.Second) // no failure counts yet
		if ready() {
			t.Fatal("ready before the probe succeeded")
		}
		if want := "503 Service Unavailable: warming up"; !strings.Contains(why(), want) {
			t.Errorf("Ready message = %q, want it to contain %q", why(), want)
		}
		advance(10 * time.Second)
		<-healthy
		healthy <- true
		advance(11 * time.Second)
		if why() != "" {
			t.Errorf("Ready message of a ready Pod = %q, want none", why())
		}
		if !ready() {
			t.Fatal("not ready although the probe succeeds")
		}
		<-healthy
		healthy <- false
		advance(15 * time.Second)
		if !ready() {
			t.Error("unready before the failure threshold")
		}
		advance(20 * time.Second)
		if ready() {
			t.Error("still ready after three failures")
		}
		if len(w.running("a")) != 1 || w.get("a").Status.ContainerStatuses[0].RestartCount != 0 {
			t.Error("a failing readiness probe restarted the container")
		}
	})
}

// A power failure can lose the record of a container, whose successor then has the same ID.
func TestOnlyTheSameContainerKeepsItsReadiness(t *testing.T) {
	for name, tt := range map[string]struct{ recordLost, wantReady bool }{
		"the agent restarts":   {recordLost: false, wantReady: true},
		"the records are lost": {recordLost: true, wantReady: false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var failing atomic.Bool
				program := func(container.Spec) containertest.Process {
					handler := http.HandlerFunc(func(rw http.ResponseWriter, _ *http.Request) {
						if failing.Load() {
							rw.WriteHeader(http.StatusServiceUnavailable)
						}
					})
					return containertest.Process{Runs: containertest.Forever, Dial: serve(handler)}
				}
				w := newWorld(t, program)
				stop := w.run()
				w.putObject(newPod("a", func(p *corev1.Pod) {
					p.Spec.Containers[0].ReadinessProbe = &corev1.Probe{
						ProbeHandler:  corev1.ProbeHandler{HTTPGet: &corev1.HTTPGetAction{Port: intstr.FromInt32(8080)}},
						PeriodSeconds: 10, TimeoutSeconds: 1, FailureThreshold: 3, SuccessThreshold: 1,
					}
				}))
				advance(time.Minute)
				stop()
				if !w.get("a").Status.ContainerStatuses[0].Ready {
					t.Fatal("not ready although the probe succeeds")
				}

				failing.Store(true)
				if tt.recordLost {
					w.driver = containertest.New(program)
					w.driver.SetClock(w.now)
				}
				w.setLeaderDown(true) // so that the stored status is still that of the first run
				defer w.run()()
				advance(time.Second)
				w.setLeaderDown(false)
				advance(5 * time.Second)

				status := w.get("a").Status.ContainerStatuses[0]
				if status.State.Running == nil || status.Ready != tt.wantReady {
					t.Errorf("state %+v, ready %t; want running and ready %t", status.State, status.Ready, tt.wantReady)
				}
			})
		})
	}
}

func TestLivenessFailureRestartsContainer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, func(spec container.Spec) containertest.Process {
			return containertest.Process{Runs: containertest.Forever, Exec: func(context.Context, container.ExecSpec) (int, error) {
				if spec.ID.Attempt == 0 {
					return 1, nil
				}
				return 0, nil
			}}
		})
		defer w.run()()
		w.putObject(newPod("a", func(p *corev1.Pod) {
			p.Spec.Containers[0].LivenessProbe = &corev1.Probe{
				ProbeHandler:  corev1.ProbeHandler{Exec: &corev1.ExecAction{Command: []string{"check"}}},
				PeriodSeconds: 1, TimeoutSeconds: 1, FailureThreshold: 3,
			}
		}))
		advance(10 * time.Second)
		s := w.get("a").Status.ContainerStatuses[0]
		if s.RestartCount != 1 || s.State.Running == nil {
			t.Fatalf("%d restarts, state %+v; want 1 restart and running", s.RestartCount, s.State)
		}
		advance(time.Hour)
		if got := w.get("a").Status.ContainerStatuses[0].RestartCount; got != 1 {
			t.Errorf("got %d restarts after a healthy hour, want 1", got)
		}
	})
}

func TestStartupProbeThresholdOneWaitsFullPeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begin := time.Now()
		w := newWorld(t, func(container.Spec) containertest.Process {
			return containertest.Process{Runs: containertest.Forever, Exec: func(context.Context, container.ExecSpec) (int, error) {
				if time.Since(begin) < 4*time.Second {
					return 1, nil // still starting
				}
				return 0, nil
			}}
		})
		defer w.run()()
		w.putObject(newPod("a", func(p *corev1.Pod) {
			p.Spec.Containers[0].StartupProbe = &corev1.Probe{
				ProbeHandler:  corev1.ProbeHandler{Exec: &corev1.ExecAction{Command: []string{"up?"}}},
				PeriodSeconds: 10, TimeoutSeconds: 1, FailureThreshold: 1,
			}
		}))
		advance(7 * time.Second)
		if s := w.get("a").Status.ContainerStatuses[0]; s.RestartCount != 0 || !s.Ready {
			t.Errorf("%d restarts, ready %t; want 0, and ready before the period ends", s.RestartCount, s.Ready)
		}
	})
}
