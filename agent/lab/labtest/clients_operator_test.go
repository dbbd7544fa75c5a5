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

// installOperator builds and deploys the operator in testdata.
func (k *kubeLab) installOperator() {
	k.Helper()
	dir := k.TempDir()
	build := exec.CommandContext(k.Context(), "go", "build", "-C", clientData+"/operator", "-ldflags=-s -w", "-o", filepath.Join(dir, "operator"))
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	k.succeed(build)
	k.Setenv("PATH", dir+string(os.PathListSeparator)+os.Getenv("PATH"))
	k.importImage("operator:local", "operator")

	chain, key, err := cert.GenerateSelfSignedCertKey("operator.default.svc", nil, nil)
	if err != nil {
		k.Fatal(err)
	}
	k.kubectl("create", "secret", "generic", "operator", "--from-literal=tls.crt="+string(chain), "--from-literal=tls.key="+string(key))
	manifest := filepath.Join(dir, "operator.yaml")
	k.writeFile(manifest, strings.ReplaceAll(k.readFile(clientData+"/operator.yaml"), "CA_BUNDLE", base64.StdEncoding.EncodeToString(chain)))
	k.kubectl("apply", "-f", manifest)
	k.kubectl("rollout", "status", "deploy/operator")
}

func website(name, spec string) string {
	return "{apiVersion: example.com/v1, kind: Website, metadata: {name: " + name + "}, spec: " + spec + "}"
}

// An operator that is built with controller-runtime defaults, validates, reconciles and finalizes its
// objects, also after the node of its elected instance has lost power.
func TestClientsOperator(t *testing.T) {
	k := startKubeLab(t)
	k.installOperator()
	field := func(object, path string) string { return k.kubectl("get", object, "-o", "jsonpath={"+path+"}") }
	awaitReady := func(want string) {
		k.Helper()
		k.awaitOutput(want, "get", "website/shop", "-o", "jsonpath={.status.readyReplicas}")
	}

	k.apply(website("shop", "{replicas: 2}"))
	k.expectField("website/shop", ".spec.release", "v1")
	contains(k.lab, "skein's error", k.tryApply(website("old", "{release: v0}")).err, `release "v0" does not exist`)
	contains(k.lab, "kubectl's error", k.do(k.client("kubectl", "patch", "website/shop", "--type=merge", "-p", `{"spec": {"release": "v0"}}`)).err,
		"validate.example.com", `release "v0" does not exist`)
	awaitReady("2")
	k.expectField("configmap/websites", ".data.shop", "listed")
	k.expectField("deploy/shop", ".metadata.generation", "1")

	// The lost node also ran one of the two webhook servers.
	elected := field("website/shop", ".status.operator")
	node := field("pod/"+elected, ".spec.nodeName")
	k.killUnpredicted("the operator scales its Deployment during the failover", node)
	k.await(time.Minute, "a write through the webhooks", func() string {
		return k.do(k.client("kubectl", "patch", "website/shop", "--type=merge", "-p", `{"spec": {"replicas": 3}}`)).err
	})
	awaitReady("3")
	if got := field("website/shop", ".status.operator"); got == elected {
		t.Errorf("the status was written by %s, whose node has no power", got)
	}
	k.lab.lab("heal")
	k.awaitNode(time.Minute, node, "True AgentReady")

	// Without the operator, its webhooks block only Websites, and its finalizer holds the object.
	k.kubectl("scale", "deploy/operator", "--replicas=0")
	k.awaitOutput("", "get", "pods", "-l", "app=operator", "-o", "name")
	contains(k.lab, "skein's error", k.tryApply(website("blog", "{}")).err, "default.example.com")
	contains(k.lab, "status", k.try("status").out, "default.example.com")
	k.kubectl("create", "configmap", "unrelated")
	k.kubectl("delete", "website/shop", "--wait=false")
	k.expectField("website/shop", ".metadata.finalizers[0]", "example.com/unlist")
	k.expectField("configmap/websites", ".data.shop", "listed")

	k.kubectl("scale", "deploy/operator", "--replicas=1")
	k.awaitOutput("", "get", "websites", "-o", "name")
	k.expectField("configmap/websites", ".data.shop", "")
	k.awaitOutput("", "get", "pods", "-l", "website=shop", "-o", "name")
}
