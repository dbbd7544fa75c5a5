package dataplane

import (
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/runtime/loadbalancer"
)

func TestEgressLimitBoundsOtherPolicies(t *testing.T) {
	const own, sibling, source, outside = "10.64.1.1", "10.64.1.2", "10.64.2.1", "198.51.100.7"
	closed := object.ResolvedRule{Peers: []string{own, sibling}}
	open := object.ResolvedRule{Peers: []string{own, sibling}, Blocks: []string{"128.0.0.0/1"}}

	for name, tt := range map[string]struct {
		limit  object.ResolvedRule
		policy *[]object.ResolvedRule
		want   []string
	}{
		"no policy":          {closed, nil, []string{own, sibling}},
		"allow all":          {closed, &[]object.ResolvedRule{{All: true}}, []string{own, sibling}},
		"shared network":     {closed, &[]object.ResolvedRule{{Peers: []string{own, source}}}, []string{own}},
		"deny all":           {open, &[]object.ResolvedRule{}, nil},
		"egress":             {open, nil, []string{own, sibling, outside}},
		"egress, allow all":  {open, &[]object.ResolvedRule{{All: true}}, []string{own, sibling, outside}},
		"egress, one subnet": {open, &[]object.ResolvedRule{{Blocks: []string{"198.51.100.0/24", "10.64.2.0/24"}}}, []string{outside}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newFixture(t)
				w.put(&object.ResolvedNetworkPolicy{
					ObjectMeta: metav1.ObjectMeta{Name: networking.EgressLimitName, Namespace: "default"}, Spec: networking.EgressLimit(tt.limit),
				}, &object.ResolvedNetworkPolicy{
					ObjectMeta: metav1.ObjectMeta{Name: "own", Namespace: "default"}, Spec: networking.ResolvedNetworkPolicySpec{Egress: tt.policy},
				})
				synctest.Wait()

				addr := netip.MustParseAddr("10.64.0.1")
				if err := w.dp.Admit(t.Context(), pod("web", nil), addr); err != nil {
					t.Fatal(err)
				}
				class, isolated := w.table.Config().Policy.Egress[addr]

				var got []string
				for _, to := range []string{own, sibling, source, outside} {
					if slices.ContainsFunc(class.Rules, func(r loadbalancer.Rule) bool { return allowsAddr(r, netip.MustParseAddr(to)) }) {
						got = append(got, to)
					}
				}
				if !isolated || !slices.Equal(got, tt.want) {
					t.Errorf("isolated = %t, and the Pod can reach %v; want only %v", isolated, got, tt.want)
				}
			})
		})
	}
}
