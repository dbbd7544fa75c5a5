package deployment

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/util/intstr"
	"pgregory.net/rapid"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/quota"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/dev/testtier"
)

var noon = time.Date(2000, 1, 1, 12, 0, 0, 0, time.UTC)

// parsePods builds Pods from a short notation: "a@n1" is ready on n1, "b?n1" is scheduled but not
// ready, "c" is unscheduled, "d-n1" is terminating, "e!n1" has failed, and "f~n1" has just become
// ready and is evicted. Each Pod is one second newer than the previous one.
func parsePods(text string) []*cache.Pod {
	var out []*cache.Pod
	for i, word := range strings.Fields(text) {
		p := &cache.Pod{Phase: corev1.PodRunning, Created: noon.Add(-time.Hour + time.Duration(i)*time.Second), Since: noon.Add(-time.Minute)}
		at := strings.IndexAny(word, "@?-!~")
		if at < 0 {
			at = len(word)
		} else {
			p.Node = word[at+1:]
			p.Ready = word[at] == '@'
			p.Deleting = word[at] == '-'
			switch word[at] {
			case '!':
				p.Phase = corev1.PodFailed
			case '~':
				p.Ready = true
				p.Since = noon
				p.Evicted = "its node is being drained"
			}
		}
		p.Key = state.Key{Kind: "Pod", Namespace: "default", Name: word[:at]}
		out = append(out, p)
	}
	return out
}

func TestRolloutPlan(t *testing.T) {
	three := strategy{replicas: 3, surge: 1}
	tests := map[string]struct {
		strategy     strategy
		current, old string
		create       int
		remove       string
	}{
		"no Pods":                                      {strategy: three, create: 3},
		"all Pods exist":                               {strategy: three, current: "a@1 b@2 c@3"},
		"one terminating":                              {strategy: three, current: "a@1 b@2 c-3", create: 1},
		"one failed":                                   {strategy: three, current: "a@1 b@2 c!3", create: 1, remove: "c"},
		"one pending":                                  {strategy: three, current: "a@1 b@2 c"},
		"surplus: unscheduled first":                   {strategy: three, current: "a@1 b@2 c@3 d", remove: "d"},
		"surplus: then not ready":                      {strategy: three, current: "a@1 b?2 c@3 d@4", remove: "b"},
		"surplus: then from the fullest node":          {strategy: three, current: "a@1 b@2 c@2 d@3", remove: "c"},
		"surplus: then the newest":                     {strategy: three, current: "a@1 b@2 c@3 d@4", remove: "d"},
		"surplus: evenly from the fullest nodes":       {strategy: strategy{replicas: 2}, current: "a@1 b@1 c@1 d@2 e@2", remove: "c e b"},
		"scale to zero":                                {strategy: strategy{}, current: "a@1 b@2", remove: "b a"},
		"rollout starts with the surge":                {strategy: three, old: "a@1 b@2 c@3", create: 1},
		"rollout waits for the new Pod":                {strategy: three, current: "x?1", old: "a@1 b@2 c@3"},
		"old Pod is removed once the new one is ready": {strategy: three, current: "x@1", old: "a@1 b@2 c@3", remove: "c"},
		"terminating Pod frees the surge":              {strategy: three, current: "x@1", old: "a@1 b@2 c-3", create: 1},
		"last step":                                    {strategy: three, current: "x@1 y@2 z@3", old: "a@1", remove: "a"},
		"no surge: old Pod stops first":                {strategy: strategy{replicas: 3, unavailable: 1}, old: "a@1 b@2 c@3", remove: "c"},
		"no surge: stopped Pod is replaced":            {strategy: strategy{replicas: 3, unavailable: 1}, old: "a@1 b@2 c-3", create: 1},
		"unready old Pods are removed":                 {strategy: three, old: "a@1 b?2 c", create: 1, remove: "c b"},
		"evicted new Pod does not count as available": {
			strategy: strategy{replicas: 3, surge: 1, minReady: 10 * time.Second}, old: "a@1 b@2 c@3 x~1",
		},
		"more surge than replicas":         {strategy: strategy{replicas: 1, surge: 5}, old: "a@1", create: 1},
		"scale down with a new template":   {strategy: strategy{replicas: 1, surge: 1}, old: "a@1 b@2 c@3", remove: "c b"},
		"recreate: removes all old Pods":   {strategy: strategy{replicas: 2, recreate: true}, old: "a@1 b@2", remove: "a b"},
		"recreate: waits for them to exit": {strategy: strategy{replicas: 2, recreate: true}, old: "a-1"},
		"recreate: then creates new Pods":  {strategy: strategy{replicas: 2, recreate: true}, create: 2},
		"paused: no new template":          {strategy: strategy{replicas: 2, paused: true}, current: "a@1 b@2", old: ""},
		"paused: creates missing Pods":     {strategy: strategy{replicas: 3, paused: true}, current: "a@1", old: "b@2", create: 1},
		"paused: removes surplus Pods":     {strategy: strategy{replicas: 1, paused: true}, current: "a@1", old: "b@2 c@3", remove: "c a"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			d := tt.strategy.Plan(podSets{current: parsePods(tt.current), old: parsePods(tt.old)}, noon)
			var names []string
			for _, r := range d.remove {
				names = append(names, r.pod.Key.Name)
			}
			if got := strings.Join(names, " "); d.create != tt.create || got != tt.remove {
				t.Errorf("create %d, remove %q; want %d, %q", d.create, got, tt.create, tt.remove)
			}
		})
	}
}

// While no Pod of the new revision is available, the previous revision serves traffic and gets the
// Pods that a scale-up adds.
func TestPlanScalesProvenRevision(t *testing.T) {
	eight := strategy{replicas: 8, surge: 2, unavailable: 2}
	tests := map[string]struct {
		strategy        strategy
		current, old    string
		create, restore int
		remove          string
	}{
		"scale up while the new revision is broken": {strategy: eight, current: "x?1", old: "a@1 b@2", create: 3, restore: 4},
		"starting proven Pods are kept":             {strategy: eight, current: "w?1 x?1 y?1 z?1", old: "a@1 b@2 c?1 d?2 e f"},
		"surplus proven Pods are removed":           {strategy: eight, current: "w?1 x?1", old: "a@1 b@2 c?1 d?2 e f g", remove: "g", create: 1},
		"new revision is available":                 {strategy: eight, current: "x@1", old: "a@1 b@2", create: 7},
		"old Pod was lost":                          {strategy: strategy{replicas: 3, surge: 1}, current: "x?1", old: "a@1 b@2", restore: 1},
		"old Pod is evicted":                        {strategy: strategy{replicas: 2, surge: 2}, current: "x?1", old: "a@1 b~2", create: 1},
		"proven revision is not serving either":     {strategy: strategy{replicas: 3, surge: 1}, current: "x?1", old: "a?1 b?2", create: 1, remove: "b a"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			old := parsePods(tt.old)
			for _, p := range old {
				p.Owner = "before"
			}
			d := tt.strategy.Plan(podSets{current: parsePods(tt.current), old: old, proven: "before"}, noon)
			var names []string
			for _, r := range d.remove {
				names = append(names, r.pod.Key.Name)
			}
			if got := strings.Join(names, " "); d.create != tt.create || d.restore != tt.restore || got != tt.remove {
				t.Errorf("create %d, restore %d, remove %q; want %d, %d, %q", d.create, d.restore, got, tt.create, tt.restore, tt.remove)
			}
		})
	}
}

func TestPlanRequeueDelay(t *testing.T) {
	w := strategy{replicas: 1, minReady: 90 * time.Second}
	if d := w.Plan(podSets{current: parsePods("a@1")}, noon); d.requeueAfter != 30*time.Second {
		t.Errorf("ready for 60s of 90s: requeue after %s, want 30s", d.requeueAfter)
	}
	failed := parsePods("a!1")
	failed[0].CreatedAt = noon.Add(-4 * time.Second)
	if d := w.Plan(podSets{current: failed}, noon); d.requeueAfter != 6*time.Second || d.create != 0 || len(d.remove) != 0 {
		t.Errorf("failed after 4s: got %+v, want only a requeue after 6s", d)
	}
}

// From any state, every step stays within the bounds, and the steps converge as long as new Pods
// become ready.
func TestRolloutPlanConvergesWithinBounds(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		w := strategy{
			replicas: rapid.IntRange(0, 6).Draw(t, "replicas"), surge: rapid.IntRange(0, 3).Draw(t, "surge"),
			unavailable: rapid.IntRange(0, 3).Draw(t, "unavailable"), recreate: rapid.IntRange(0, 4).Draw(t, "recreate") == 0,
		}
		if w.surge+w.unavailable == 0 {
			w.unavailable = 1
		}
		word := rapid.SampledFrom([]string{"@1", "@2", "?1", "?3", "", "-2", "!1"})
		draw := func(side string) []*cache.Pod {
			var words []string
			for i := range rapid.IntRange(0, 8).Draw(t, side) {
				words = append(words, fmt.Sprintf("%s%d%s", side, i, word.Draw(t, "pod")))
			}
			return parsePods(strings.Join(words, " "))
		}
		pods := podSets{current: draw("new"), old: draw("old")}
		if rapid.Bool().Draw(t, "proven") {
			pods.proven = "before"
			for _, p := range pods.old {
				p.Owner = rapid.SampledFrom([]string{"before", "other"}).Draw(t, "owner")
			}
		}
		created := 0
		for range 60 {
			d := w.Plan(pods, noon)
			before, after := count(pods), count(apply(pods, d, &created))
			if d.create+d.restore > 0 && after.active > max(w.replicas+w.surge, before.active) {
				t.Fatalf("got %d Pods, want at most %d + %d", after.active, w.replicas, w.surge)
			}
			if minAvailable := min(w.replicas-w.unavailable, before.available); !w.recreate && after.available < minAvailable {
				t.Fatalf("%d available after removing %d, %d before, want at least %d", after.available, len(d.remove), before.available, minAvailable)
			}
			next := advance(apply(pods, d, &created))
			if d.create+d.restore == 0 && len(d.remove) == 0 && count(next) == before && len(next.old) == len(pods.old) {
				if before.active != w.replicas || len(pods.old) > 0 {
					t.Fatalf("converged with %d of %d Pods, %d of them old; want all Pods and none old", before.active, w.replicas, len(pods.old))
				}
				return
			}
			pods = next
		}
		t.Fatalf("not converged after 60 steps: %d new, %d old", len(pods.current), len(pods.old))
	})
}

type totals struct{ active, available int }

func count(c podSets) (n totals) {
	for _, side := range [][]*cache.Pod{c.current, c.old} {
		for _, p := range side {
			if p.Active() {
				n.active++
				if p.Ready {
					n.available++
				}
			}
		}
	}
	return n
}

// apply carries out a step. Removed Pods that are running become terminating.
func apply(c podSets, d step, created *int) podSets {
	removed := map[*cache.Pod]bool{}
	for _, r := range d.remove {
		removed[r.pod] = true
	}
	side := func(pods []*cache.Pod) (out []*cache.Pod) {
		for _, p := range pods {
			if !removed[p] {
				out = append(out, p)
			} else if p.Node != "" && !p.Finished() {
				leaving := *p
				leaving.Deleting = true
				leaving.Ready = false
				out = append(out, &leaving)
			}
		}
		return out
	}
	out := podSets{current: side(c.current), old: side(c.old), proven: c.proven}
	for i := 0; i < d.restore && c.proven != ""; i++ {
		*created++
		restored := parsePods(fmt.Sprintf("made%d?%d", *created, *created%3))
		restored[0].Owner = c.proven
		out.old = append(out.old, restored...)
	}
	for range d.create {
		*created++
		out.current = append(out.current, parsePods(fmt.Sprintf("made%d?%d", *created, *created%3))...)
	}
	return out
}

// advance makes new Pods ready and deletes terminating Pods.
func advance(c podSets) podSets {
	side := func(pods []*cache.Pod, ready bool) (out []*cache.Pod) {
		for _, p := range pods {
			if p.Deleting {
				continue
			}
			if ready && p.Active() {
				advanced := *p
				advanced.Ready = true
				advanced.Node = max(p.Node, "1")
				p = &advanced
			}
			out = append(out, p)
		}
		return out
	}
	return podSets{current: side(c.current, true), old: side(c.old, false), proven: c.proven}
}

func TestStrategyOf(t *testing.T) {
	five := int32(5)
	deployment := func(surge, unavailable string) *appsv1.Deployment {
		d := &appsv1.Deployment{}
		d.Spec.Replicas = &five
		s, u := intstr.Parse(surge), intstr.Parse(unavailable)
		d.Spec.Strategy.RollingUpdate = &appsv1.RollingUpdateDeployment{MaxSurge: &s, MaxUnavailable: &u}
		return d
	}
	tests := map[string]struct {
		d                  *appsv1.Deployment
		surge, unavailable int
	}{
		"defaults":        {&appsv1.Deployment{Spec: appsv1.DeploymentSpec{Replicas: &five}}, 2, 1},
		"numbers":         {deployment("3", "2"), 3, 2},
		"percentages":     {deployment("50%", "50%"), 3, 2},
		"never both zero": {deployment("0", "10%"), 0, 1},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			if w := strategyOf(tt.d); w.surge != tt.surge || w.unavailable != tt.unavailable || w.replicas != 5 {
				t.Errorf("surge %d, unavailable %d, replicas %d; want %d, %d, 5", w.surge, w.unavailable, w.replicas, tt.surge, tt.unavailable)
			}
		})
	}
}

func TestShapeOfPodSpec(t *testing.T) {
	requests := func(cpu, memory string) corev1.ResourceRequirements {
		return corev1.ResourceRequirements{Requests: corev1.ResourceList{
			corev1.ResourceCPU: resource.MustParse(cpu), corev1.ResourceMemory: resource.MustParse(memory),
		}}
	}
	always := corev1.ContainerRestartPolicyAlways
	spec := &corev1.PodSpec{
		NodeSelector: map[string]string{"disk": "ssd"},
		InitContainers: []corev1.Container{
			{Image: "side", Resources: requests("100m", "64Mi"), RestartPolicy: &always, Ports: []corev1.ContainerPort{{ContainerPort: 90, HostPort: 9090}}},
			{Image: "init", Resources: requests("1", "32Mi"), Ports: []corev1.ContainerPort{{ContainerPort: 91, HostPort: 9191}}},
		},
		Containers: []corev1.Container{
			{Image: "a", Resources: requests("250m", "128Mi"), Ports: []corev1.ContainerPort{{ContainerPort: 80}, {ContainerPort: 53, HostPort: 5353, Protocol: corev1.ProtocolUDP}}},
			{Image: "a", Resources: requests("250m", "128Mi")},
		},
	}
	want := &scheduling.Shape{
		CPU: 1100, Memory: (64 + 256) << 20, Selector: map[string]string{"disk": "ssd"},
		Ports: []scheduling.Port{{Protocol: "TCP", Number: 9090}, {Protocol: "UDP", Number: 5353}}, Images: []string{"side:latest", "init:latest", "a:latest"},
		Takes: quota.PodUsage(spec),
	}
	if diff := cmp.Diff(want, cache.ShapeOf(spec), cmp.AllowUnexported(scheduling.Shape{}), cmpopts.EquateComparable(netip.Addr{})); diff != "" {
		t.Errorf("shape (-want +got):\n%s", diff)
	}
	spec.HostNetwork = true
	if got := cache.ShapeOf(spec).Ports; len(got) != 3 || got[1] != (scheduling.Port{Protocol: "TCP", Number: 80}) {
		t.Errorf("ports with hostNetwork = %v, want 3, including TCP port 80", got)
	}
}

// From any state, a canary or a paused rollout stays within the bounds and converges to the right
// number of Pods of both revisions.
func TestCanaryPlanConvergesWithinBounds(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		w := strategy{
			replicas: rapid.IntRange(0, 6).Draw(t, "replicas"), surge: rapid.IntRange(0, 3).Draw(t, "surge"),
			unavailable: rapid.IntRange(0, 3).Draw(t, "unavailable"), canary: rapid.IntRange(1, 4).Draw(t, "canary"),
			paused: rapid.Bool().Draw(t, "paused"),
		}
		if w.surge+w.unavailable == 0 {
			w.unavailable = 1
		}
		word := rapid.SampledFrom([]string{"@1", "@2", "?1", "", "-2", "!1"})
		draw := func(side string) []*cache.Pod {
			var words []string
			for i := range rapid.IntRange(0, 6).Draw(t, side) {
				words = append(words, fmt.Sprintf("%s%d%s", side, i, word.Draw(t, "pod")))
			}
			return parsePods(strings.Join(words, " "))
		}
		pods := podSets{current: draw("new"), base: draw("base"), old: draw("old"), hasBase: true}
		for _, p := range pods.old {
			p.Evicted = "its node is being drained"
		}
		all := func(c podSets) totals { return count(podSets{current: c.current, old: slices.Concat(c.base, c.old)}) }
		created := 0
		for range 60 {
			d := w.Plan(pods, noon)
			fresh := apply(podSets{current: pods.current, old: pods.old}, d, &created)
			rest := apply(podSets{current: pods.base}, step{create: d.restore, remove: d.remove}, &created)
			next := podSets{current: fresh.current, base: rest.current, old: fresh.old, hasBase: true}
			before, after := all(pods), all(next)
			if d.create+d.restore > 0 && after.active > max(w.replicas+w.surge, before.active) {
				t.Fatalf("got %d Pods, want at most %d + %d", after.active, w.replicas, w.surge)
			}
			if minAvailable := min(w.replicas-w.unavailable, before.available); after.available < minAvailable {
				t.Fatalf("%d available, %d before, want at least %d", after.available, before.available, minAvailable)
			}
			advanced := advance(podSets{current: next.current, old: next.old})
			next.current = advanced.current
			next.old = advanced.old
			next.base = advance(podSets{current: next.base}).current
			if d.create+d.restore+len(d.remove) == 0 && all(next) == before && len(next.old) == len(pods.old) && len(next.current) == len(pods.current) {
				if before.active != w.replicas || len(pods.old) > 0 || !w.paused && len(pods.current) != min(w.canary, w.replicas) {
					t.Fatalf("converged with %d new, %d base and %d old Pods; want all replicas, the canary size and no old Pods", len(pods.current), len(pods.base), len(pods.old))
				}
				return
			}
			pods = next
		}
		t.Fatalf("not converged after 60 steps: %d new, %d base, %d old", len(pods.current), len(pods.base), len(pods.old))
	})
}

// If Pods write to a host path, their number never exceeds the replica count. If every node runs
// one Pod with a host port, all Pods are eventually replaced, and at most one is unavailable at a
// time.
func TestPlanWithHostPortsAndPaths(t *testing.T) {
	shape := &scheduling.Shape{Ports: []scheduling.Port{{Protocol: "TCP", Number: 80}}}
	testtier.Check(t, func(t *rapid.T) {
		replicas := rapid.IntRange(1, 5).Draw(t, "replicas")
		w := strategy{replicas: replicas, surge: rapid.IntRange(1, 3).Draw(t, "surge")}
		limit := replicas + w.surge
		if rapid.Bool().Draw(t, "writes") {
			w.stopFirst("/data")
			limit = replicas
		}
		var words []string
		for i := range replicas {
			words = append(words, fmt.Sprintf("old%d@%d", i, i))
		}
		pods := podSets{old: parsePods(strings.Join(words, " "))}
		created := 0
		for range 100 {
			pods = onOwnNodes(pods, replicas, shape)
			n := count(pods).active
			if w.hostPath != "" { // a terminating Pod may still write
				n = len(pods.current) + len(pods.old)
			}
			if n > limit {
				t.Fatalf("got %d Pods, want at most %d", n, limit)
			}
			if n := count(pods).available; n < replicas-1 {
				t.Fatalf("only %d of %d Pods are available", n, replicas)
			}
			d := w.Plan(pods, noon)
			if len(pods.old) == 0 && d.create == 0 && len(d.remove) == 0 && count(pods).available == replicas {
				return
			}
			pods = dropTerminating(apply(pods, d, &created), rapid.Bool().Draw(t, "gone"))
		}
		t.Fatalf("not converged: %d new, %d old", len(pods.current), len(pods.old))
	})
}

// onOwnNodes schedules each pending Pod on an empty node, if there is one, and makes it ready.
func onOwnNodes(c podSets, nodes int, shape *scheduling.Shape) podSets {
	taken := map[string]bool{}
	for _, side := range [][]*cache.Pod{c.current, c.old} {
		for _, p := range side {
			if !strings.HasPrefix(p.Key.Name, "made") || p.Ready || p.Deleting {
				taken[p.Node] = true
			}
		}
	}
	out := podSets{old: c.old}
	for _, p := range c.old {
		p.Shape = shape
	}
	for _, p := range c.current {
		next := *p
		next.Shape = shape
		if !p.Ready && !p.Deleting {
			next.Node = ""
			for i := range nodes {
				if name := fmt.Sprint(i); !taken[name] {
					taken[name] = true
					next.Node = name
					next.Ready = true
					break
				}
			}
		}
		if next.Node == "" {
			out.neededPorts = shape.Ports
		}
		out.current = append(out.current, &next)
	}
	return out
}

// dropTerminating deletes the terminating Pods if now is true.
func dropTerminating(c podSets, now bool) podSets {
	filter := func(pods []*cache.Pod) (out []*cache.Pod) {
		for _, p := range pods {
			if !now || !p.Deleting {
				out = append(out, p)
			}
		}
		return out
	}
	return podSets{current: filter(c.current), old: filter(c.old)}
}

func TestWorstIsDeterministic(t *testing.T) {
	pod := func(name string, g core.Severity) *cache.Pod {
		return &cache.Pod{Key: state.Key{Name: name}, Problem: &core.PodProblem{Severity: g}}
	}
	all := []*cache.Pod{pod("e", core.NotReady), pod("d", core.Crashing), pod("c", core.Unschedulable), {Key: state.Key{Name: "a"}}, pod("b", core.Crashing)}
	if got := worst(all); got.Key.Name != "b" {
		t.Errorf("worst = %s, want b (the first crashing Pod by name)", got.Key.Name)
	}
	if got := worst(all[3:4]); got != nil {
		t.Errorf("worst = %s, want nil for a Pod without problems", got.Key.Name)
	}
}
