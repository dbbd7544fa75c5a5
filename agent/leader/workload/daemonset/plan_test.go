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

// parseNodes parses nodes and their Pods, oldest first: "n1:v1 n2:v1+v2-starting n3(lost):v1 n4:".
func parseNodes(text string) []*nodeState {
	var out []*nodeState
	for _, field := range strings.Fields(text) {
		name, pods, _ := strings.Cut(field, ":")
		name, state, _ := strings.Cut(strings.TrimSuffix(name, ")"), "(")
		s := &nodeState{node: name, eligible: state != "barred" && state != "tainted", keepsPods: state == "tainted", offline: state == "lost" || state == "down", lost: state == "lost", newlyEligible: state == "gained"}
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
			p.Ready = false
			p.Problem = &core.PodProblem{Severity: core.Crashing}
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
		case "waiting":
			p.Ready = false
			p.Node = ""
			p.Refused = "0/1 nodes fit"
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

func formatStep(d step) string {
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
	surge := with(func(w *strategy) {
		w.unavailable = 0
		w.surge = 1
	})
	for _, c := range []struct {
		name  string
		w     strategy
		nodes string
		want  string
	}{
		{"creates Pods on all nodes at once", first, "n1: n2: n3:", "+n1:v1 +n2:v1 +n3:v1"},
		{"creates a Pod on a new node", first, "n1:v1 n2:v1 n3:", "+n3:v1"},
		{"removes Pods from ineligible nodes", first, "n1:v1 n2(barred): n3(barred):v1", "-n3"},
		{"NoSchedule taint keeps existing Pod", first, "n1:v1 n2(tainted): n3(tainted):v1", ""},
		{"skips a node that is shutting down", first, "n1:v1 n2(down):", ""},
		{"keeps a terminated Pod while its node is down", first, "n1:v1 n2(down):v1-ended", ""},
		{"replaces a terminated Pod", first, "n1:v1 n2:v1-ended", "-n2"},
		{"backs off after a rejected Pod", first, "n1:v1 n2:v1-refused", ""},
		{"waits for a terminating Pod", first, "n1:v1 n2:v1-stopping", ""},
		{"no missing Pods", first, "n1:v1 n2:v1-broken", ""},
		{"removes an evicted Pod", first, "n1:v1 n2:v1-evicted", "-n2"},

		{"update starts on one node", two, "n1:v1 n2:v1 n3:v1", "-n1"},
		{"update replaces the removed Pod", two, "n1: n2:v1 n3:v1", "+n1:v2"},
		{"broken update stops at the first node", two, "n1:v2-broken n2:v1 n3:v1", ""},
		{"slow update stops at the first node", next, "n1:v2-starting n2:v1 n3:v1", ""},
		{"update waits for minReadySeconds", with(func(w *strategy) { w.minReady = 10 * time.Second }), "n1:v2-fresh n2:v1", ""},
		{"healthy update continues", next, "n1:v2 n2:v1 n3:v1", "-n2"},
		{"update continues up to maxUnavailable", two, "n1:v2 n2:v1 n3:v1 n4:v1", "-n2 -n3"},
		{"lost Pod is recreated with the stable revision", next, "n1:v2-broken n2: n3:v1", "+n2:v1"},
		{"last stable Pod is recreated", next, "n1:v2-broken n2:", "+n2:v1"},
		{"last stable Pod is recreated while the new one starts", next, "n1:v2-starting n2:", "+n2:v1"},
		{"last stable Pod is recreated after the new one is rejected", next, "n1:v2-refused n2:", "+n2:v1"},
		{"no fallback once the new Pod is available", next, "n1:v2 n2: n3:", "+n2:v2 +n3:v2"},
		{"no fallback after starting from empty", with(func(w *strategy) { w.fromEmpty = true }), "n1:v2-starting n2:", "+n2:v2"},
		{"no fallback without any Pods", next, "n1: n2: n3:", "+n1:v2 +n2:v2 +n3:v2"},
		{"no fallback if the last stable Pod is terminating", next, "n1: n2: n3:v1-stopping", "+n1:v2 +n2:v2"},
		{"no fallback if the last stable Pod is on an ineligible node", next, "n1: n2: n3(barred):v1", "+n1:v2 +n2:v2 -n3"},
		{"no fallback on newly eligible nodes", next, "n1:v1 n2(gained): n3(gained):", "+n2:v2 +n3:v2"},

		{"previously lost node does not block the start", next, "n1:v1 n2:v1 n3(lost):v1", "-n1"},
		{"previously lost node does not block later steps", next, "n1:v2 n2:v1 n3(lost):v1", "-n2"},
		{"returning node is updated", proven, "n1:v2 n2:v2 n3:v1", "-n3"},
		{"node lost after its update blocks the rollout", next, "n1(lost):v2 n2:v1 n3:v1", ""},
		{"lost node that already had the revision does not block", next, "n1(lost):v2-before n2:v1 n3:v1", "-n2"},
		{"graceful shutdown does not block", next, "n1(down):v2 n2:v1 n3:v1", "-n2"},

		{"broken Pod is replaced first", next, "n1:v1 n2:v1 n3:v1-broken", "-n3!"},
		{"broken Pods are replaced one at a time", next, "n1:v1-broken n2:v1-broken n3:v1-broken", "-n1!"},
		{"broken Pod is replaced with the new version", next, "n1: n2:v1-broken n3:v1-broken", "+n1:v2"},
		{"next broken Pod waits for the first replacement", next, "n1:v2-starting n2:v1-broken n3:v1-broken", ""},
		{"previously broken node is ignored", with(func(w *strategy) { w.downBefore = map[string]bool{"n3": true} }), "n1:v1 n2:v1 n3:v2-broken", "-n1"},
		{"rejected old Pod is replaced immediately", next, "n1:v1 n2:v1-refused", "-n2!"},

		{"surge creates the new Pod first", surge, "n1:v1 n2:v1", "+n1:v2"},
		{"surge keeps the old Pod running", surge, "n1:v1+v2-starting n2:v1", ""},
		{"surge removes the old Pod once the new one is available", surge, "n1:v1+v2 n2:v1", "-n1"},
		{"surge moves to the next node", surge, "n1:v2 n2:v1", "+n2:v2"},
		{"surge does not keep a broken Pod", surge, "n1:v1 n2:v1-broken", "-n2!"},
		{"surge removes the old Pod to make room", surge, "n1:v1+v2-waiting n2:v1", "-n1"},
		{"rollback removes the surge Pod", with(func(w *strategy) {
			w.update = "v1"
			w.stable = ""
			w.surge = 1
		}), "n1:v1+v2-broken n2:v1", "-n1/1"},
		{"rollback replaces the broken Pod", with(func(w *strategy) {
			w.update = "v1"
			w.stable = ""
		}), "n1:v2-broken n2:v1", "-n1!"},

		{"OnDelete replaces nothing", with(func(w *strategy) { w.onDelete = true }), "n1:v1 n2:v1", ""},
		{"OnDelete recreates with the new version", with(func(w *strategy) { w.onDelete = true }), "n1: n2:v1", "+n1:v2"},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := formatStep(c.w.Plan(parseNodes(c.nodes), noon)); got != c.want {
				t.Errorf("Plan(%q) = %q, want %q", c.nodes, got, c.want)
			}
		})
	}
}

// states lists the possible Pod states of a node.
var states = []string{"", "v1", "v2", "v1-starting", "v2-broken", "v1-broken", "v1-stopping", "v1-ended", "v1-refused", "v1+v2-starting", "v1+v2-waiting"}

// eachState calls do with every combination of states on three nodes.
func eachState(do func(text string)) {
	for i := range len(states) * len(states) * len(states) {
		do(fmt.Sprintf("n1:%s n2:%s n3:%s", states[i%len(states)], states[i/len(states)%len(states)], states[i/len(states)/len(states)]))
	}
}

// perform completes all pending transitions and then applies a step.
func perform(nodes []*nodeState, d step, now time.Time) {
	for _, s := range nodes {
		s.pods = slices.DeleteFunc(s.pods, func(p *cache.Pod) bool { return p.Deleting })
		for _, p := range s.pods {
			if p.Active() && (p.Node != "" || len(s.pods) == 1) {
				p.Node = s.node
				p.Refused = ""
				p.Ready = true
				p.Problem = nil
				p.Since = now
			}
		}
		for _, c := range d.create {
			if c.node == s.node {
				s.pods = append(s.pods, pod(s.node, 7, c.revision+"-starting"))
			}
		}
	}
	for _, r := range d.remove {
		r.pod.Ready = false
		r.pod.Deleting = true
	}
}

// From any state, a good version reaches every node and the plan becomes empty. A node never runs
// more than one Pod unless the strategy allows surge.
func TestPlanConverges(t *testing.T) {
	for _, w := range []strategy{
		{unavailable: 1, update: "v2", number: 2, stable: "v1"}, {unavailable: 2, update: "v2", number: 2}, {surge: 1, update: "v2", number: 2, stable: "v1"},
	} {
		eachState(func(text string) {
			nodes := parseNodes(text)
			now := noon
			for steps := 0; ; steps++ {
				now = now.Add(time.Minute)
				d := w.Plan(nodes, now)
				done := !slices.ContainsFunc(nodes, func(s *nodeState) bool { return len(s.pods) != 1 || !s.pods[0].Ready || revisionOf(s.pods[0]) != "v2" })
				if done && formatStep(d) == "" {
					return
				}
				if steps == 60 {
					t.Errorf("%q with surge %d: not done after %d steps", text, w.surge, steps)
					return
				}
				for _, c := range d.create {
					s := nodes[slices.IndexFunc(nodes, func(s *nodeState) bool { return s.node == c.node })]
					if len(s.pods) > w.surge {
						t.Errorf("%q: created a Pod on node %s, which already has %d", text, s.node, len(s.pods))
						return
					}
				}
				perform(nodes, d, now)
			}
		})
	}
}

// From any state, an update removes at most maxUnavailable healthy Pods. It removes none if
// maxUnavailable Pods are already missing.
func TestPlanRespectsMaxUnavailable(t *testing.T) {
	w := strategy{unavailable: 1, update: "v2", number: 2, stable: "v1"}
	eachState(func(text string) {
		nodes := parseNodes(text)
		up := func() (n int) {
			for _, s := range nodes {
				n += boolToInt(w.isUp(&step{}, s, noon))
			}
			return n
		}
		before := up()
		for _, r := range w.Plan(nodes, noon).remove {
			r.pod.Ready = false
			r.pod.Deleting = true
		}
		if after := up(); after < before && after < 2 {
			t.Errorf("%q: nodes with an available Pod dropped from %d to %d", text, before, after)
		}
	})
}
