//go:build lab && clients

package labtest

import (
	"encoding/json"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// traefikModule contains the CRDs and the ClusterRole that Traefik's documentation installs.
const traefikModule = "github.com/traefik/traefik/v3@v3.7.11"

// Traefik routes requests according to its custom resources, whichever API writes them.
func TestClientsTraefik(t *testing.T) {
	k := startKubeLab(t)
	var module struct{ Dir string }
	if err := json.Unmarshal([]byte(k.succeed(exec.CommandContext(t.Context(), "go", "mod", "download", "-json", traefikModule))), &module); err != nil {
		t.Fatal(err)
	}
	manifests := filepath.Join(module.Dir, "docs/content/reference/dynamic-configuration")
	k.importImage("traefik:local", "traefik")
	k.deploy()
	k.kubectl("apply", "-f", manifests+"/kubernetes-crd-definition-v1.yml", "-f", manifests+"/kubernetes-crd-rbac.yml")
	k.kubectl("apply", "-f", clientData+"/traefik.yaml")
	k.kubectl("rollout", "status", "deploy/traefik")
	addr := k.awaitMatch(k.background(k.client("kubectl", "port-forward", "deploy/traefik", ":8000")), `Forwarding from (127\S+) `)[1]

	awaitResponse := func(want ...string) {
		k.Helper()
		k.await(time.Minute, "Traefik's response", func() string {
			got := k.run("curl", "-sSi", "-H", "Host: web.localhost", "http://"+addr)
			for _, text := range want {
				if !strings.Contains(got, text) {
					return "got " + got + ", want " + text
				}
			}
			return ""
		})
	}
	awaitResponse("200 OK", "X-Label: first", "web-")
	k.skein("patch", "middleware/label", "-p", `{"spec": {"headers": {"customResponseHeaders": {"X-Label": "second"}}}}`)
	awaitResponse("200 OK", "X-Label: second")
	k.skein("delete", "ingressroute/web")
	awaitResponse("404 Not Found")
}
