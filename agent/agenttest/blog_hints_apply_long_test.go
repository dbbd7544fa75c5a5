//go:build long

package agenttest

import (
	"crypto/x509"
	"encoding/pem"
	"testing"
	"time"
)

func TestHintsCreateATLSSecret(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.startWebhook() // for its certificate
		pair := b.admission.Load().Certificates[0]
		key, err := x509.MarshalPKCS8PrivateKey(pair.PrivateKey)
		b.check(err)
		text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: pair.Certificate[0]})
		certFile := b.writeFile("site.crt", string(text))
		text = pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})
		files := []string{"cert FILE", "cert " + certFile, "key FILE", "key " + b.writeFile("site.key", string(text))}

		b.override = `services: {web: {labels: {skein.dev/host: webhook.test, skein.dev/tls: secret/site}}}`
		b.pasteFilled(b.finish(b.launchApply(b.owner, "1")).output, "hint:", files...)
		b.deploy("1")
		b.expectText(b.fieldOf("ingress", ".items[0].spec.tls"), "site")

		expose := []string{"expose", "deploy/worker", "--port", "80", "--host", "worker.test", "--tls", "secret/other", "--no-wait"}
		b.pasteFilled(b.refused(exitFailed, expose...), "hint:", files...)
		b.manage(expose...)
		b.expectPost()
	})
}

// leaveEarlyClaims takes the blog down, and adds claims that do not record their source, as early
// releases left them. Each has its name as its post.
func (b *blog) leaveEarlyClaims(names ...string) {
	b.run(b.owner, "down", "-p", blogName)
	for _, name := range names {
		b.manage("run", "writer", "--image", "registry.test/db:1", "--volume", name+":/data")
		b.store(name, name)
		b.manage("delete", "deploy/writer")
		b.manage("label", "pvc/"+name, "app.kubernetes.io/part-of="+blogName)
	}
}

func TestHintsAssignTheClaimsOfEarlyReleases(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		claims        []string // the hint assigns the last one to the first mount
		deleted       bool
		mounts, intro string
	}{
		"two sources":   {claims: []string{"files"}, mounts: `"files:/a", "./files:/b"`, intro: "the data that it stores"},
		"deleted claim": {claims: []string{"files"}, deleted: true, mounts: `"files:/a", "./files:/b"`, intro: "the data that it stores"},
		"two claims":    {claims: []string{"files", "files-folder"}, mounts: `"files:/a"`, intro: "that you want to use"},
		"two copies":    {claims: []string{"files", "files-up"}, mounts: `"./files/up:/a", "./files:/b"`, intro: "keep the first copy"},
	} {
		t.Run(name, func(t *testing.T) {
			inBlog(t, func(b *blog) {
				b.leaveEarlyClaims(tt.claims...)
				assigned := tt.claims[len(tt.claims)-1]
				if tt.deleted {
					b.manage("delete", "pvc/"+assigned)
					b.pass(time.Second)
				}

				b.source.Files["files/up/post"] = "local"
				b.override = `{services: {shelf: {image: "registry.test/db:1", volumes: [` + tt.mounts + `]}}, volumes: {files: {}}}`
				refusal := b.finish(b.launchApply(b.owner, "1")).output
				b.test.Log(refusal)
				b.paste(refusal, tt.intro)
				b.deploy("1")

				const spec = ".spec.template.spec"
				volume := b.fieldOf("deploy/shelf", spec+`.containers[0].volumeMounts[?(@.mountPath=="/a")].name`)
				if got := b.fieldOf("deploy/shelf", spec+`.volumes[?(@.name=="`+volume+`")].persistentVolumeClaim.claimName`); got != assigned {
					b.test.Errorf("the first mount has the claim %s, want %s", got, assigned)
				}
				for _, claim := range tt.claims {
					b.expectStored(claim, claim)
				}
				b.expectPost()
			})
		})
	}
}
