package service_test

import (
	"net/netip"
	"slices"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/network/routernet"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/networking"
)

func TestEgressLimitFollowsPods(t *testing.T) {
	for name, tt := range map[string]struct {
		project, source string // the Pod runs in the namespace default
		allowEgress     bool
		reachesPod      bool
	}{
		"own Pod":                  {"default", "shop", false, true},
		"source":                   {"pr", "default", false, false},
		"source, with egress":      {"pr", "default", true, false},
		"third party":              {"pr", "shop", false, false},
		"third party, with egress": {"pr", "shop", true, true},
	} {
		t.Run(name, func(t *testing.T) {
			leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
				putManifest(w, "{apiVersion: v1, kind: Namespace, metadata: {name: pr}}")
				w.Put(&object.ResolvedNetworkPolicy{
					ObjectMeta: metav1.ObjectMeta{Namespace: tt.project, Name: networking.EgressLimitName, UID: "limit"}, Spec: networking.EgressLimit(),
				})
				w.Put(&cluster.ProjectCopy{ObjectMeta: metav1.ObjectMeta{Name: tt.project, UID: "copy"}, Source: tt.source, AllowEgress: tt.allowEgress})
				w.Settle()

				w.Deploy("web", 1, "web:v1")
				w.Settle()
				pod := w.OnlyPod()
				pod.Status.PodIP = "10.64.0.1"
				w.Put(pod)
				w.Settle()

				limit := leadertest.Decode[object.ResolvedNetworkPolicy](w, leadertest.MustGet(w, object.EgressLimitKey(tt.project)))
				reaches := func(addr string) bool {
					to := netip.AddrPortFrom(netip.MustParseAddr(addr), 80)
					return slices.ContainsFunc(*limit.Spec.Egress, func(r object.ResolvedRule) bool { return routernet.AllowsEgress(&r, to) })
				}
				if reaches(w.OnlyPod().Status.PodIP) != tt.reachesPod || reaches("198.51.100.7") != tt.allowEgress || !limit.Spec.Limit {
					w.T.Errorf("the limit allows %+v", *limit.Spec.Egress)
				}
			})
		})
	}
}
