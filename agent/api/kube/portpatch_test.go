package kube_test

import (
	"testing"

	"github.com/skein-dev/skein/agent/api/apitest"
)

// The patches are those that kubectl edit generates.
func TestPatchThatLosesPortIsRefused(t *testing.T) {
	const (
		services = "/api/v1/namespaces/default/services"
		twice    = `"$setElementOrder/ports": [{"port": 53}, {"port": 53}]`
		refusal  = "share the number 53"
	)
	k := apitest.New(t).Kube("")
	k.Do("POST", services, `{metadata: {name: one}, spec: {ports: [{name: u, port: 53, protocol: UDP}]}}`).Want(201)
	k.Do("POST", services, `{metadata: {name: two}, spec: {ports: [{name: u, port: 53, protocol: UDP}, {name: t, port: 53}]}}`).Want(201)
	k.Do("POST", deployments, web).Want(201)
	container := func(fields string) string {
		return `{"spec": {"template": {"spec": {"containers": [{"name": "web", ` + fields + `}]}}}}`
	}
	for _, tt := range []struct {
		path, patch string
		code        int
		text        string
	}{
		{services + "/one", `{"spec": {` + twice + `, "ports": [{"name": "t", "port": 53, "protocol": "TCP"}]}}`, 422, refusal},
		{services + "/two", `{"spec": {"$setElementOrder/ports": [{"port": 53}], "ports": [{"$patch": "delete", "port": 53}]}}`, 422, refusal},
		{services + "/one", `{"spec": {"$setElementOrder/ports": [{"port": 53}], "ports": [{"port": 53, "protocol": "TCP"}]}}`, 200, "TCP"},
		{services + "/two", `{"spec": {"$setElementOrder/ports": [{"port": 53}, {"port": 53}, {"port": 80}], "ports": [{"name": "h", "port": 80}]}}`, 200, "UDP"},
		{deployments + "/web", container(`"$setElementOrder/ports": [{"containerPort": 53}], "ports": [{"containerPort": 53, "protocol": "UDP"}]`), 200, "UDP"},
		{deployments + "/web", container(`"$setElementOrder/ports": [{"containerPort": 53}, {"containerPort": 53}], "ports": [{"containerPort": 53, "protocol": "TCP"}]`), 422, "containers[web].ports"},
	} {
		k.Do("PATCH", tt.path, tt.patch, contentType, strategicPatch).Want(tt.code, tt.text)
	}
}
