package node

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/node/imagepull"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/container/containertest"
)

// lastTermination returns the most recent terminated state of the named container.
func lastTermination(t *testing.T, pod *corev1.Pod, name string) *corev1.ContainerStateTerminated {
	t.Helper()
	for _, s := range append(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses...) {
		if s.Name == name && s.State.Terminated != nil {
			return s.State.Terminated
		}
		if s.Name == name && s.LastTerminationState.Terminated != nil {
			return s.LastTerminationState.Terminated
		}
	}
	t.Fatalf("%s has not terminated: %+v", name, pod.Status)
	return nil
}

func TestTerminationMessage(t *testing.T) {
	lines := func(n int, text string) (out []container.LogLine) {
		for i := range n {
			out = append(out, container.LogLine{Text: fmt.Appendf(nil, "%s %d", text, i)})
		}
		return out
	}
	synctest.Test(t, func(t *testing.T) {
		w, _ := scriptedWorld(t, map[string]containertest.Process{
			"message": {Code: 1, Message: "the disk is full\n", Output: lines(3, "unheard")},
			"mute":    {Code: 2, Output: lines(100, "line")},
			"chatty":  {Code: 3, Output: lines(100, strings.Repeat("x", 100))},
			"content": {Code: 0, Output: lines(3, "fine")},
			"plain":   {Code: 4, Output: lines(15, "unheard")},
			"killed":  {Code: 137, OOMKilled: true},
		})
		stop := w.run()
		w.putObject(newPod("a", func(p *corev1.Pod) {
			p.Spec.RestartPolicy = corev1.RestartPolicyNever
			p.Spec.Containers = nil
			for _, name := range []string{"message", "mute", "chatty", "content", "plain", "killed"} {
				c := corev1.Container{Name: name, Image: "web", TerminationMessagePolicy: corev1.TerminationMessageFallbackToLogsOnError}
				if name == "plain" {
					c.TerminationMessagePolicy = ""
				}
				p.Spec.Containers = append(p.Spec.Containers, c)
			}
		}))
		advance(time.Second)
		first := w.get("a")
		for name, want := range map[string]string{"message": "the disk is full", "content": "", "plain": "unheard 5\nunheard 6\nunheard 7\nunheard 8\nunheard 9\nunheard 10\nunheard 11\nunheard 12\nunheard 13\nunheard 14", "killed": "killed for exceeding its memory limit"} {
			if got := lastTermination(t, first, name).Message; got != want {
				t.Errorf("%s: message = %q, want %q", name, got, want)
			}
		}
		if got := lastTermination(t, first, "mute").Message; !strings.HasPrefix(got, "line 20\n") || !strings.HasSuffix(got, "\nline 99") {
			t.Errorf("mute: message = %q, want the last 80 lines", got)
		}
		if got := lastTermination(t, first, "chatty").Message; len(got) > maxLogBytes || !strings.HasSuffix(got, "x 99") {
			t.Errorf("chatty: message has %d bytes, want the last %d", len(got), maxLogBytes)
		}
		stop()
		defer w.run()() // the next agent reports the same message
		advance(time.Second)
		if got, want := lastTermination(t, w.get("a"), "mute").Message, lastTermination(t, first, "mute").Message; got != want {
			t.Errorf("message after agent restart = %q, want %q", got, want)
		}
	})
}

func TestTerminationMessageTotalLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, func(container.Spec) containertest.Process {
			return containertest.Process{Code: 1, Message: strings.Repeat("x", 9000)}
		})
		defer w.run()()
		w.putObject(newPod("a", func(p *corev1.Pod) {
			p.Spec.RestartPolicy = corev1.RestartPolicyNever
			p.Spec.Containers = nil
			for i := range 24 {
				p.Spec.Containers = append(p.Spec.Containers, corev1.Container{Name: fmt.Sprint("c", i), Image: "web"})
			}
		}))
		w.putObject(newPod("b", func(p *corev1.Pod) { p.Spec.RestartPolicy = corev1.RestartPolicyNever }))
		advance(time.Second)
		total := 0
		for _, s := range w.get("a").Status.ContainerStatuses {
			total += len(s.State.Terminated.Message)
		}
		if total != maxPodMessageBytes {
			t.Errorf("messages of 24 containers total %d bytes, want %d", total, maxPodMessageBytes)
		}
		if got := len(lastTermination(t, w.get("b"), "c").Message); got != container.MaxMessage {
			t.Errorf("message of a single container has %d bytes, want %d", got, container.MaxMessage)
		}
	})
}

func TestRestarts(t *testing.T) {
	always := corev1.ContainerRestartPolicyAlways
	onFailure := corev1.ContainerRestartPolicyOnFailure
	never := corev1.ContainerRestartPolicyNever
	in := corev1.ContainerRestartRuleOnExitCodesOpIn
	notIn := corev1.ContainerRestartRuleOnExitCodesOpNotIn
	rule := func(op corev1.ContainerRestartRuleOnExitCodesOperator, codes ...int32) []corev1.ContainerRestartRule {
		return []corev1.ContainerRestartRule{{
			Action: corev1.ContainerRestartRuleActionRestart, ExitCodes: &corev1.ContainerRestartRuleOnExitCodes{Operator: op, Values: codes},
		}}
	}
	tests := map[string]struct {
		pod    corev1.RestartPolicy
		own    *corev1.ContainerRestartPolicy
		rules  []corev1.ContainerRestartRule
		isInit bool // an init container
		stale  bool
		want   string // which of the exit codes 0, 1, 42 and -1 cause a restart
	}{
		"pod policy Always":                 {pod: "Always", want: "0 1 42 -1"},
		"pod policy OnFailure":              {pod: "OnFailure", want: "1 42 -1"},
		"pod policy Never":                  {pod: "Never"},
		"container policy Never":            {pod: "Always", own: &never},
		"container policy OnFailure":        {pod: "Never", own: &onFailure, want: "1 42 -1"},
		"container policy Always":           {pod: "Never", own: &always, want: "0 1 42 -1"},
		"a rule on top of Never":            {pod: "Never", own: &never, rules: rule(in, 42), want: "42"},
		"NotIn rule":                        {pod: "Never", own: &never, rules: rule(notIn, 0, 1), want: "42 -1"},
		"rule for 255 matches unknown code": {pod: "Never", own: &never, rules: rule(in, 255), want: "-1"},
		"rules only add restarts":           {pod: "Always", own: &onFailure, rules: rule(in, 42), want: "1 42 -1"},
		"two rules":                         {pod: "Never", own: &never, rules: append(rule(in, 1), rule(in, 42)...), want: "1 42"},
		"init, pod policy Always":           {pod: "Always", isInit: true, want: "1 42 -1"},
		"init, pod policy Never":            {pod: "Never", isInit: true},
		"init, container policy Never":      {pod: "Always", own: &never, isInit: true},
		"init, container policy OnFailure":  {pod: "Never", own: &onFailure, isInit: true, want: "1 42 -1"},
		"sidecar":                           {pod: "Never", own: &always, isInit: true, want: "0 1 42 -1"},
		"init, lost sandbox":                {pod: "OnFailure", isInit: true, stale: true, want: "0 1 42 -1"},
		"init, lost sandbox, Never":         {pod: "Never", isInit: true, stale: true},
		"lost sandbox after success":        {pod: "OnFailure", stale: true, want: "1 42 -1"},
	}
	for name, tt := range tests {
		pod := &corev1.Pod{Spec: corev1.PodSpec{RestartPolicy: tt.pod}}
		c := []corev1.Container{{Name: "c", RestartPolicy: tt.own, RestartPolicyRules: tt.rules}}
		pod.Spec.Containers = c
		if tt.isInit {
			pod.Spec.InitContainers = c
			pod.Spec.Containers = nil
		}
		var got []string
		for _, code := range []int{0, 1, 42, -1} {
			if containerspec.Restarts(pod, containerspec.Members(pod)[0], container.Status{State: container.Exited, ExitCode: code, Stale: tt.stale}) {
				got = append(got, fmt.Sprint(code))
			}
		}
		if got := strings.Join(got, " "); got != tt.want {
			t.Errorf("%s: restarted after %q, want %q", name, got, tt.want)
		}
	}
}

func TestPodFinishesWithContainerPolicyNever(t *testing.T) {
	never := corev1.ContainerRestartPolicyNever
	synctest.Test(t, func(t *testing.T) {
		for code, want := range map[int]corev1.PodPhase{0: corev1.PodSucceeded, 1: corev1.PodFailed} {
			w, _ := scriptedWorld(t, map[string]containertest.Process{"c": runsFor(1, code)})
			stop := w.run()
			w.putObject(newPod("a", func(p *corev1.Pod) { p.Spec.Containers[0].RestartPolicy = &never })) // the Pod's policy is Always
			advance(10 * time.Second)
			if got := w.get("a").Status.Phase; got != want {
				t.Errorf("exit code %d: phase %q, want %q", code, got, want)
			}
			stop()
		}
	})
}

func TestInitContainersRerunInNewSandbox(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, policy := range []corev1.RestartPolicy{corev1.RestartPolicyAlways, corev1.RestartPolicyNever} {
			w, d := scriptedWorld(t, map[string]containertest.Process{"one": runsFor(3, 0)})
			stop := w.run()
			w.putObject(newPod("a", withInit("one"), func(p *corev1.Pod) { p.Spec.RestartPolicy = policy }))
			advance(10 * time.Second)
			stop()
			w.driver.Reboot() // power loss
			stop = w.run()
			advance(2 * time.Second)
			pod := w.get("a")
			want := "one starts at 0s, c starts at 3s"
			if policy == corev1.RestartPolicyAlways {
				if pod.Status.Phase != corev1.PodPending || pod.Status.ContainerStatuses[0].State.Waiting.Reason != "PodInitializing" {
					t.Errorf("phase %q, app %+v; want it to wait", pod.Status.Phase, pod.Status.ContainerStatuses[0].State)
				}
				want += ", one starts at 10s, c starts at 13s"
			} else if pod.Status.Phase != corev1.PodFailed {
				t.Errorf("Never: phase %q, want Failed", pod.Status.Phase)
			}
			advance(10 * time.Second)
			if got := d.read(); got != want {
				t.Errorf("%s: got  %s\nwant %s", policy, got, want)
			}
			stop()
		}
	})
}

func TestFailedInitContainerFailsPod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, d := scriptedWorld(t, map[string]containertest.Process{
			"one": runsFor(2, 3), "side": {Runs: containertest.Forever, TermTime: 4 * time.Second},
		})
		defer w.run()()
		w.putObject(newPod("a", withInit("side", "one"), func(p *corev1.Pod) { p.Spec.RestartPolicy = corev1.RestartPolicyNever }))
		advance(4 * time.Second)
		if len(w.running("a")) != 1 {
			t.Error("the sidecar was killed without a grace period")
		}
		advance(4 * time.Second)
		if got := w.get("a").Status.Phase; got != corev1.PodFailed || len(w.running("a")) > 0 || strings.Contains(d.read(), "c starts") {
			t.Errorf("phase %q, %d running, timeline %s; want Failed, with the app never started", got, len(w.running("a")), d.read())
		}
	})
}

func TestImagesPrefetchedDuringInit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, d := scriptedWorld(t, map[string]containertest.Process{"one": runsFor(5, 0)})
		requests := map[string]int{}
		w.ensure = func(req imagepull.Request) error {
			w.mu.Lock()
			requests[req.Reference]++
			w.mu.Unlock()
			time.Sleep(4 * time.Second)
			return nil
		}
		defer w.run()()
		w.putObject(newPod("a", withInit("one"), func(p *corev1.Pod) { p.Spec.Containers[0].Image = "app" }))
		advance(time.Second)
		if s := w.get("a").Status.ContainerStatuses[0].State.Waiting; s == nil || s.Reason != "PodInitializing" {
			t.Errorf("app container state = %+v, want PodInitializing", w.get("a").Status.ContainerStatuses[0].State)
		}
		advance(19 * time.Second)
		if got, want := d.read(), "one starts at 4s, c starts at 9s"; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
		if requests["web"] != 1 || requests["app"] != 1 {
			t.Errorf("image requests = %v, want one per image", requests)
		}
	})
}

// slowHook returns a preStop hook that takes the given time and counts its starts and completions.
func slowHook(takes time.Duration, starts, finishes *int) func(context.Context, container.ExecSpec) (int, error) {
	return func(ctx context.Context, _ container.ExecSpec) (int, error) {
		*starts++
		select {
		case <-time.After(takes):
			*finishes++
			return 0, nil
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}
}

func TestAgentRestartDuringPreStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var starts, finishes int
		w, _ := scriptedWorld(t, map[string]containertest.Process{"c": {Runs: containertest.Forever, Exec: slowHook(10*time.Second, &starts, &finishes)}})
		stop := w.run()
		w.putObject(newPod("a", withHooks(nil, execHook("pre"))))
		advance(time.Second)
		w.delete("a", 30)
		advance(5 * time.Second)
		stop()
		advance(time.Second)
		if len(w.running("a")) != 1 {
			t.Error("the container was stopped before its preStop hook finished")
		}
		defer w.run()()
		advance(9 * time.Second)
		if len(w.running("a")) != 1 {
			t.Error("the next agent did not wait for preStop")
		}
		advance(2 * time.Second)
		if len(w.running("a")) > 0 || starts != 2 || finishes != 1 || w.get("a") != nil {
			t.Errorf("%d running, preStop started %d times and finished %d times, Pod %v; want 0, 2, 1, nil", len(w.running("a")), starts, finishes, w.get("a"))
		}
	})
}

func TestFinishedPreStopIsNotRerun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var starts, finishes int
		w, _ := scriptedWorld(t, map[string]containertest.Process{
			"c": {Runs: containertest.Forever, IgnoresSIGTERM: true, Exec: slowHook(2*time.Second, &starts, &finishes)},
		})
		defer w.run()()
		w.putObject(newPod("a", withHooks(nil, execHook("pre"))))
		advance(time.Second)
		w.delete("a", 600)
		advance(10 * time.Second)
		w.delete("a", 3) // shorten the grace period
		advance(4 * time.Second)
		if starts != 1 || finishes != 1 || len(w.running("a")) > 0 {
			t.Errorf("preStop started %d times and finished %d times, %d running; want 1, 1, 0", starts, finishes, len(w.running("a")))
		}
	})
}

func TestZeroGracePeriodKillsImmediately(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var starts, finishes int
		w, _ := scriptedWorld(t, map[string]containertest.Process{
			"c": {Runs: containertest.Forever, TermTime: time.Second, Exec: slowHook(time.Second, &starts, &finishes)},
		})
		defer w.run()()
		w.putObject(newPod("a", withHooks(nil, execHook("pre"))))
		advance(time.Second)
		w.delete("a", 0)
		advance(100 * time.Millisecond)
		if starts != 0 || len(w.running("a")) > 0 {
			t.Errorf("preStop started %d times, %d running; want an immediate kill", starts, len(w.running("a")))
		}
	})
}

func TestLivenessProbeGracePeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, d := scriptedWorld(t, map[string]containertest.Process{"c": {Runs: containertest.Forever, IgnoresSIGTERM: true, Exec: func(_ context.Context, e container.ExecSpec) (int, error) {
			return len(e.Args) - 1, nil // "pre" succeeds, "alive? no" fails
		}}})
		defer w.run()()
		grace := int64(5)
		w.putObject(newPod("a", withHooks(nil, execHook("pre")), func(p *corev1.Pod) {
			p.Spec.Containers[0].LivenessProbe = &corev1.Probe{
				ProbeHandler:  corev1.ProbeHandler{Exec: &corev1.ExecAction{Command: []string{"alive?", "no"}}},
				PeriodSeconds: 1, FailureThreshold: 2, TerminationGracePeriodSeconds: &grace,
			}
		}))
		advance(10 * time.Second)
		lines := d.read()
		if runs := strings.Split(lines, "c starts at "); len(runs) != 3 || strings.Count(runs[1], "pre in c at 2s") != 1 || !strings.HasPrefix(runs[2], "7s") {
			t.Errorf("timeline = %s, want two attempts in 10s with preStop in between", lines)
		}
		if e := lastTermination(t, w.get("a"), "c"); e.ExitCode != 137 || e.FinishedAt.Sub(e.StartedAt.Time) > 8*time.Second {
			t.Errorf("terminated state = %+v, want a kill after the probe's 5s grace period", e)
		}
	})
}

// A container that always exits immediately must not accumulate resources.
func TestCrashLoopResourcesAreBounded(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("too slow under the race detector")
	}
	synctest.Test(t, func(t *testing.T) {
		w, d := scriptedWorld(t, map[string]containertest.Process{"c": runsFor(0, 1), "one": runsFor(0, 0)})
		defer w.run()()
		w.putObject(newPod("a", withInit("one")))
		peak := 0
		for range 24 {
			advance(time.Hour)
			list, err := w.driver.List(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			peak = max(peak, len(list))
		}
		if n := strings.Count(d.read(), "c starts"); n < 24*11 || n > 24*12+10 {
			t.Errorf("started %d times in a day, want every five minutes", n)
		}
		if peak > 4 {
			t.Errorf("up to %d containers were kept, want the init container and at most three attempts", peak)
		}
		if n := strings.Count(d.read(), "one starts"); n != 1 {
			t.Errorf("the init container started %d times, want 1", n)
		}
	})
}
