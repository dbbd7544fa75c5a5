package manifest

import (
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/objecttest"
)

func TestSecretMustBeSealed(t *testing.T) {
	s := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: "db", Namespace: "default", UID: "u"}, Data: map[string][]byte{"a": []byte(objecttest.SecretValue)}}
	for name, change := range map[string]func(*corev1.Secret){
		"data": func(*corev1.Secret) {}, "stringData": func(s *corev1.Secret) {
			s.Data = nil
			s.StringData = map[string]string{"a": objecttest.SecretValue}
		},
	} {
		bare := s.DeepCopy()
		change(bare)
		if _, err := object.Put(bare, 0); err == nil || strings.Contains(err.Error(), objecttest.SecretValue) {
			t.Errorf("unencrypted %s: got %v, want an error without the value", name, err)
		}
	}
	row := objecttest.SecretRow(t)
	if strings.Contains(string(row.Body), objecttest.SecretValue) || strings.Contains(string(row.Body), base64.StdEncoding.EncodeToString([]byte(objecttest.SecretValue))[:20]) {
		t.Errorf("row contains the plaintext: %s", row.Body)
	}
	open, err := object.OpenSecret(row, objecttest.Sealer{})
	if err != nil || string(open.Data["password"]) != objecttest.SecretValue {
		t.Errorf("OpenSecret = %q, %v; want the original password", open.Data["password"], err)
	}
	again, err := object.SealSecret(open, row, objecttest.Sealer{})
	if err != nil {
		t.Fatal(err)
	}
	if prev, _ := object.Decode[corev1.Secret](row); string(prev.Data["password"]) != string(again.Data["password"]) {
		t.Error("unchanged value was sealed again")
	}
	if _, err := object.OpenSecret(row, objecttest.Sealer{Other: true}); !errors.Is(err, objecttest.ErrOtherKey) {
		t.Errorf("wrong key: got %v, want ErrOtherKey", err)
	}
	moved := *row
	moved.Body = []byte(strings.Replace(string(row.Body), `"name":"db"`, `"name":"eb"`, 1))
	if _, err := object.OpenSecret(&moved, objecttest.Sealer{}); err == nil {
		t.Error("sealed values can be opened under another Secret's name")
	}
}

func TestParseSecret(t *testing.T) {
	m := parseOne(t, "apiVersion: v1\nkind: Secret\nmetadata: {name: db}\nstringData: {a: plain, b: over}\ndata: {b: dW5kZXI=, c: YWJj}\n")
	s := m.Object.(*corev1.Secret)
	if s.Type != corev1.SecretTypeOpaque || len(s.StringData) > 0 || fmt.Sprintf("%s", s.Data) != "map[a:plain b:over c:abc]" {
		t.Errorf("got type %s, data %s, stringData %v; want an Opaque Secret with stringData merged into data", s.Type, s.Data, s.StringData)
	}
}

// TestErrorsRedactValues checks that no validation error includes a Secret or ConfigMap value.
func TestErrorsRedactValues(t *testing.T) {
	const head = "apiVersion: v1\nmetadata: {name: db}\n"
	for name, text := range map[string]string{
		"invalid base64":     head + "kind: Secret\ndata: {a: '" + objecttest.SecretValue + "!'}\n",
		"a list":             head + "kind: Secret\nstringData: {a: [" + objecttest.SecretValue + "]}\n",
		"a number":           head + "kind: Secret\nstringData: {a: 712345678}\n",
		"scalar stringData":  head + "kind: Secret\nstringData: " + objecttest.SecretValue + "\n",
		"ConfigMap list":     head + "kind: ConfigMap\ndata: {a: [" + objecttest.SecretValue + "]}\n",
		"ConfigMap number":   head + "kind: ConfigMap\ndata: {a: 712345678}\n",
		"ConfigMap binary":   head + "kind: ConfigMap\nbinaryData: {a: '" + objecttest.SecretValue + "!'}\n",
		"bad key":            head + "kind: Secret\nstringData: {'a b': " + objecttest.SecretValue + "}\n",
		"tls":                head + "kind: Secret\ntype: kubernetes.io/tls\nstringData: {tls.crt: " + objecttest.SecretValue + "}\n",
		"ssh":                head + "kind: Secret\ntype: kubernetes.io/ssh-auth\nstringData: {a: " + objecttest.SecretValue + "}\n",
		"basic":              head + "kind: Secret\ntype: kubernetes.io/basic-auth\nstringData: {a: " + objecttest.SecretValue + "}\n",
		"docker":             head + "kind: Secret\ntype: kubernetes.io/dockerconfigjson\nstringData: {.dockerconfigjson: " + objecttest.SecretValue + "}\n",
		"docker missing key": head + "kind: Secret\ntype: kubernetes.io/dockercfg\nstringData: {a: " + objecttest.SecretValue + "}\n",
		"token":              head + "kind: Secret\ntype: kubernetes.io/service-account-token\nstringData: {a: " + objecttest.SecretValue + "}\n",
		"too large":          head + "kind: Secret\nstringData: {a: " + objecttest.SecretValue + strings.Repeat("x", 1<<20) + "}\n",
		"twice":              head + "kind: ConfigMap\ndata: {a: " + objecttest.SecretValue + "}\nbinaryData: {a: ''}\n",
		"YAML":               head + "kind: Secret\nstringData: {a: " + objecttest.SecretValue + "\n",
		"duplicate key":      head + "kind: Secret\nstringData: {a: " + objecttest.SecretValue + ", a: [" + objecttest.SecretValue + "]}\n",
	} {
		_, err := Parse("s.yaml", []byte(text), "")
		if err == nil {
			t.Errorf("%s: Parse succeeded, want an error", name)
			continue
		}
		var m *Error
		if msg := err.Error(); !errors.As(err, &m) || strings.Contains(msg+m.Hint, objecttest.SecretValue) || strings.Contains(msg+m.Hint, "712345678") {
			t.Errorf("%s: got %v (hint %q), want an *Error that omits the value", name, err, m.Hint)
		}
	}
}

func TestImmutableConfigMap(t *testing.T) {
	old := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "app", Namespace: "default", UID: "u"}, Data: map[string]string{"a": "1"}, Immutable: new(bool)}
	*old.Immutable = true
	row := objecttest.Row(t, old, 3)
	for text, want := range map[string]string{
		"data: {a: '2'}\nimmutable: true": "data: cannot be changed",
		"data: {a: '1'}":                  "immutable: cannot be unset",
		"data: {a: '1'}\nimmutable: true": "",
	} {
		m := parseOne(t, "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: app}\n"+text+"\n")
		_, _, err := m.Update(row)
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("Update with %q: got error %v, want %q", text, err, want)
		}
	}
}
