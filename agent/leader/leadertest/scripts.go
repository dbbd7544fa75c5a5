package leadertest

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// step is the status of a Pod's only container for a period of time.
type step struct {
	duration time.Duration // 0 means forever
	set      func(*corev1.ContainerStatus)
	ready    bool
	pulled   bool
	init     bool            // set applies to the init container
	phase    corev1.PodPhase // if empty, Pending or Running
}

func running(duration time.Duration, restarts int32, ready bool) step {
	return step{duration: duration, ready: ready, pulled: true, set: func(s *corev1.ContainerStatus) {
		s.RestartCount = restarts
		s.Ready = ready
		s.State = corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}
	}}
}

func crashed(duration time.Duration, restarts int32) step {
	return step{duration: duration, pulled: true, set: func(s *corev1.ContainerStatus) {
		s.RestartCount = restarts
		s.Ready = false
		s.State = corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "CrashLoopBackOff", Message: "restarting"}}
		s.LastTerminationState.Terminated = &corev1.ContainerStateTerminated{ExitCode: 1, Reason: "Error", Message: "cannot open the database\ngiving up\n"}
	}}
}

// initFailing returns the steps of a Pod whose init container fails until the given time after its
// start.
func initFailing(until time.Duration) []step {
	var out []step
	for i, at := int32(0), time.Duration(0); at < until; i++ {
		s := crashed(min(300*time.Millisecond<<(2*i), until-at, 5*time.Minute), i)
		s.init = true
		s.pulled = false
		out = append(out, s)
		at += s.duration
	}
	done := exited(0)
	done.init = true
	done.phase = ""
	done.duration = 100 * time.Millisecond
	return append(out, done, running(0, 0, true))
}

// exited is the step of a Pod whose container has exited and is not restarted.
func exited(exit int32) step {
	s := step{phase: corev1.PodSucceeded, set: func(s *corev1.ContainerStatus) {
		s.Ready = false
		s.State = corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: exit, Reason: "Completed"}}
	}}
	if exit != 0 {
		s.phase = corev1.PodFailed
	}
	return s
}

// restarted is the step of a container that runs again after an exit that was not reported.
func restarted(duration time.Duration, restarts int32) step {
	s := running(duration, restarts, true)
	run := s.set
	s.set = func(c *corev1.ContainerStatus) {
		run(c)
		c.LastTerminationState.Terminated = &corev1.ContainerStateTerminated{ExitCode: 1, Reason: "Error"}
	}
	return s
}

func waiting(duration time.Duration, reason, message string) step {
	return step{duration: duration, set: func(s *corev1.ContainerStatus) {
		s.State = corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: reason, Message: message}}
	}}
}

// scripts maps image tags to the behavior of their Pods.
var scripts = map[string]func() []step{
	"crash": func() []step { return crashLoop(200*time.Millisecond, false, 12) },
	// Crashes after a minute of being ready.
	"minute": func() []step { return crashLoop(time.Minute, true, 12) },
	// Is ready, but exits almost immediately.
	"exits": func() []step { return crashLoop(50*time.Millisecond, true, 12) },
	// Is ready and exits, but its first exit is reported only after eleven seconds.
	"unreported": func() []step {
		steps := crashLoop(50*time.Millisecond, true, 12)
		steps[0].duration = 11 * time.Second
		return steps
	},
	// Exits every two seconds and restarts before the exit is reported.
	"blinks": func() []step {
		out := []step{running(2*time.Second, 0, true)}
		for i := range int32(5) {
			out = append(out, restarted(2*time.Second, i+1))
		}
		return out
	},
	// "fails-late" crashes if started after the first hour of the test. "fails-early" crashes if started in
	// the first minute.
	"fails-late":  func() []step { return crashIf(time.Now().UTC().Hour() > 0) },
	"fails-early": func() []step { return crashIf(time.Now().UTC().Minute() == 0) },
	// Crashes three times and then runs.
	"late": func() []step { return append(crashLoop(200*time.Millisecond, false, 3), running(0, 3, true)) },
	// The init container fails for 40 seconds, or for a day.
	"waits":   func() []step { return initFailing(40 * time.Second) },
	"waiting": func() []step { return initFailing(24 * time.Hour) },
	"missing": func() []step {
		const text = "pull image web:missing: registry docker.io: 404 image or tag not found"
		return []step{waiting(2*time.Second, "ErrImagePull", text), waiting(0, "ImagePullBackOff", text)}
	},
	"misspelt": func() []step {
		const text = "exec: slep: executable file not found in $PATH"
		return []step{waiting(2*time.Second, "RunContainerError", text), waiting(0, object.ReasonStartError, text)}
	},
	// Fails permanently, like a Pod that exceeds its disk limit.
	"failed": func() []step {
		return []step{{phase: corev1.PodFailed, set: func(*corev1.ContainerStatus) {}}}
	},
	// Run to completion, for Jobs.
	"works":  func() []step { return []step{running(5*time.Second, 0, true), exited(0)} },
	"breaks": func() []step { return []step{running(time.Second, 0, true), exited(3)} },
	"away": func() []step {
		return []step{waiting(0, "RegistryUnavailable", "pull image web:away: registry docker.io: connection refused")}
	},
	"sick": func() []step { return []step{running(0, 0, false)} },
	"flaps": func() []step {
		var out []step
		for range 2000 {
			out = append(out, running(3*time.Second, 0, false), running(time.Second, 0, true))
		}
		return out
	},
}

// crashLoop returns the steps of a container that exits repeatedly, with growing backoff.
func crashLoop(runs time.Duration, ready bool, times int32) []step {
	var out []step
	for i := range times {
		out = append(out, running(runs, i, ready), crashed(min(300*time.Millisecond<<(2*i), 5*time.Minute), i))
	}
	return out
}

func crashIf(bad bool) []step {
	if bad {
		return crashLoop(200*time.Millisecond, false, 12)
	}
	return []step{running(0, 0, true)}
}

func scriptOf(p *corev1.Pod) func() []step {
	_, tag, _ := strings.Cut(p.Spec.Containers[0].Image, ":")
	return scripts[tag]
}

func hasScript(p *corev1.Pod) bool { return scriptOf(p) != nil && p.DeletionTimestamp == nil }

// runScript writes the status for each step of a Pod's script, until the Pod is terminating.
func (w *World) runScript(ctx context.Context, key state.Key, first *corev1.Pod) {
	wait(ctx, 100*time.Millisecond)
	for _, current := range scriptOf(first)() {
		for {
			row, ok := w.Store.Get(key)
			if !ok || ctx.Err() != nil || row.UID != string(first.UID) {
				return
			}
			p, err := object.Decode[corev1.Pod](row)
			if err != nil || p.DeletionTimestamp != nil {
				return
			}
			current.apply(p)
			op, err := object.Put(p, row.Version)
			if err != nil {
				w.T.Error(err)
				return
			}
			if _, err := w.Commit(ctx, &logv1.Txn{Ops: []*logv1.Op{op}}); err == nil {
				break
			}
		}
		if current.duration == 0 {
			return
		}
		wait(ctx, current.duration)
	}
}

func (s step) apply(p *corev1.Pod) {
	if len(p.Status.ContainerStatuses) == 0 {
		p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: p.Spec.Containers[0].Name, Image: p.Spec.Containers[0].Image}}
	}
	if s.init {
		if len(p.Status.InitContainerStatuses) == 0 {
			p.Status.InitContainerStatuses = []corev1.ContainerStatus{{Name: "wait-for-db"}}
		}
		s.set(&p.Status.InitContainerStatuses[0])
	} else {
		s.set(&p.Status.ContainerStatuses[0])
	}
	p.Status.Phase = corev1.PodPending
	if s.pulled {
		p.Status.Phase = corev1.PodRunning
	}
	p.Status.Phase = cmp.Or(s.phase, p.Status.Phase)
	c := corev1.PodCondition{Type: corev1.PodReady, Status: corev1.ConditionFalse, Message: "container main is not ready: GET /healthz: 503\nbusy", LastTransitionTime: controller.Stamp(time.Now())}
	if s.ready {
		c.Status = corev1.ConditionTrue
		c.Message = ""
	}
	p.Status.Conditions = append(slices.DeleteFunc(p.Status.Conditions, func(c corev1.PodCondition) bool { return c.Type == corev1.PodReady }), c)
}

// CrashLoopStatus returns the status of a container that is backing off after a crash.
func CrashLoopStatus(restarts int32) corev1.ContainerStatus {
	status := corev1.ContainerStatus{Name: "main"}
	crashed(0, restarts).set(&status)
	return status
}
