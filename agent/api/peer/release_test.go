package peer_test

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestReportValidatesPodAddress(t *testing.T) {
	t.Parallel()
	tests := map[string]struct {
		addr string
		host bool
		ok   bool
	}{
		"own range":                   {"10.64.1.5", false, true},
		"own second range":            {"10.64.7.5", false, true},
		"another node's range":        {"10.64.2.5", false, false},
		"Service address":             {"10.96.0.7", false, false},
		"external address":            {"192.0.2.9", false, false},
		"IPv6 address":                {"2001:db8::1", false, false},
		"none":                        {"nonsense", false, false},
		"host address":                {"192.0.2.1", true, true},
		"Pod address as host address": {"10.64.2.5", true, false},
		"loopback address":            {"127.0.0.1", true, false},
		"link-local address":          {"169.254.169.254", true, false},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			w := apitest.New(t)
			row, _ := w.Consensus.Store().Get(state.Key{Kind: object.KindNode, Name: "n1"})
			n, err := object.Decode[corev1.Node](row)
			if err != nil {
				t.Fatal(err)
			}
			object.SetPodCIDRs(n, []netip.Prefix{netip.MustParsePrefix("10.64.1.0/24"), netip.MustParsePrefix("10.64.7.0/24")})
			op, err := object.Put(n, row.Version)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := w.Consensus.Commit(t.Context(), &logv1.Txn{Ops: []*logv1.Op{op}}); err != nil {
				t.Fatal(err)
			}
			w.Put(&corev1.Pod{
				ObjectMeta: metav1.ObjectMeta{Name: "p", Namespace: "default", UID: "u"},
				Spec:       corev1.PodSpec{NodeName: "n1", HostNetwork: tt.host, Containers: []corev1.Container{{Name: "c", Image: "i"}}},
			})
			for _, status := range []corev1.PodStatus{
				{Phase: corev1.PodRunning, PodIP: tt.addr}, {Phase: corev1.PodRunning, PodIPs: []corev1.PodIP{{IP: tt.addr}}},
			} {
				body, err := json.Marshal(status)
				if err != nil {
					t.Fatal(err)
				}
				err = w.Server.ApplyReport(t.Context(), "n1", &skeinv1.ReportRequest{Pods: []*skeinv1.PodStatus{{Namespace: "default", Name: "p", Uid: "u", Status: body}}})
				if tt.ok != (err == nil) || err != nil && !strings.Contains(err.Error(), fmt.Sprintf("%q of pod default/p does not belong to node n1", tt.addr)) {
					t.Errorf("ApplyReport(%s) = %v, want an error only for an address that does not belong to the node", body, err)
				}
			}
		})
	}
}
