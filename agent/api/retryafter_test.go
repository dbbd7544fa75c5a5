package api_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/skein-dev/skein/agent/api"
	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

func TestRetryableErrorsHaveRetryAfter(t *testing.T) {
	c := newKubeCluster(t)
	rpc := func(client *apitest.KubeClient, procedure, message string) apitest.KubeResponse {
		return client.Do("POST", procedure, message, "Content-Type", typeJSON)
	}
	want := func(name string, got apitest.KubeResponse, code int, retryAfter string) {
		t.Helper()
		if got.Code != code || got.Header.Get("Retry-After") != retryAfter {
			t.Errorf("%s: got %d with Retry-After %q, want %d with %q: %s", name, got.Code, got.Header.Get("Retry-After"), code, retryAfter, got.Body)
		}
	}
	const list, patch = `{"kind":"pods"}`, `{"object":{"kind":"configmaps","name":"a"},"mergePatch":"eyJkYXRhIjp7ImsiOiJ2In19"}`
	root := c.leader.Kube("")
	root.Do("POST", kubeConfigMaps, `metadata: {name: a}`).Want(http.StatusCreated)

	c.peers.handlers["n2"].Close()
	want("read with an unreachable leader", rpc(c.client, skeinv1connect.ClusterServiceListTokensProcedure, "{}"), 503, "1")
	want("write that may have been applied", rpc(c.client, skeinv1connect.ClusterServicePatchProcedure, patch), 503, "")

	c.leader.Consensus.SetLeader("")
	peer := httptest.NewServer(c.leader.Server.KubePeerHandler()) // does not wait for an election
	defer peer.Close()
	c.client.Config.Host = peer.URL + "/kubernetes"
	want("Kubernetes write without a leader", c.client.Do("POST", kubeConfigMaps, `metadata: {name: b}`).Want(503, `"retryAfterSeconds":1`), 503, "1")
	want("Kubernetes read without a leader", c.client.Do("GET", kubeConfigMaps, ""), 503, "1")
	want("RPC without a leader", rpc(root, skeinv1connect.ClusterServicePatchProcedure, patch), 503, "1")

	for range api.MaxCalls {
		c.leader.Server.CallLimit().Acquire("root@" + c.leader.Server.Cfg.Name)
	}
	want("too many RPCs", rpc(root, skeinv1connect.ClusterServiceGetProcedure, list), 429, "1")
	want("too many Kubernetes requests", root.Do("GET", kubeConfigMaps, ""), 429, "1")
}

func TestRetryable(t *testing.T) {
	t.Parallel()
	for err, want := range map[error]bool{
		fmt.Errorf("commit: %w", consensus.ErrNotLeader):                     true,
		fmt.Errorf("%w: %w", consensus.ErrUncertain, consensus.ErrNotLeader): false,
		&store.Error{Reason: store.TooManyRequests}:                          true,
		&store.Error{Reason: store.Exhausted}:                                false,
	} {
		if got := backend.Retryable(err); got != want {
			t.Errorf("Retryable(%#v) = %t, want %t", err, got, want)
		}
	}
}
