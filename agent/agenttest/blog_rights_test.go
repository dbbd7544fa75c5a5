package agenttest

import (
	"bufio"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Exit codes of the CLI.
const (
	exitFailed     = 1
	exitPending    = 3
	exitRolledBack = 4
	exitUnsafe     = 5
	exitDenied     = 6
	exitCanceled   = 130
)

func TestReleaseStopsWhenItsTokenIsRevoked(t *testing.T) {
	inBlog(t, func(b *blog) {
		before := b.containers(shopServices...)
		apply := b.releaseHalfway(blogMigration)
		b.run(b.owner, "token", "revoke", b.tokenID(b.ci))

		b.expectExit(b.follow(b.owner), exitDenied, "has been revoked", "not updated: web, worker; completed: migrate\n")
		b.expectExit(apply, exitDenied, "rollout status")
		b.expectUntouched(before)
		b.deploy("2")
	})
}

func (b *blog) tokenID(user shopUser) string {
	for line := range strings.Lines(b.run(b.owner, "token", "list")) {
		if strings.Contains(line, " "+user.name+" ") {
			return strings.Fields(line)[0]
		}
	}
	b.test.Fatalf("%s has no token", user.name)
	return ""
}

const refusingWebhook = `
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: freeze}
webhooks:
  - name: freeze.webhook.test
    admissionReviewVersions: [v1]
    sideEffects: None
    clientConfig: {url: "https://webhook.test/", caBundle: %s}
    rules: [{apiGroups: [apps], apiVersions: [v1], operations: [UPDATE], resources: [deployments]}]
`

// startWebhook returns the manifest of a webhook that refuses each update of a Deployment.
func (b *blog) startWebhook() string {
	public, private, err := ed25519.GenerateKey(nil)
	b.check(err)
	template := &x509.Certificate{DNSNames: []string{"webhook.test"}, NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	b.check(err)

	certificate := tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private}
	b.admission.Store(&tls.Config{Certificates: []tls.Certificate{certificate}, SessionTicketsDisabled: true})
	bundle := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	return fmt.Sprintf(refusingWebhook, base64.StdEncoding.EncodeToString(bundle))
}

func refuseAdmission(raw net.Conn, config *tls.Config) {
	defer raw.Close()
	conn := tls.Server(raw, config)
	var review struct{ Request struct{ UID string } }
	req, err := http.ReadRequest(bufio.NewReader(conn))
	if err != nil || json.NewDecoder(req.Body).Decode(&review) != nil {
		return
	}

	body := fmt.Sprintf(`{"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview",
		"response": {"uid": %q, "allowed": false, "status": {"code": 403, "message": "no releases on Fridays"}}}`, review.Request.UID)
	fmt.Fprintf(conn, "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s", len(body), body)
}

func TestReleaseStopsWhenAWebhookRefuses(t *testing.T) {
	inBlog(t, func(b *blog) {
		before := b.containers(shopServices...)
		file := b.writeFile("webhook.yaml", b.startWebhook())
		apply := b.releaseHalfway(blogMigration)
		b.run(b.owner, "apply", "-f", file)

		b.expectExit(apply, exitFailed, "no releases on Fridays", "not updated: web, worker; completed: migrate\n")
		b.expectExit(b.launchApply(b.ci, "2"), exitFailed, "no releases on Fridays")
		b.expectUntouched(before)

		b.run(b.owner, "delete", "-f", file)
		b.deploy("2")
	})
}

func TestReleaseHonoursAQuota(t *testing.T) {
	const quota = `{apiVersion: v1, kind: ResourceQuota, metadata: {name: small}, spec: {hard: {count/deployments.apps: "3"}}}`
	inBlog(t, func(b *blog) {
		b.override = `services: {cache: {image: "registry.test/db:1", depends_on: {migrate: {condition: service_completed_successfully}}}}`
		file := b.writeFile("quota.yaml", quota)
		before := b.containers(shopServices...)

		b.manage("apply", "-f", file)
		b.expectExit(b.launchApply(b.ci, "2"), exitDenied, "quota", "nothing was changed")
		b.expectText(b.manage("rollout", "status"), "release 1 of project blog: succeeded")
		b.expectUntouched(before)

		b.manage("delete", "-f", file)
		apply := b.releaseHalfway(blogMigration)
		b.manage("apply", "-f", file)
		b.expectExit(apply, exitDenied, "quota", "not started: cache; not updated: web, worker; completed: migrate\n")
		b.expectUntouched(before)
	})
}

func TestReleaseStaysInItsNamespace(t *testing.T) {
	const (
		own     = `{apiVersion: v1, kind: ConfigMap, metadata: {name: own, namespace: blog}}`
		foreign = `{apiVersion: v1, kind: ConfigMap, metadata: {name: rates, namespace: default}, data: {tax: "0"}}`
		volume  = `{apiVersion: v1, kind: PersistentVolume, metadata: {name: host},
  spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], nfs: {server: nfs.test, path: /data}}}`
	)
	tests := []struct {
		name, project, manifest string
		remove                  []*skeinv1.ObjectRef
		want                    string
	}{
		{name: "another project", project: "default", manifest: foreign, want: "permission denied"},
		{name: "an object", project: blogName, manifest: own + "\n---\n" + foreign, want: "cannot be part of project blog"},
		{name: "a namespace", project: blogName, manifest: `{apiVersion: v1, kind: Namespace, metadata: {name: default}}`, want: "cannot be part of project blog"},
		{name: "a volume", project: blogName, manifest: own + "\n---\n" + volume, want: "permission denied"},
		{
			name: "the removal of an object", project: blogName, manifest: own, want: "is not part of project blog",
			remove: []*skeinv1.ObjectRef{{Kind: "configmap", Namespace: "default", Name: "rates"}},
		},
		{
			name: "the removal of a namespace", project: blogName, manifest: own, want: "is not part of project blog",
			remove: []*skeinv1.ObjectRef{{Kind: "namespace", Namespace: blogName, Name: "default"}},
		},
	}

	inBlog(t, func(b *blog) {
		b.run(b.owner, "create", "configmap", "rates", "-n", "default", "--from-literal", "tax=19")
		before := b.run(b.owner, "get", "configmaps", "-A", "-o", "yaml")

		asCI := &Cluster{net: b.net, admin: b.ci.token}
		client := asCI.newClient(1, b.machines[0])
		defer client.close()
		for _, tc := range tests {
			apply := &skeinv1.ApplyRequest{Namespace: tc.project, Manifest: []byte(tc.manifest)}
			_, err := client.SubmitRelease(b.ctx, &skeinv1.SubmitReleaseRequest{Id: "1", Base: "none", Apply: apply, Remove: tc.remove})
			if !strings.Contains(errorText(err), tc.want) {
				b.test.Errorf("%s: got the error %v, want %q", tc.name, err, tc.want)
			}
		}

		if _, err := client.CancelRelease(b.ctx, &skeinv1.CancelReleaseRequest{Namespace: "default"}); err == nil {
			b.test.Error("the user may cancel the releases of another namespace")
		}
		b.expectText(b.manage("rollout", "status"), "release 1 of project blog: succeeded")
		if b.run(b.owner, "get", "configmaps", "-A", "-o", "yaml") != before {
			b.test.Error("the ConfigMaps have changed")
		}
	})
}

func TestAuditLogNamesTheSubmitterOfARelease(t *testing.T) {
	inBlog(t, func(b *blog) {
		entries := func(user shopUser) string {
			return strings.Join(strings.Fields(b.manage("audit", "--user", user.name)), " ")
		}

		b.expectExit(b.launchApply(b.ci, "2"), 0)
		b.expectText(entries(b.ci), "patch deployments blog web", "create jobs blog migrate-", "update persistentvolumeclaims/data blog file-worker-conf")

		oncall := b.addUser("oncall", "edit")
		b.run(oncall, "rollout", "undo", "-n", blogName, "--yes")
		b.expectText(entries(oncall), "patch deployments blog web", "delete jobs blog migrate-")
	})
}
