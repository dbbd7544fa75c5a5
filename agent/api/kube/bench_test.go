package kube_test

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/skein-dev/skein/agent/api/apitest"
)

// BenchmarkApply measures a server-side apply that changes one field of a Deployment.
func BenchmarkApply(b *testing.B) {
	c := apitest.Start(b).Kube("")
	for i := 0; b.Loop(); i++ {
		body := fmt.Sprintf(`{"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": {
			"minReadySeconds": %d, "selector": {"matchLabels": {"app": "web"}},
			"template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "web", "image": "skein/demo:v1"}]}}}}`, i%2)
		resp := c.Do(http.MethodPatch, "/apis/apps/v1/namespaces/default/deployments/web?fieldManager=bench", body, "Content-Type", "application/apply-patch+yaml")
		if resp.Code >= http.StatusBadRequest {
			b.Fatalf("status %d: %s", resp.Code, resp.Body)
		}
	}
}
