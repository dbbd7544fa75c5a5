package deployment

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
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
	"github.com/skein-dev/skein/internal/testtier"
)

var noon = time.Date(2000, 1, 1, 12, 0, 0, 0, time.UTC)

// troupe reads Pods: "a@n1" is ready on n1, "b?n1" is there and not ready, "c"
// waits for a node, "d-n1" is going, "e!n1" has failed, "f~n1" has just become ready
// and is to leave. Each is a second newer than the one before it.
func troupe(text string) []*cache.Pod {
	var out []*cache.Pod
	for i, word := range strings.Fields(text) {
		p := &cache.Pod{Phase: corev1.PodRunning, Created: noon.Add(-time.Hour + time.Duration(i)*time.Second), Since: noon.Add(-time.Minute)}
		at := strings.IndexAny(word, "@?-!~")
		if at < 0 {
			at = len(word)
		} else {
			p.Node = word[at+1:]
			p.Ready, p.Deleting = word[at] == '@', word[at] == '-'
			switch word[at] {
			case '!':
				p.Phase = corev1.PodFailed
			case '~':
				p.Ready, p.Since, p.Evicted = true, noon, "its node is drained"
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
		wish         strategy
		current, old string
		create       int
		remove       string
	}{
		"nothing there":                   {wish: three, create: 3},
		"all there":                       {wish: three, current: "a@1 b@2 c@3"},
		"one is going":                    {wish: three, current: "a@1 b@2 c-3", create: 1},
		"one has failed":                  {wish: three, current: "a@1 b@2 c!3", create: 1, remove: "c"},
		"one waits":                       {wish: three, current: "a@1 b@2 c"},
		"too many: the unbound first":     {wish: three, current: "a@1 b@2 c@3 d", remove: "d"},
		"then what is not ready":          {wish: three, current: "a@1 b?2 c@3 d@4", remove: "b"},
		"then from the fullest node":      {wish: three, current: "a@1 b@2 c@2 d@3", remove: "c"},
		"then the newest":                 {wish: three, current: "a@1 b@2 c@3 d@4", remove: "d"},
		"from the fullest nodes, evenly":  {wish: strategy{replicas: 2}, current: "a@1 b@1 c@1 d@2 e@2", remove: "c e b"},
		"to nothing":                      {wish: strategy{}, current: "a@1 b@2", remove: "b a"},
		"a rollout begins with the surge": {wish: three, old: "a@1 b@2 c@3", create: 1},
		"and waits for what is new":       {wish: three, current: "x?1", old: "a@1 b@2 c@3"},
		"then an old one goes":            {wish: three, current: "x@1", old: "a@1 b@2 c@3", remove: "c"},
		"what goes makes room":            {wish: three, current: "x@1", old: "a@1 b@2 c-3", create: 1},
		"the last step":                   {wish: three, current: "x@1 y@2 z@3", old: "a@1", remove: "a"},
		"no surge: old ones go first":     {wish: strategy{replicas: 3, unavailable: 1}, old: "a@1 b@2 c@3", remove: "c"},
		"no surge: their room is taken":   {wish: strategy{replicas: 3, unavailable: 1}, old: "a@1 b@2 c-3", create: 1},
		"old ones that serve nobody go":   {wish: three, old: "a@1 b?2 c", create: 1, remove: "c b"},
		"a new one that leaves proves nothing": {
			wish: strategy{replicas: 3, surge: 1, minReady: 10 * time.Second}, old: "a@1 b@2 c@3 x~1",
		},
		"more surge than replicas":           {wish: strategy{replicas: 1, surge: 5}, old: "a@1", create: 1},
		"fewer and another template at once": {wish: strategy{replicas: 1, surge: 1}, old: "a@1 b@2 c@3", remove: "c b"},
		"recreate: all of the old go":        {wish: strategy{replicas: 2, recreate: true}, old: "a@1 b@2", remove: "a b"},
		"recreate: until they are gone":      {wish: strategy{replicas: 2, recreate: true}, old: "a-1"},
		"recreate: then the new come":        {wish: strategy{replicas: 2, recreate: true}, create: 2},
		"paused: no new template":            {wish: strategy{replicas: 2, paused: true}, current: "a@1 b@2", old: ""},
		"paused: what is missing comes":      {wish: strategy{replicas: 3, paused: true}, current: "a@1", old: "b@2", create: 1},
		"paused: what is too many goes":      {wish: strategy{replicas: 1, paused: true}, current: "a@1", old: "b@2 c@3", remove: "c a"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			d := tt.wish.Plan(podSets{current: troupe(tt.current), old: troupe(tt.old)}, noon)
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

// While nothing of a new revision is available, the one before it serves, and grows with what
// is wanted.
func TestTheProvenRevisionGrowsUntilTheNewOneIsAvailable(t *testing.T) {
	eight := strategy{replicas: 8, surge: 2, unavailable: 2}
	tests := map[string]struct {
		wish            strategy
		current, old    string
		create, restore int
		remove          string
	}{
		"scaled up while the new one is broken": {wish: eight, current: "x?1", old: "a@1 b@2", create: 3, restore: 4},
		"what is made of it may start":          {wish: eight, current: "w?1 x?1 y?1 z?1", old: "a@1 b@2 c?1 d?2 e f"},
		"and no more than that":                 {wish: eight, current: "w?1 x?1", old: "a@1 b@2 c?1 d?2 e f g", remove: "g", create: 1},
		"the new one is available":              {wish: eight, current: "x@1", old: "a@1 b@2", create: 7},
		"an old one was lost":                   {wish: strategy{replicas: 3, surge: 1}, current: "x?1", old: "a@1 b@2", restore: 1},
		"an old one leaves its node":            {wish: strategy{replicas: 2, surge: 2}, current: "x?1", old: "a@1 b~2", create: 1},
		"it serves no more either":              {wish: strategy{replicas: 3, surge: 1}, current: "x?1", old: "a?1 b?2", create: 1, remove: "b a"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			old := troupe(tt.old)
			for _, p := range old {
				p.Owner = "before"
			}
			d := tt.wish.Plan(podSets{current: troupe(tt.current), old: old, proven: "before"}, noon)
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

func TestPlanSaysWhenTimeAloneChangesSomething(t *testing.T) {
	w := strategy{replicas: 1, minReady: 90 * time.Second}
	if d := w.Plan(podSets{current: troupe("a@1")}, noon); d.again != 30*time.Second {
		t.Errorf("ready for 60 s of 90: look again in %s, want 30s", d.again)
	}
	failed := troupe("a!1")
	failed[0].CreatedAt = noon.Add(-4 * time.Second)
	if d := w.Plan(podSets{current: failed}, noon); d.again != 6*time.Second || d.create != 0 || len(d.remove) != 0 {
		t.Errorf("failed after 4 s: %+v, want to look again in 6s and nothing else", d)
	}
}

// Whatever there is, one step keeps within the bounds, and steps end where
// nothing is left to do, as long as what is new gets ready.
func TestRolloutPlanKeepsItsBoundsAndEnds(t *testing.T) {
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
			return troupe(strings.Join(words, " "))
		}
		have := podSets{current: draw("new"), old: draw("old")}
		if rapid.Bool().Draw(t, "proven") {
			have.proven = "before"
			for _, p := range have.old {
				p.Owner = rapid.SampledFrom([]string{"before", "other"}).Draw(t, "owner")
			}
		}
		made := 0
		for range 60 {
			d := w.Plan(have, noon)
			before, after := count(have), count(apply(have, d, &made))
			if d.create+d.restore > 0 && after.active > max(w.replicas+w.surge, before.active) {
				t.Fatalf("%d Pods, more than %d and %d", after.active, w.replicas, w.surge)
			}
			if least := min(w.replicas-w.unavailable, before.available); !w.recreate && after.available < least {
				t.Fatalf("%d available after removing %d, %d before, least %d", after.available, len(d.remove), before.available, least)
			}
			next := mature(apply(have, d, &made))
			if d.create+d.restore == 0 && len(d.remove) == 0 && count(next) == before && len(next.old) == len(have.old) {
				if before.active != w.replicas || len(have.old) > 0 {
					t.Fatalf("at rest with %d of %d Pods, %d of them old", before.active, w.replicas, len(have.old))
				}
				return
			}
			have = next
		}
		t.Fatalf("no rest after 60 steps: %d new, %d old", len(have.current), len(have.old))
	})
}

type counted struct{ active, available int }

func count(c podSets) (n counted) {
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

// apply makes and removes; what is removed where it runs is going first.
func apply(c podSets, d step, made *int) podSets {
	gone := map[*cache.Pod]bool{}
	for _, r := range d.remove {
		gone[r.pod] = true
	}
	side := func(pods []*cache.Pod) (out []*cache.Pod) {
		for _, p := range pods {
			if !gone[p] {
				out = append(out, p)
			} else if p.Node != "" && !p.Finished() {
				leaving := *p
				leaving.Deleting, leaving.Ready = true, false
				out = append(out, &leaving)
			}
		}
		return out
	}
	out := podSets{current: side(c.current), old: side(c.old), proven: c.proven}
	for i := 0; i < d.restore && c.proven != ""; i++ {
		*made++
		again := troupe(fmt.Sprintf("made%d?%d", *made, *made%3))
		again[0].Owner = c.proven
		out.old = append(out.old, again...)
	}
	for range d.create {
		*made++
		out.current = append(out.current, troupe(fmt.Sprintf("made%d?%d", *made, *made%3))...)
	}
	return out
}

// mature lets new Pods get ready and those that are going be gone.
func mature(c podSets) podSets {
	side := func(pods []*cache.Pod, ready bool) (out []*cache.Pod) {
		for _, p := range pods {
			if p.Deleting {
				continue
			}
			if ready && p.Active() {
				grown := *p
				grown.Ready, grown.Node = true, max(p.Node, "1")
				p = &grown
			}
			out = append(out, p)
		}
		return out
	}
	return podSets{current: side(c.current, true), old: side(c.old, false), proven: c.proven}
}

func TestWishReadsADeployment(t *testing.T) {
	five := int32(5)
	of := func(surge, unavailable string) *appsv1.Deployment {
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
		"defaults":           {&appsv1.Deployment{Spec: appsv1.DeploymentSpec{Replicas: &five}}, 2, 1},
		"numbers":            {of("3", "2"), 3, 2},
		"shares":             {of("50%", "50%"), 3, 2},
		"never both nothing": {of("0", "10%"), 0, 1},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			if w := strategyOf(tt.d); w.surge != tt.surge || w.unavailable != tt.unavailable || w.replicas != 5 {
				t.Errorf("surge %d, unavailable %d, replicas %d; want %d, %d, 5", w.surge, w.unavailable, w.replicas, tt.surge, tt.unavailable)
			}
		})
	}
}

func TestShapeIsWhatAPodAsksOfItsNode(t *testing.T) {
	ask := func(cpu, memory string) corev1.ResourceRequirements {
		return corev1.ResourceRequirements{Requests: corev1.ResourceList{
			corev1.ResourceCPU: resource.MustParse(cpu), corev1.ResourceMemory: resource.MustParse(memory),
		}}
	}
	always := corev1.ContainerRestartPolicyAlways
	spec := &corev1.PodSpec{
		NodeSelector: map[string]string{"disk": "ssd"},
		InitContainers: []corev1.Container{
			{Image: "side", Resources: ask("100m", "64Mi"), RestartPolicy: &always, Ports: []corev1.ContainerPort{{ContainerPort: 90, HostPort: 9090}}},
			{Image: "init", Resources: ask("1", "32Mi"), Ports: []corev1.ContainerPort{{ContainerPort: 91, HostPort: 9191}}},
		},
		Containers: []corev1.Container{
			{Image: "a", Resources: ask("250m", "128Mi"), Ports: []corev1.ContainerPort{{ContainerPort: 80}, {ContainerPort: 53, HostPort: 5353, Protocol: corev1.ProtocolUDP}}},
			{Image: "a", Resources: ask("250m", "128Mi")},
		},
	}
	want := &scheduling.Shape{
		CPU: 1100, Memory: (64 + 256) << 20, Selector: map[string]string{"disk": "ssd"},
		Ports: []scheduling.Port{{Protocol: "TCP", Number: 9090}, {Protocol: "UDP", Number: 5353}}, Images: []string{"side:latest", "init:latest", "a:latest"},
		Takes: quota.Takes(spec),
	}
	if diff := cmp.Diff(want, cache.ShapeOf(spec), cmp.AllowUnexported(scheduling.Shape{})); diff != "" {
		t.Errorf("shape (-want +got):\n%s", diff)
	}
	spec.HostNetwork = true
	if got := cache.ShapeOf(spec).Ports; len(got) != 3 || got[1] != (scheduling.Port{Protocol: "TCP", Number: 80}) {
		t.Errorf("ports on the host's network: %v", got)
	}
}

// Whatever there is, a canary and a pause keep within the bounds, and come to rest
// with the Pods of two revisions, as many of each as there are to be.
func TestCanaryPlanKeepsItsBoundsAndEnds(t *testing.T) {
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
			return troupe(strings.Join(words, " "))
		}
		have := podSets{current: draw("new"), base: draw("base"), old: draw("old"), hasBase: true}
		for _, p := range have.old {
			p.Evicted = "its node is drained"
		}
		all := func(c podSets) counted { return count(podSets{current: c.current, old: slices.Concat(c.base, c.old)}) }
		made := 0
		for range 60 {
			d := w.Plan(have, noon)
			fresh := apply(podSets{current: have.current, old: have.old}, d, &made)
			rest := apply(podSets{current: have.base}, step{create: d.restore, remove: d.remove}, &made)
			next := podSets{current: fresh.current, base: rest.current, old: fresh.old, hasBase: true}
			before, after := all(have), all(next)
			if d.create+d.restore > 0 && after.active > max(w.replicas+w.surge, before.active) {
				t.Fatalf("%d Pods, more than %d and %d", after.active, w.replicas, w.surge)
			}
			if least := min(w.replicas-w.unavailable, before.available); after.available < least {
				t.Fatalf("%d available, %d before, least %d", after.available, before.available, least)
			}
			grown := mature(podSets{current: next.current, old: next.old})
			next.current, next.old, next.base = grown.current, grown.old, mature(podSets{current: next.base}).current
			if d.create+d.restore+len(d.remove) == 0 && all(next) == before && len(next.old) == len(have.old) && len(next.current) == len(have.current) {
				if before.active != w.replicas || len(have.old) > 0 || !w.paused && len(have.current) != min(w.canary, w.replicas) {
					t.Fatalf("at rest with %d new, %d of the base and %d old Pods", len(have.current), len(have.base), len(have.old))
				}
				return
			}
			have = next
		}
		t.Fatalf("no rest after 60 steps: %d new, %d of the base, %d old", len(have.current), len(have.base), len(have.old))
	})
}

// Whatever there is: Pods that write to their machine are never more than wanted, and
// where each machine has one port, all are replaced in the end, one missing at most.
func TestOnlyOneHoldsWhatOnlyOneMayHold(t *testing.T) {
	shape := &scheduling.Shape{Ports: []scheduling.Port{{Protocol: "TCP", Number: 80}}}
	testtier.Check(t, func(t *rapid.T) {
		replicas := rapid.IntRange(1, 5).Draw(t, "replicas")
		w := strategy{replicas: replicas, surge: rapid.IntRange(1, 3).Draw(t, "surge")}
		most := replicas + w.surge
		if rapid.Bool().Draw(t, "writes") {
			w.stopFirst("/data")
			most = replicas
		}
		var words []string
		for i := range replicas {
			words = append(words, fmt.Sprintf("old%d@%d", i, i))
		}
		have, made := podSets{old: troupe(strings.Join(words, " "))}, 0
		for range 100 {
			have = onOwnNodes(have, replicas, shape)
			n := count(have).active
			if w.hostPath != "" { // one that stops writes still
				n = len(have.current) + len(have.old)
			}
			if n > most {
				t.Fatalf("%d Pods, want %d at most", n, most)
			}
			if n := count(have).available; n < replicas-1 {
				t.Fatalf("%d of %d Pods are available", n, replicas)
			}
			d := w.Plan(have, noon)
			if len(have.old) == 0 && d.create == 0 && len(d.remove) == 0 && count(have).available == replicas {
				return
			}
			have = gone(apply(have, d, &made), rapid.Bool().Draw(t, "gone"))
		}
		t.Fatalf("no end: %d new, %d old", len(have.current), len(have.old))
	})
}

// onOwnNodes finds a node for each Pod, as long as there is one without any, where it
// gets ready.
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
		if next.Shape = shape; !p.Ready && !p.Deleting {
			next.Node = ""
			for i := range nodes {
				if name := fmt.Sprint(i); !taken[name] {
					taken[name], next.Node, next.Ready = true, name, true
					break
				}
			}
		}
		if next.Node == "" {
			out.wantPorts = shape.Ports
		}
		out.current = append(out.current, &next)
	}
	return out
}

// gone lets those that stop be gone, or not yet.
func gone(c podSets, now bool) podSets {
	left := func(pods []*cache.Pod) (out []*cache.Pod) {
		for _, p := range pods {
			if !now || !p.Deleting {
				out = append(out, p)
			}
		}
		return out
	}
	return podSets{current: left(c.current), old: left(c.old)}
}

func TestTheWorstPodIsTheSameEachTime(t *testing.T) {
	of := func(name string, g core.Severity) *cache.Pod {
		return &cache.Pod{Key: state.Key{Name: name}, Problem: &core.PodProblem{Severity: g}}
	}
	all := []*cache.Pod{of("e", core.NotReady), of("d", core.Crashing), of("c", core.Unschedulable), {Key: state.Key{Name: "a"}}, of("b", core.Crashing)}
	if got := worst(all); got.Key.Name != "b" {
		t.Errorf("the worst is %s, want b: of those that crash the first by name", got.Key.Name)
	}
	if got := worst(all[3:4]); got != nil {
		t.Errorf("%s is ill, and nothing is known to be wrong with it", got.Key.Name)
	}
}
