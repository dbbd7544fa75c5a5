package statefulset

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
)

var noon = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)

// parsePods builds Pods from text such as "0:v1 1:v1-unready 2:v2-stopping". Each revision may be
// followed by any of the modifiers below.
func parsePods(text string) map[int]*cache.Pod {
	out := map[int]*cache.Pod{}
	for _, field := range strings.Fields(text) {
		var ordinal int
		var rest string
		if _, err := fmt.Sscanf(field, "%d:%s", &ordinal, &rest); err != nil {
			panic(field)
		}
		words := strings.Split(rest, "-")
		p := &cache.Pod{
			Key: state.Key{Kind: "Pod", Name: fmt.Sprint("db-", ordinal)}, Node: "n1", Phase: corev1.PodRunning, Ready: true, Probed: true,
			Since: noon.Add(-time.Hour), CreatedAt: noon.Add(-time.Hour),
		}
		p.Labels = map[string]string{appsv1.ControllerRevisionHashLabelKey: words[0]}
		for _, w := range words[1:] {
			switch w {
			case "starting":
				p.Ready = false
			case "unready":
				p.Ready = false
				p.Problem = &core.PodProblem{Severity: core.NotReady}
			case "stopping":
				p.Ready = false
				p.Deleting = true
			case "ended":
				p.Ready = false
				p.Phase = corev1.PodSucceeded
			case "refused":
				p.Ready = false
				p.Phase = corev1.PodFailed
				p.CreatedAt = noon.Add(-time.Second)
			case "evicted":
				p.Evicted = "its node is being drained"
			case "fresh":
				p.Since = noon.Add(-time.Second)
			default:
				panic(w)
			}
		}
		out[ordinal] = p
	}
	return out
}

func formatStep(d step) string {
	var out []string
	for _, c := range d.create {
		out = append(out, fmt.Sprintf("+%d:%s", c.ordinal, c.revision))
	}
	for _, r := range d.remove {
		out = append(out, "-"+strings.TrimPrefix(r.pod.Key.Name, "db-"))
	}
	return strings.Join(out, " ")
}

func TestPlan(t *testing.T) {
	three := strategy{replicas: 3, update: "v1", proven: map[string]bool{"v1": true}}
	with := func(change func(*strategy)) strategy {
		w := three
		change(&w)
		return w
	}
	next := with(func(w *strategy) {
		w.update = "v2"
		w.stable = "v1"
	}) // v1 was healthy, v2 is on trial
	two := with(func(w *strategy) {
		w.update = "v2"
		w.stable = "v1"
		w.unavailable = 2
	})
	unproven := with(func(w *strategy) {
		w.update = "v2"
		w.proven = nil
	}) // no revision was ever healthy
	for _, c := range []struct {
		name string
		w    strategy
		pods string
		want string
	}{
		{"creates the first Pod first", three, "", "+0:v1"},
		{"waits for a starting Pod", three, "0:v1-starting", ""},
		{"creates the next Pod once the previous one is ready", three, "0:v1", "+1:v1"},
		{"waits for minReadySeconds", with(func(w *strategy) { w.minReady = 10 * time.Second }), "0:v1-fresh", ""},
		{"parallel creation", with(func(w *strategy) { w.parallel = true }), "", "+0:v1 +1:v1 +2:v1"},
		{"custom start ordinal", with(func(w *strategy) { w.start = 5 }), "5:v1", "+6:v1"},
		{"no missing Pods", three, "0:v1 1:v1 2:v1", ""},

		{"removes the last Pod first", with(func(w *strategy) { w.replicas = 1 }), "0:v1 1:v1 2:v1", "-2"},
		{"waits for it before removing the next", with(func(w *strategy) { w.replicas = 1 }), "0:v1 1:v1 2:v1-stopping", ""},
		{"no scale-down while a remaining Pod is down", with(func(w *strategy) { w.replicas = 2 }), "0:v1-unready 1:v1 2:v1", ""},
		{"nor of an unready Pod", with(func(w *strategy) { w.replicas = 2 }), "0:v1-unready 1:v1 2:v1-unready", ""},
		{"unready Pod waits for lower surplus Pods", with(func(w *strategy) { w.replicas = 0 }), "0:v1-unready 1:v1-unready", ""},
		{"removes the only unready Pod", with(func(w *strategy) { w.replicas = 1 }), "0:v1 1:v1 2:v1-unready", "-2"},
		{"parallel removal of unready Pods", with(func(w *strategy) {
			w.replicas = 0
			w.parallel = true
		}), "0:v1-unready 1:v1-unready", "-1 -0"},
		{"parallel removal", with(func(w *strategy) {
			w.replicas = 1
			w.parallel = true
		}), "0:v1 1:v1 2:v1", "-2 -1"},
		{"scale to zero", with(func(w *strategy) { w.replicas = 0 }), "0:v1-unready 1:v1", "-1"},

		{"terminating Pod keeps its ordinal", three, "0:v1 1:v1-stopping 2:v1", ""},
		{"recreates a deleted Pod", three, "0:v1 2:v1", "+1:v1"},
		{"replaces a succeeded Pod", three, "0:v1 1:v1-ended 2:v1", "-1"},
		{"backs off after a rejected Pod", three, "0:v1 1:v1-refused 2:v1", ""},
		{"honors a longer backoff", with(func(w *strategy) { w.backoff = map[int]time.Duration{1: 2 * time.Hour} }), "0:v1 1:v1-ended 2:v1", ""},

		{"updates the last Pod first", next, "0:v1 1:v1 2:v1", "-2"},
		{"broken Pod is replaced with the new version", next, "0:v1 1:v1", "+2:v2"},
		{"bad version stops at the first Pod", next, "0:v1 1:v1 2:v2-unready", ""},
		{"healthy update continues", next, "0:v1 1:v1 2:v2", "-1"},
		{"updates an unready Pod first", next, "0:v1-unready 1:v1 2:v1", "-0"},
		{"lost Pod gets the new revision if no other is down", next, "1:v1 2:v1", "+0:v2"},
		{"lost Pod is recreated with the stable revision", next, "1:v1 2:v2-unready", "+0:v1"},
		{"fixed version replaces the bad Pod", next, "0:v1 1:v1 2:bad-unready", "-2"},
		{"fixed version replaces the bad Pod while another is down", next, "0:v1 1:v1-unready 2:bad-unready", "-2"},
		{"replaces a bad initial version", unproven, "0:bad-unready", "-0"},
		{"replaces two broken Pods one at a time", next, "0:v1-unready 1:v1-unready 2:v1", "-0"},
		{"first broken Pod gets the new version", next, "1:v1-unready 2:v1", "+0:v2"},
		{"second broken Pod waits for the first", next, "0:v2-starting 1:v1-unready 2:v1", ""},
		{"second broken Pod follows", next, "0:v2 1:v1-unready 2:v1", "-1"},
		{"scale-up from zero uses the new version", next, "", "+0:v2"},
		{"updates two at a time", two, "0:v1 1:v1 2:v2", "-1 -0"},
		{"updates the first Pod alone", two, "0:v1 1:v1 2:v1", "-2"},
		{"starting Pod counts against maxUnavailable", two, "0:v1 1:v2-starting 2:v2", "-0"},
		{"no fallback to a revision without Pods", next, "", "+0:v2"},
		{"no fallback for the next Pod either", next, "0:v2", "+1:v2"},
		{"partition keeps the first Pods", with(func(w *strategy) {
			w.update = "v2"
			w.stable = "v1"
			w.partition = 2
		}), "0:v1 1:v1 2:v2", ""},
		{"partition recreates them with the old revision", with(func(w *strategy) {
			w.update = "v2"
			w.stable = "v1"
			w.partition = 2
		}), "0:v1 2:v2", "+1:v1"},
		{"OnDelete replaces nothing", with(func(w *strategy) {
			w.update = "v2"
			w.stable = "v1"
			w.onDelete = true
		}), "0:v1 1:v1 2:v1", ""},
		{"OnDelete recreates with the new version", with(func(w *strategy) {
			w.update = "v2"
			w.stable = "v1"
			w.onDelete = true
		}), "0:v1 2:v1", "+1:v2"},

		{"evicts one Pod", three, "0:v1-evicted 1:v1-evicted 2:v1", "-0"},
		{"next eviction waits for the replacement", three, "0:v1-starting 1:v1-evicted 2:v1", ""},
		{"broken Pod does not block a drain", three, "0:v1-unready 1:v1-evicted 2:v1", "-1"},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := formatStep(c.w.Plan(parsePods(c.pods), noon)); got != c.want {
				t.Errorf("Plan(%q) = %q, want %q", c.pods, got, c.want)
			}
		})
	}
}

// states lists the possible states of a Pod.
var states = []string{"", "v1", "v2", "v1-starting", "v2-unready", "bad-unready", "v1-stopping", "v1-ended", "v1-refused", "v1-evicted"}

// eachState calls do with every combination of states for three ordinals.
func eachState(do func(text string)) {
	for i := range len(states) * len(states) * len(states) {
		var text []string
		for ordinal, n := range []int{i % len(states), i / len(states) % len(states), i / len(states) / len(states)} {
			if states[n] != "" {
				text = append(text, fmt.Sprintf("%d:%s", ordinal, states[n]))
			}
		}
		do(strings.Join(text, " "))
	}
}

// From any state, a good version reaches every Pod and the plan becomes empty.
func TestPlanConverges(t *testing.T) {
	for i := range 4 {
		eachState(func(text string) {
			w := strategy{replicas: 3, parallel: i%2 == 1, unavailable: i / 2 * 2, update: "v2", stable: "v1", proven: map[string]bool{"v1": true}}
			pods := parsePods(text)
			now := noon
			steps := 0
			for ; steps < 40; steps++ {
				now = now.Add(time.Minute)
				d := w.Plan(pods, now)
				if len(d.create)+len(d.remove) == 0 && !slices.ContainsFunc([]int{0, 1, 2}, func(i int) bool { return pods[i] == nil || !pods[i].Ready }) {
					break
				}
				for ordinal, p := range pods { // finish pending transitions
					if p.Deleting {
						delete(pods, ordinal)
					} else if p.Active() {
						p.Ready = true
						p.Problem = nil
						p.Since = now
					}
				}
				for _, r := range d.remove {
					r.pod.Ready = false
					r.pod.Deleting = true
				}
				for _, c := range d.create {
					pods[c.ordinal] = parsePods(fmt.Sprintf("%d:%s-starting", c.ordinal, c.revision))[c.ordinal]
				}
			}
			for ordinal := range 3 {
				if p := pods[ordinal]; steps == 40 || p == nil || revisionOf(p) != "v2" {
					t.Errorf("%q: after %d steps ordinal %d is %+v, want a Pod of v2", text, steps, ordinal, p)
					return
				}
			}
		})
	}
}

// From any state, no Pod is created for an ordinal that already has one.
func TestPlanNeverDuplicatesOrdinal(t *testing.T) {
	for _, parallel := range []bool{false, true} {
		eachState(func(text string) {
			w := strategy{replicas: 3, parallel: parallel, update: "v2", stable: "v1", proven: map[string]bool{"v1": true}}
			pods := parsePods(text)
			d := w.Plan(pods, noon)
			var created []int
			for _, c := range d.create {
				if pods[c.ordinal] != nil || slices.Contains(created, c.ordinal) {
					t.Errorf("%q: created a second Pod for ordinal %d", text, c.ordinal)
				}
				created = append(created, c.ordinal)
			}
		})
	}
}
