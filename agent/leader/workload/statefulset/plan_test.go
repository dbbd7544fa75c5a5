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

// have reads Pods: "0:v1 1:v1-unready 2:v2-stopping", each with any of the words below.
func have(text string) map[int]*cache.Pod {
	out := map[int]*cache.Pod{}
	for _, one := range strings.Fields(text) {
		var ordinal int
		var rest string
		if _, err := fmt.Sscanf(one, "%d:%s", &ordinal, &rest); err != nil {
			panic(one)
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
				p.Ready, p.Problem = false, &core.PodProblem{Severity: core.NotReady}
			case "stopping":
				p.Ready, p.Deleting = false, true
			case "ended":
				p.Ready, p.Phase = false, corev1.PodSucceeded
			case "refused":
				p.Ready, p.Phase, p.CreatedAt = false, corev1.PodFailed, noon.Add(-time.Second)
			case "evicted":
				p.Evicted = "its node is drained"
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

func told(d step) string {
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
	next := with(func(w *strategy) { w.update, w.stable = "v2", "v1" }) // v1 was healthy, v2 is on trial
	two := with(func(w *strategy) { w.update, w.stable, w.unavailable = "v2", "v1", 2 })
	mended := with(func(w *strategy) { w.update, w.proven = "v2", nil }) // neither ever was
	for _, c := range []struct {
		name string
		w    strategy
		have string
		want string
	}{
		{"the first Pod is made first", three, "", "+0:v1"},
		{"the next one waits", three, "0:v1-starting", ""},
		{"until the one before is ready", three, "0:v1", "+1:v1"},
		{"and has been for as long as it has to", with(func(w *strategy) { w.minReady = 10 * time.Second }), "0:v1-fresh", ""},
		{"all at once", with(func(w *strategy) { w.parallel = true }), "", "+0:v1 +1:v1 +2:v1"},
		{"from another ordinal", with(func(w *strategy) { w.start = 5 }), "5:v1", "+6:v1"},
		{"all are there", three, "0:v1 1:v1 2:v1", ""},

		{"the last goes first", with(func(w *strategy) { w.replicas = 1 }), "0:v1 1:v1 2:v1", "-2"},
		{"and the one before it only then", with(func(w *strategy) { w.replicas = 1 }), "0:v1 1:v1 2:v1-stopping", ""},
		{"none goes while one that stays is down", with(func(w *strategy) { w.replicas = 2 }), "0:v1-unready 1:v1 2:v1", ""},
		{"all go at once", with(func(w *strategy) { w.replicas, w.parallel = 1, true }), "0:v1 1:v1 2:v1", "-2 -1"},
		{"none are wanted", with(func(w *strategy) { w.replicas = 0 }), "0:v1-unready 1:v1", "-1"},

		{"one that stops has its ordinal", three, "0:v1 1:v1-stopping 2:v1", ""},
		{"one that is gone is made again", three, "0:v1 2:v1", "+1:v1"},
		{"one that ended well is made again, too", three, "0:v1 1:v1-ended 2:v1", "-1"},
		{"one that its node refuses is not made again at once", three, "0:v1 1:v1-refused 2:v1", ""},
		{"and later each time", with(func(w *strategy) { w.stays = map[int]time.Duration{1: 2 * time.Hour} }), "0:v1 1:v1-ended 2:v1", ""},

		{"the last is replaced first", next, "0:v1 1:v1 2:v1", "-2"},
		{"by the new version", next, "0:v1 1:v1", "+2:v2"},
		{"a bad version stops there", next, "0:v1 1:v1 2:v2-unready", ""},
		{"a good one goes on", next, "0:v1 1:v1 2:v2", "-1"},
		{"one that is not ready goes first", next, "0:v1-unready 1:v1 2:v1", "-0"},
		{"what is lost while a new version was asked for is made of that", next, "1:v1 2:v1", "+0:v2"},
		{"what is lost meanwhile comes back as it was", next, "1:v1 2:v2-unready", "+0:v1"},
		{"the right version goes on from the bad one's Pod", next, "0:v1 1:v1 2:bad-unready", "-2"},
		{"though another is down", next, "0:v1 1:v1-unready 2:bad-unready", "-2"},
		{"a set that began with a bad version is mended", mended, "0:bad-unready", "-0"},
		{"two that are broken are mended one by one", next, "0:v1-unready 1:v1-unready 2:v1", "-0"},
		{"by the new version, too", next, "1:v1-unready 2:v1", "+0:v2"},
		{"the second when the first is there", next, "0:v2-starting 1:v1-unready 2:v1", ""},
		{"and then the rest", next, "0:v2 1:v1-unready 2:v1", "-1"},
		{"what was turned off comes back as the new version", next, "", "+0:v2"},
		{"two at a time", two, "0:v1 1:v1 2:v2", "-1 -0"},
		{"but the first alone", two, "0:v1 1:v1 2:v1", "-2"},
		{"as long as a third one is not down", two, "0:v1 1:v2-starting 2:v2", "-0"},
		{"a version that runs nowhere is not begun again", next, "", "+0:v2"},
		{"nor for the next Pod", next, "0:v2", "+1:v2"},
		{"a partition holds the first ones", with(func(w *strategy) { w.update, w.stable, w.partition = "v2", "v1", 2 }), "0:v1 1:v1 2:v2", ""},
		{"and makes them again as they were", with(func(w *strategy) { w.update, w.stable, w.partition = "v2", "v1", 2 }), "0:v1 2:v2", "+1:v1"},
		{"a person replaces them", with(func(w *strategy) { w.update, w.stable, w.onDelete = "v2", "v1", true }), "0:v1 1:v1 2:v1", ""},
		{"and gets the new version", with(func(w *strategy) { w.update, w.stable, w.onDelete = "v2", "v1", true }), "0:v1 2:v1", "+1:v2"},

		{"one leaves its node", three, "0:v1-evicted 1:v1-evicted 2:v1", "-0"},
		{"the next one when that is there again", three, "0:v1-starting 1:v1-evicted 2:v1", ""},
		{"what is down by itself holds up no drain", three, "0:v1-unready 1:v1-evicted 2:v1", "-1"},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := told(c.w.Plan(have(c.have), noon)); got != c.want {
				t.Errorf("of %q: %q, want %q", c.have, got, c.want)
			}
		})
	}
}

// states are what a Pod may be like.
var states = []string{"", "v1", "v2", "v1-starting", "v2-unready", "bad-unready", "v1-stopping", "v1-ended", "v1-refused", "v1-evicted"}

// eachState calls do with the Pods of three ordinals in all their states.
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

// Whatever there is, a good version gets everywhere, and then there is nothing left to do.
func TestAGoodVersionGetsEverywhere(t *testing.T) {
	for i := range 4 {
		eachState(func(text string) {
			w := strategy{replicas: 3, parallel: i%2 == 1, unavailable: i / 2 * 2, update: "v2", stable: "v1", proven: map[string]bool{"v1": true}}
			pods, now, steps := have(text), noon, 0
			for ; steps < 40; steps++ {
				now = now.Add(time.Minute)
				d := w.Plan(pods, now)
				if len(d.create)+len(d.remove) == 0 && !slices.ContainsFunc([]int{0, 1, 2}, func(i int) bool { return pods[i] == nil || !pods[i].Ready }) {
					break
				}
				for ordinal, p := range pods { // what is on its way gets there
					if p.Deleting {
						delete(pods, ordinal)
					} else if p.Active() {
						p.Ready, p.Problem, p.Since = true, nil, now
					}
				}
				for _, r := range d.remove {
					r.pod.Ready, r.pod.Deleting = false, true
				}
				for _, c := range d.create {
					pods[c.ordinal] = have(fmt.Sprintf("%d:%s-starting", c.ordinal, c.revision))[c.ordinal]
				}
			}
			for ordinal := range 3 {
				if p := pods[ordinal]; steps == 40 || p == nil || revisionOf(p) != "v2" {
					t.Errorf("of %q: after %d steps ordinal %d is %+v", text, steps, ordinal, p)
					return
				}
			}
		})
	}
}

// Whatever there is, no Pod is made for an ordinal that has one.
func TestNoOrdinalEverGetsASecondPod(t *testing.T) {
	for _, parallel := range []bool{false, true} {
		eachState(func(text string) {
			w := strategy{replicas: 3, parallel: parallel, update: "v2", stable: "v1", proven: map[string]bool{"v1": true}}
			pods := have(text)
			d := w.Plan(pods, noon)
			var made []int
			for _, c := range d.create {
				if pods[c.ordinal] != nil || slices.Contains(made, c.ordinal) {
					t.Errorf("of %q: a second Pod of ordinal %d", text, c.ordinal)
				}
				made = append(made, c.ordinal)
			}
		})
	}
}
