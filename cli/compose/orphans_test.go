package compose

import (
	"path/filepath"
	"strings"
	"testing"
)

func TestOrphanSelectorSkipsInactiveProfiles(t *testing.T) {
	dir := writeProject(t, map[string]string{"compose.yaml": "services:\n  web: {image: web}\n  debug_ui: {image: debug, profiles: [debug]}\n"})
	for _, test := range []struct {
		profiles []string
		want     string
	}{
		{nil, "app.kubernetes.io/part-of=shop,app.kubernetes.io/component!=data,app,app notin (debug-ui)"},
		{[]string{"debug"}, "app.kubernetes.io/part-of=shop,app.kubernetes.io/component!=data"},
	} {
		manifest, err := Convert(t.Context(), Options{Files: []string{filepath.Join(dir, "compose.yaml")}, Profiles: test.profiles})
		if err != nil {
			t.Fatal(err)
		}
		if got := manifest.OrphanSelector(); got != test.want {
			t.Errorf("profiles %v: selector = %q, want %q", test.profiles, got, test.want)
		}
	}
}

func TestLeftoverObjects(t *testing.T) {
	dir := writeProject(t, map[string]string{"compose.yaml": "services:\n  web: {image: web}\n  debug_ui: {image: debug, profiles: [debug]}\n"})
	manifest, err := Convert(t.Context(), Options{Files: []string{filepath.Join(dir, "compose.yaml")}})
	if err != nil {
		t.Fatal(err)
	}
	if got, want := manifest.LeftoverSelector([]string{"old"}), "app.kubernetes.io/part-of=shop,app.kubernetes.io/component!=data,app notin (old,debug-ui)"; got != want {
		t.Errorf("selector = %q, want %q", got, want)
	}
	for object, want := range map[string]bool{
		"service/web-published": true, "service/web-published-ports": true, "service/web": true, "networkpolicy/web-internal": true, "daemonset/web": true,
		"service/old-published": false, "service/debug-ui-published": false, "service/front": false, "persistentvolumeclaim/web": false, "ingress/old": false,
		"deployment/old": false, "networkpolicy/web": false, "ingress/web.admin": true,
	} {
		kind, name, _ := strings.Cut(object, "/")
		if got := manifest.BelongsToService(kind, name); got != want {
			t.Errorf("BelongsToService(%s) = %t, want %t", object, got, want)
		}
	}
}
