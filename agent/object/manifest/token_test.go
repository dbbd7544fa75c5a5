package manifest

import (
	"strings"
	"testing"
)

func TestServiceAccountTokenValidation(t *testing.T) {
	for source, want := range map[string]string{
		"{path: token}": "", "{path: a/token, audience: vault, expirationSeconds: 600}": "",
		"{audience: vault}":                      "serviceAccountToken.path: is required",
		"{path: ../token}":                       "must be a path inside the volume",
		"{path: token, expirationSeconds: 599}":  "serviceAccountToken.expirationSeconds: 599",
		"{path: token}, configMap: {name: conf}": "must set exactly one of",
	} {
		_, err := Parse("p.yaml", []byte("{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {containers: [{name: c, image: i}], volumes: [{name: v, projected: {sources: [{serviceAccountToken: "+source+"}]}}]}}"), "")
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", source, err, want)
		}
	}
}

func TestSecretTypes(t *testing.T) {
	for text, want := range map[string]string{
		"type: kubernetes.io/service-account-token":                  "annotations[\"kubernetes.io/service-account.name\"]: is required",
		"type: bootstrap.kubernetes.io/token":                        "",
		"type: helm.sh/release.v1":                                   "",
		"type: kubernetes.io/tls, stringData: {tls.crt: a}":          "requires the key tls.key",
		"type: kubernetes.io/basic-auth, stringData: {password: a}":  "",
		"type: kubernetes.io/ssh-auth, stringData: {password: a}":    "requires the key ssh-privatekey",
		"type: kubernetes.io/dockercfg, stringData: {.dockercfg: a}": "must be a JSON object",
	} {
		_, err := Parse("s.yaml", []byte("{apiVersion: v1, kind: Secret, metadata: {name: s}, "+text+"}"), "")
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
}

func TestSubPathVolumeRoot(t *testing.T) {
	for sub, valid := range map[string]bool{".": true, "./": true, "a/..": false, "..": false} {
		_, err := Parse("pod.yaml", []byte(`{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {volumes: [{name: e, emptyDir: {}}],
  containers: [{name: c, image: i, volumeMounts: [{name: e, mountPath: /f, subPath: "`+sub+`"}]}]}}`), "")
		if (err == nil) != valid {
			t.Errorf("subPath %q: got error %v, want valid = %t", sub, err, valid)
		}
	}
}
