package printer

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/objecttest"
)

func TestDiff(t *testing.T) {
	old := objecttest.Decode(t, stored(t, objecttest.SmallService))
	next := objecttest.Decode(t, stored(t, objecttest.Edit(t, objecttest.SmallService, "port: 80", "port: 81")))
	next.SetUID("another")
	next.SetAnnotations(map[string]string{object.AnnotationRollbackTarget: "{}", object.AnnotationPromoted: "abc"})
	next.SetResourceVersion("9")
	want := `--- service/web
+++ service/web
@@ -11,9 +11,9 @@
   - IPv4
   ipFamilyPolicy: SingleStack
   ports:
-  - port: 80
+  - port: 81
     protocol: TCP
-    targetPort: 80
+    targetPort: 81
   selector:
     app: web
   sessionAffinity: None
`
	if got, err := Diff(old, next); err != nil || got != want {
		t.Errorf("Diff returned error %v and:\n%swant:\n%s", err, got, want)
	}
	if got, err := Diff(old, old); err != nil || got != "" {
		t.Errorf("Diff of identical objects: got error %v, want no error and no output:\n%s", err, got)
	}
	got, err := Diff(nil, objecttest.Decode(t, stored(t, "apiVersion: v1\nkind: Namespace\nmetadata: {name: shop}\n")))
	want = `--- namespace/shop (does not exist)
+++ namespace/shop
@@ -0,0 +1,5 @@
+apiVersion: v1
+kind: Namespace
+metadata:
+  name: shop
+spec: {}
`
	if err != nil || got != want {
		t.Errorf("Diff returned error %v and:\n%swant:\n%s", err, got, want)
	}
}

func TestDiffRedactsSecrets(t *testing.T) {
	secret := func(data map[string][]byte) *corev1.Secret {
		s := &corev1.Secret{Data: data}
		s.Name = "db"
		s.Namespace = "shop"
		s.UID = "u"
		return s
	}
	got, err := Diff(secret(map[string][]byte{"a": []byte("one"), "b": []byte("two"), "c": []byte("x")}), secret(map[string][]byte{"a": []byte("one"), "b": []byte("owt"), "d": []byte("four")}))
	want := `--- secret/db in namespace shop
+++ secret/db in namespace shop
@@ -1,8 +1,8 @@
 apiVersion: v1
 data:
   a: (3 bytes)
-  b: (3 bytes)
-  c: (1 bytes)
+  b: (changed, 3 bytes)
+  d: (4 bytes)
 kind: Secret
 metadata:
   name: db
`
	if err != nil || got != want {
		t.Errorf("Diff returned error %v and:\n%swant:\n%s", err, got, want)
	}
}
