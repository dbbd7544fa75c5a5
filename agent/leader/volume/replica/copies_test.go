package replica

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object/storage"
)

var now = time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)

// whole is a copy that was made a while ago.
func whole(node string, ago time.Duration) storage.VolumeCopy {
	return storage.VolumeCopy{Node: node, At: now.Add(-ago), Bytes: 1 << 30}
}

func TestWhichNodesKeepCopies(t *testing.T) {
	full := whole("b", time.Hour)
	full.Problem, full.Since = "no space left on device", now.Add(-time.Hour)
	for name, tt := range map[string]struct {
		copies string // as the claim wants them
		have   []storage.VolumeCopy
		change func(map[string]*node)
		move   string
		want   string
	}{
		"another zone comes first":                          {want: "c"},
		"two are in two zones":                              {copies: "2", want: "c d"},
		"none is wanted":                                    {copies: "0", have: []storage.VolumeCopy{whole("b", 0)}},
		"a copy stays, though another node would be better": {have: []storage.VolumeCopy{whole("b", 0)}, want: "b"},
		"one that is away for a while keeps its copy": {
			have: []storage.VolumeCopy{whole("b", time.Minute)}, want: "b",
			change: func(n map[string]*node) { n["b"].ready, n["b"].lost = false, longLost-1 },
		},
		"one that is long lost is replaced, and its copy kept until the new one is whole": {
			have: []storage.VolumeCopy{whole("b", time.Hour)}, want: "b c",
			change: func(n map[string]*node) { n["b"].ready, n["b"].lost = false, longLost },
		},
		"the new one is whole": {
			have: []storage.VolumeCopy{whole("b", time.Hour), whole("c", 0)}, want: "c",
			change: func(n map[string]*node) { n["b"].ready, n["b"].lost = false, longLost },
		},
		"the lost one was back before the new one was whole": {have: []storage.VolumeCopy{whole("b", time.Hour), {Node: "c"}}, want: "b"},
		"one that was removed is replaced": {
			have: []storage.VolumeCopy{whole("gone", 0)}, want: "c",
		},
		"one without disk is replaced": {
			have: []storage.VolumeCopy{full}, want: "b c",
			change: func(n map[string]*node) { n["b"].taken = true },
		},
		"no node has room": {
			have:   []storage.VolumeCopy{full},
			change: func(n map[string]*node) { n["b"].taken, n["c"].free, n["d"].free = true, 1, 1 }, want: "b",
		},
		"the owner is away":            {change: func(n map[string]*node) { n["a"].ready = false }},
		"a cordoned node gets nothing": {change: func(n map[string]*node) { n["c"].taken = true }, want: "d"},
		"the one with more disk":       {change: func(n map[string]*node) { n["c"].taken, n["b"].free = true, 1<<50 }, want: "b"},
		"one that has many already":    {change: func(n map[string]*node) { n["c"].taken, n["d"].kept = true, 5 }, want: "b"},
		"where it moves to gets one":   {have: []storage.VolumeCopy{whole("b", 0)}, move: "d", want: "b d"},
		"the owner has no copy":        {have: []storage.VolumeCopy{whole("a", 0), whole("b", 0)}, want: "b"},
	} {
		t.Run(name, func(t *testing.T) {
			p := &pass{Controller: &Controller{Term: &controller.Term{Cache: cache.New(slog.New(slog.DiscardHandler), time.Now)}}, now: now, nodes: map[string]*node{}}
			for _, n := range []node{{name: "a", zone: "1"}, {name: "b", zone: "1"}, {name: "c", zone: "2"}, {name: "d", zone: "1"}} {
				n.ready, n.free = true, 100<<30
				p.nodes[n.name] = &n
			}
			p.nodes["d"].free++ // chosen before b
			if tt.change != nil {
				tt.change(p.nodes)
			}
			claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "data", Namespace: "default", UID: "1"}}
			if tt.copies != "" {
				claim.Annotations = map[string]string{storage.AnnotationCopies: tt.copies}
			}
			v := &volume{PersistentVolume: storage.ProvisionedVolume{Claim: claim, Node: "a"}.Object(), Claim: claim, Copies: tt.have, state: &storage.VolumeState{}}
			v.group = &group{volumes: []*volume{v}}
			if tt.move != "" {
				v.Move = &storage.VolumeMove{To: tt.move}
			}
			if err := p.chooseCopies(v); err != nil {
				t.Fatal(err)
			}
			if got := strings.Join(names(v.Copies), " "); got != tt.want {
				t.Errorf("copies are on %q, want %q", got, tt.want)
			}
		})
	}
}
