//go:build lab

package labtest

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"
)

// requireAuth makes the registry require basic authentication.
func (c *testRegistry) requireAuth(user, password string) {
	next := c.Config.Handler
	c.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if u, p, ok := r.BasicAuth(); !ok || u != user || p != password {
			w.Header().Set("WWW-Authenticate", `Basic realm="private"`)
			http.Error(w, `{"errors":[{"code":"UNAUTHORIZED","message":"who are you"}]}`, http.StatusUnauthorized)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// login returns the manifest of an image pull Secret for the registry.
func (c *testRegistry) login(t *testing.T, name, user, password string) string {
	t.Helper()
	config, err := json.Marshal(map[string]any{"auths": map[string]any{c.addr: map[string]string{"username": user, "password": password}}})
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("{apiVersion: v1, kind: Secret, metadata: {name: %s}, type: kubernetes.io/dockerconfigjson, data: {.dockerconfigjson: %s}}",
		name, base64.StdEncoding.EncodeToString(config))
}

// A Pod can pull from a private registry once its image pull Secret is correct. The password never
// appears in the output.
func TestPrivateRegistryUsesPullSecret(t *testing.T) {
	r := countingRegistry(t)
	ref, _ := r.sleeper(t, "private:1", 1, 2)
	const password = "correct-horse-canary"
	r.requireAuth("app", password)
	l := startLab(t, 3)
	l.expectError(3, "401", "run", "stranger", "--image", ref, "--timeout", "4s")
	l.apply(r.login(t, "login", "app", "wrong"))
	deployment := fmt.Sprintf(`{apiVersion: apps/v1, kind: Deployment, metadata: {name: private}, spec: {replicas: 3, selector: {matchLabels: {app: private}},
  template: {metadata: {labels: {app: private}}, spec: {imagePullSecrets: [{name: login}, {name: none}], containers: [{name: c, image: %q}]}}}}`, ref)
	l.apply(deployment, "--no-wait")
	l.awaitEvents("FailedToRetrieveImagePullSecret", "none")
	l.awaitEvents("ErrImagePull", "401")
	l.apply(r.login(t, "login", "app", password))
	l.await(30*time.Second, "three running Pods with the right password", func() string {
		ready := 0
		for _, p := range l.pods("app=private") {
			if p.Status.Phase == "Running" {
				ready++
			}
		}
		if ready < 3 {
			return fmt.Sprint(ready, " running")
		}
		return ""
	})
	l.awaitEvents("Pulled", "private:1")
	for _, args := range [][]string{{"get", "events", "-o", "yaml"}, {"describe", "deploy/private"}, {"get", "pods", "-o", "yaml"}, {"get", "images", "-o", "yaml"}} {
		if got := l.skein(args...); strings.Contains(got, password) {
			t.Errorf("skein %s printed the password", strings.Join(args, " "))
		}
	}
}

// A command that waits for Pods shows the progress of image pulls.
func TestRunShowsPullProgress(t *testing.T) {
	r := countingRegistry(t)
	ref, _ := r.sleeper(t, "large:1", 2, 80)
	l := startLab(t, 2)
	got := l.try("run", "large", "--image", ref, "--replicas", "2", "--timeout", "2m")
	if got.code != 0 {
		t.Fatalf("run: exit code %d\n%s", got.code, got.err)
	}
	for _, node := range []string{"n1", "n2"} {
		if !strings.Contains(got.err, node+" is pulling "+ref) || !strings.Contains(got.err, node+" pulled "+ref) {
			t.Errorf("no pull progress for %s:\n%s", node, got.err)
		}
	}
}
