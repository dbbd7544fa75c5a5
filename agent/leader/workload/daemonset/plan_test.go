package daemonset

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

// have reads nodes with their Pods, the oldest first: "n1:v1 n2:v1+v2-starting n3(lost):v1 n4:".
func have(text string) []*site {
	var out []*site
	for _, one := range strings.Fields(text) {
		name, pods, _ := strings.Cut(one, ":")
		name, state, _ := strings.Cut(strings.TrimSuffix(name, ")"), "(")
		s := &site{node: name, wanted: state != "barred" && state != "tainted", keeps: state == "tainted", away: state == "lost" || state == "down", lost: state == "lost", gained: state == "gained"}
		for i, words := range strings.Split(pods, "+") {
			if words != "" {
				s.pods = append(s.pods, pod(name, i, words))
			}
		}
		out = append(out, s)
	}
	return out
}

func pod(node string, i int, text string) *cache.Pod {
	words := strings.Split(text, "-")
	p := &cache.Pod{
		Key: state.Key{Kind: "Pod", Name: fmt.Sprintf("%s/%d", node, i)}, Node: node, Phase: corev1.PodRunning, Ready: true, Probed: true,
		Since: noon.Add(-time.Hour), CreatedAt: noon.Add(-time.Hour), Number: 2,
	}
	p.Labels = map[string]string{appsv1.ControllerRevisionHashLabelKey: words[0]}
	for _, w := range words[1:] {
		switch w {
		case "starting":
			p.Ready = false
		case "broken":
			p.Ready, p.Problem = false, &core.PodProblem{Severity: core.Crashing}
		case "stopping":
			p.Ready, p.Deleting = false, true
		case "ended":
			p.Ready, p.Phase = false, corev1.PodSucceeded
		case "refused":
			p.Ready, p.Phase, p.CreatedAt = false, corev1.PodFailed, noon.Add(-time.Second)
		case "waiting":
			p.Ready, p.Node, p.Refused = false, "", "0/1 nodes fit"
		case "evicted":
			p.Evicted = "its node has a taint"
		case "fresh":
			p.Since = noon.Add(-time.Second)
		case "before":
			p.Number = 1
		default:
			panic(w)
		}
	}
	return p
}

func told(d step) string {
	var out []string
	for _, c := range d.create {
		out = append(out, "+"+c.node+":"+c.revision)
	}
	for _, r := range d.remove {
		name := strings.TrimSuffix(r.pod.Key.Name, "/0")
		if r.broken {
			name += "!"
		}
		out = append(out, "-"+name)
	}
	return strings.Join(out, " ")
}

func TestPlan(t *testing.T) {
	first := strategy{unavailable: 1, update: "v1", number: 1}
	with := func(change func(*strategy)) strategy {
		w := strategy{unavailable: 1, update: "v2", number: 2, stable: "v1"} // v1 was healthy, v2 is on trial
		change(&w)
		return w
	}
	next := with(func(*strategy) {})
	proven := with(func(w *strategy) { w.stable = "" })
	two := with(func(w *strategy) { w.unavailable = 2 })
	surge := with(func(w *strategy) { w.unavailable, w.surge = 0, 1 })
	for _, c := range []struct {
		name string
		w    strategy
		have string
		want string
	}{
		{"each node gets one at once", first, "n1: n2: n3:", "+n1:v1 +n2:v1 +n3:v1"},
		{"one that joins tomorrow, too", first, "n1:v1 n2:v1 n3:", "+n3:v1"},
		{"none that it may not use", first, "n1:v1 n2(barred): n3(barred):v1", "-n3"},
		{"a taint that ends none leaves it there", first, "n1:v1 n2(tainted): n3(tainted):v1", ""},
		{"nothing is made for a node that goes down", first, "n1:v1 n2(down):", ""},
		{"nor is what ended there made again until it is back", first, "n1:v1 n2(down):v1-ended", ""},
		{"then it is, whatever it ended with", first, "n1:v1 n2:v1-ended", "-n2"},
		{"and not at once", first, "n1:v1 n2:v1-refused", ""},
		{"one that stops has its node", first, "n1:v1 n2:v1-stopping", ""},
		{"all are there", first, "n1:v1 n2:v1-broken", ""},
		{"one with a taint is left", first, "n1:v1 n2:v1-evicted", "-n2"},

		{"a new version begins on one node", two, "n1:v1 n2:v1 n3:v1", "-n1"},
		{"where it takes the old one's place", two, "n1: n2:v1 n3:v1", "+n1:v2"},
		{"a bad one stops there", two, "n1:v2-broken n2:v1 n3:v1", ""},
		{"so does one that takes long", next, "n1:v2-starting n2:v1 n3:v1", ""},
		{"and one that is not ready for as long as it has to be", with(func(w *strategy) { w.minReady = 10 * time.Second }), "n1:v2-fresh n2:v1", ""},
		{"a good one goes on", next, "n1:v2 n2:v1 n3:v1", "-n2"},
		{"on as many nodes as may be", two, "n1:v2 n2:v1 n3:v1 n4:v1", "-n2 -n3"},
		{"what is lost meanwhile comes back as it was", next, "n1:v2-broken n2: n3:v1", "+n2:v1"},
		{"also the last healthy one", next, "n1:v2-broken n2:", "+n2:v1"},
		{"while the new one starts", next, "n1:v2-starting n2:", "+n2:v1"},
		{"or has ended", next, "n1:v2-refused n2:", "+n2:v1"},
		{"not once that is available", next, "n1:v2 n2: n3:", "+n2:v2 +n3:v2"},
		{"nor after all were gone", with(func(w *strategy) { w.fromEmpty = true }), "n1:v2-starting n2:", "+n2:v2"},
		{"nor when all are gone", next, "n1: n2: n3:", "+n1:v2 +n2:v2 +n3:v2"},
		{"or is stopping", next, "n1: n2: n3:v1-stopping", "+n1:v2 +n2:v2"},
		{"or leaves its node", next, "n1: n2: n3(barred):v1", "+n1:v2 +n2:v2 -n3"},
		{"nor as what may not use the node", next, "n1:v1 n2(gained): n3(gained):", "+n2:v2 +n3:v2"},

		{"a node that was lost before holds up nothing", next, "n1:v1 n2:v1 n3(lost):v1", "-n1"},
		{"nor does it later", next, "n1:v2 n2:v1 n3(lost):v1", "-n2"},
		{"it gets the new version when it is back", proven, "n1:v2 n2:v2 n3:v1", "-n3"},
		{"one that is lost with the new version stops it", next, "n1(lost):v2 n2:v1 n3:v1", ""},
		{"but not if it had that from before", next, "n1(lost):v2-before n2:v1 n3:v1", "-n2"},
		{"nor if it was shut down in order", next, "n1(down):v2 n2:v1 n3:v1", "-n2"},

		{"a broken one goes first", next, "n1:v1 n2:v1 n3:v1-broken", "-n3!"},
		{"all of them are mended, one by one", next, "n1:v1-broken n2:v1-broken n3:v1-broken", "-n1!"},
		{"by the new version", next, "n1: n2:v1-broken n3:v1-broken", "+n1:v2"},
		{"the next when the first is there", next, "n1:v2-starting n2:v1-broken n3:v1-broken", ""},
		{"one that was broken before says nothing", with(func(w *strategy) { w.downBefore = map[string]bool{"n3": true} }), "n1:v1 n2:v1 n3:v2-broken", "-n1"},
		{"what its node refused is replaced at once", next, "n1:v1 n2:v1-refused", "-n2!"},

		{"the new one starts first", surge, "n1:v1 n2:v1", "+n1:v2"},
		{"the old one runs on", surge, "n1:v1+v2-starting n2:v1", ""},
		{"until the new one is available", surge, "n1:v1+v2 n2:v1", "-n1"},
		{"then the next node has its turn", surge, "n1:v2 n2:v1", "+n2:v2"},
		{"what is down need not be kept", surge, "n1:v1 n2:v1-broken", "-n2!"},
		{"one that finds no room takes the old one's", surge, "n1:v1+v2-waiting n2:v1", "-n1"},
		{"going back removes the new one", with(func(w *strategy) { w.update, w.stable, w.surge = "v1", "", 1 }), "n1:v1+v2-broken n2:v1", "-n1/1"},
		{"going back goes on from the bad one", with(func(w *strategy) { w.update, w.stable = "v1", "" }), "n1:v2-broken n2:v1", "-n1!"},

		{"a person replaces them", with(func(w *strategy) { w.onDelete = true }), "n1:v1 n2:v1", ""},
		{"and gets the new version", with(func(w *strategy) { w.onDelete = true }), "n1: n2:v1", "+n1:v2"},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := told(c.w.Plan(have(c.have), noon)); got != c.want {
				t.Errorf("of %q: %q, want %q", c.have, got, c.want)
			}
		})
	}
}

// states are what a node may have.
var states = []string{"", "v1", "v2", "v1-starting", "v2-broken", "v1-broken", "v1-stopping", "v1-ended", "v1-refused", "v1+v2-starting", "v1+v2-waiting"}

// eachState calls do with three nodes in all their states.
func eachState(do func(text string)) {
	for i := range len(states) * len(states) * len(states) {
		do(fmt.Sprintf("n1:%s n2:%s n3:%s", states[i%len(states)], states[i/len(states)%len(states)], states[i/len(states)/len(states)]))
	}
}

// perform has happen what a step asks for, and all that is on its way get there.
func perform(sites []*site, d step, now time.Time) {
	for _, s := range sites {
		s.pods = slices.DeleteFunc(s.pods, func(p *cache.Pod) bool { return p.Deleting })
		for _, p := range s.pods {
			if p.Active() && (p.Node != "" || len(s.pods) == 1) {
				p.Node, p.Refused, p.Ready, p.Problem, p.Since = s.node, "", true, nil, now
			}
		}
		for _, c := range d.create {
			if c.node == s.node {
				s.pods = append(s.pods, pod(s.node, 7, c.revision+"-starting"))
			}
		}
	}
	for _, r := range d.remove {
		r.pod.Ready, r.pod.Deleting = false, true
	}
}

// Whatever there is, a good version gets to each node, there is never more than one Pod that runs on
// a node unless the strategy says so, and then there is nothing left to do.
func TestAGoodVersionGetsToEachNode(t *testing.T) {
	for _, w := range []strategy{
		{unavailable: 1, update: "v2", number: 2, stable: "v1"}, {unavailable: 2, update: "v2", number: 2}, {surge: 1, update: "v2", number: 2, stable: "v1"},
	} {
		eachState(func(text string) {
			sites, now := have(text), noon
			for steps := 0; ; steps++ {
				now = now.Add(time.Minute)
				d := w.Plan(sites, now)
				done := !slices.ContainsFunc(sites, func(s *site) bool { return len(s.pods) != 1 || !s.pods[0].Ready || revisionOf(s.pods[0]) != "v2" })
				if done && told(d) == "" {
					return
				}
				if steps == 60 {
					t.Errorf("of %q with surge %d: not done after %d steps", text, w.surge, steps)
					return
				}
				for _, c := range d.create {
					s := sites[slices.IndexFunc(sites, func(s *site) bool { return s.node == c.node })]
					if len(s.pods) > w.surge {
						t.Errorf("of %q: node %s gets another Pod beside %d", text, s.node, len(s.pods))
						return
					}
				}
				perform(sites, d, now)
			}
		})
	}
}

// Whatever there is, an update takes no more healthy Pods away than it may, and none while as many
// are missing.
func TestAnUpdateLeavesEnoughPods(t *testing.T) {
	w := strategy{unavailable: 1, update: "v2", number: 2, stable: "v1"}
	eachState(func(text string) {
		sites := have(text)
		up := func() (n int) {
			for _, s := range sites {
				n += rank(w.isUp(&step{}, s, noon))
			}
			return n
		}
		before := up()
		for _, r := range w.Plan(sites, noon).remove {
			r.pod.Ready, r.pod.Deleting = false, true
		}
		if after := up(); after < before && after < 2 {
			t.Errorf("of %q: %d nodes had an available Pod, and %d have", text, before, after)
		}
	})
}
