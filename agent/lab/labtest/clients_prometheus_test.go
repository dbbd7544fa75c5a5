//go:build lab && clients

package labtest

import (
	"encoding/json"
	"fmt"
	"net/url"
)

// testPrometheus runs Prometheus in a Pod with a ServiceAccount, as its charts do.
func testPrometheus(k *kubeLab) {
	k.importImage("prometheus:local", "prometheus")
	k.deploy()
	k.kubectl("apply", "-f", clientData+"/prometheus.yaml")
	k.kubectl("rollout", "status", "deploy/prometheus")
	addr := k.awaitMatch(k.background(k.client("kubectl", "port-forward", "deploy/prometheus", ":9090")), `Forwarding from (127\S+) `)[1]
	defer func() {
		if k.Failed() {
			k.Log(k.kubectl("logs", "deploy/prometheus"), k.run("curl", "-fsS", "http://"+addr+"/api/v1/targets?state=active"))
		}
	}()

	expectSeries := func(query string, want int) {
		k.Helper()
		k.await(clientTimeout/3, query, func() string {
			text := k.run("curl", "-fsS", "http://"+addr+"/api/v1/query?query="+url.QueryEscape(query))
			var response struct{ Data struct{ Result []any } }
			if err := json.Unmarshal([]byte(text), &response); err != nil {
				k.Fatal(err)
			}
			if len(response.Data.Result) != want {
				return fmt.Sprintf("got %s, want %d series", text, want)
			}
			return ""
		})
	}
	for _, job := range []string{"cadvisor", "cadvisor-proxy"} {
		expectSeries(`up{job="`+job+`"} == 1`, 3)
		expectSeries(`container_memory_working_set_bytes{job="`+job+`",namespace="prometheus",container="web"} > 0`, 2)
	}
	// The demo program has no metrics, but Prometheus records "up" for every target it discovers.
	expectSeries(`up{job="service"}`, 1)
	for _, replicas := range []int{2, 3} {
		k.kubectl("scale", "deploy/web", fmt.Sprint("--replicas=", replicas))
		for _, job := range []string{"pod", "endpoints"} {
			expectSeries(`up{job="`+job+`"}`, replicas)
		}
	}
}
