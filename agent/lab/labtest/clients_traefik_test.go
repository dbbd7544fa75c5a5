//go:build lab && clients

package labtest

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// traefikCRD defines one of Traefik's kinds, without a schema.
const traefikCRD = `---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: %[2]s.traefik.io}
spec:
  group: traefik.io
  scope: Namespaced
  names: {kind: %[1]s, plural: %[2]s}
  versions:
    - name: v1alpha1
      served: true
      storage: true
      schema:
        openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}
`

// traefikKinds must all exist before Traefik reads any of them.
var traefikKinds = []string{
	"IngressRoute", "IngressRouteTCP", "IngressRouteUDP", "Middleware", "MiddlewareTCP",
	"ServersTransport", "ServersTransportTCP", "TLSOption", "TLSStore", "TraefikService",
}

// Traefik routes requests according to its custom resources, whichever API writes them.
func TestClientsTraefik(t *testing.T) {
	k := startKubeLab(t)
	var crds strings.Builder
	for _, kind := range traefikKinds {
		fmt.Fprintf(&crds, traefikCRD, kind, strings.ToLower(kind)+"s")
	}
	crdFile := filepath.Join(t.TempDir(), "crds.yaml")
	k.writeFile(crdFile, crds.String())
	k.importImage("traefik:local", "traefik")
	k.deploy()
	k.kubectl("apply", "-f", crdFile)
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
