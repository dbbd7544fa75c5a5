//go:build lab && clients

package labtest

import (
	"encoding/base64"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"k8s.io/client-go/util/cert"
)

// installInjector builds and deploys the Pod webhook in testdata.
func (k *kubeLab) installInjector() {
	k.Helper()
	dir := k.TempDir()
	build := exec.CommandContext(k.Context(), "go", "build", "-C", clientData+"/injector", "-o", filepath.Join(dir, "injector"), "main.go")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	k.succeed(build)
	k.Setenv("PATH", dir+string(os.PathListSeparator)+os.Getenv("PATH"))
	k.importImage("injector:local", "injector")

	chain, key, err := cert.GenerateSelfSignedCertKey("injector.default.svc", nil, nil)
	if err != nil {
		k.Fatal(err)
	}
	k.kubectl("create", "secret", "generic", "injector", "--from-literal=tls.crt="+string(chain), "--from-literal=tls.key="+string(key))
	manifest := filepath.Join(dir, "injector.yaml")
	k.writeFile(manifest, strings.ReplaceAll(k.readFile(clientData+"/injector.yaml"), "CA_BUNDLE", base64.StdEncoding.EncodeToString(chain)))
	k.kubectl("apply", "-f", manifest)
	k.kubectl("rollout", "status", "deploy/injector")
}

// The only Pod of a webhook that matches all Pods loses power. It is replaced without its own
// approval, and then admits the replacements of the other lost Pods.
func TestClientsPodWebhookLosesPower(t *testing.T) {
	k := startKubeLab(t)
	k.installInjector()
	nodesOf := func(selector string) string {
		return k.kubectl("get", "pods", "-l", selector, "-o", "jsonpath={.items[*].spec.nodeName}")
	}
	k.kubectl("create", "deployment", "web", "--image=skein/demo:v1", "--replicas=3")
	k.kubectl("rollout", "status", "deploy/web")
	node := strings.TrimSpace(nodesOf("app=injector"))
	if nodes := nodesOf("app=web,injected"); len(strings.Fields(nodes)) != 3 || !strings.Contains(nodes, node) {
		t.Fatalf("the mutated Pods run on %q, want three Pods, including one on %s", nodes, node)
	}

	k.lab.lab("kill", node)
	start := time.Now()
	k.await(time.Minute, "three mutated Pods on the remaining nodes", func() string {
		got := k.do(k.client("kubectl", "get", "pods", "-l", "app=web,injected", "-o", "jsonpath={.items[*].spec.nodeName}"))
		if len(strings.Fields(got.out)) != 3 || strings.Contains(got.out, node) {
			return "nodes: " + got.out + got.err
		}
		return ""
	})
	t.Logf("the lost Pod was replaced after %s", time.Since(start))
	k.kubectl("rollout", "status", "deploy/web")
}
