package dataplane

import (
	"testing"
	"testing/synctest"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

func TestFallbackToTerminatingEndpoints(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		first := testEndpoint{addr: "10.64.0.1", node: "n1", terminating: true, serving: true}
		second := testEndpoint{addr: "10.64.1.1", node: "n2"}
		w.put(web(), slice(first, second))
		w.expectEqual("second endpoint is ready", at("10.64.1.1"), w.endpointsOf(vip))
		second.terminating = true
		w.put(slice(first, second))
		w.expectEqual("one endpoint stopped serving", at("10.64.0.1"), w.endpointsOf(vip))
		w.expectEqual("node port", at("10.64.0.1"), w.endpointsOf(port))
		second.serving = true
		w.put(slice(first, second))
		w.expectEqual("both endpoints are terminating", at("10.64.0.1", "10.64.1.1"), w.endpointsOf(vip))
		w.suspect("n2")
		w.expectEqual("one node is suspect", at("10.64.0.1"), w.endpointsOf(vip))
		w.suspect()
		w.reportReadiness("n1", nil, []types.UID{"10.64.0.1"})
		w.expectEqual("one Pod is reported unready", at("10.64.1.1"), w.endpointsOf(vip))
		w.reportReadiness("n1", nil, nil)
		local := web()
		local.Spec.ExternalTrafficPolicy = corev1.ServiceExternalTrafficPolicyLocal
		second.terminating = false
		w.put(local, slice(first, second))
		w.expectEqual("node port with Local policy", at("10.64.0.1"), w.endpointsOf(port))
		w.expectEqual("ClusterIP ignores the external policy", at("10.64.1.1"), w.endpointsOf(vip))
		w.put(slice(first, testEndpoint{addr: "10.64.1.2", node: "n2", unready: true}))
		w.expectEqual("replacement is not ready yet", at("10.64.0.1"), w.endpointsOf(vip))
		w.put(slice())
		w.expectEqual("no endpoints", at(), w.endpointsOf(vip))
	})
}
