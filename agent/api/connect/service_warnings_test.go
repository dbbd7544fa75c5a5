package connect_test

import (
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/api/apitest"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// statusLater is what the cluster tells of itself an hour from now.
func statusLater(w *apitest.World) string {
	w.T.Helper()
	w.Server.Cfg.Now = func() time.Time { return time.Now().Add(time.Hour) }
	out, err := w.Root.Status(w.T.Context(), &skeinv1.StatusRequest{})
	if err != nil {
		w.T.Fatal(err)
	}
	return out.GetText()
}

func TestAServiceWithoutPodsIsToldOf(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, from, to, why string
	}{
		{"as it should be", "", "", ""},
		{"a wrong selector", "selector: {app: web}", "selector: {app: wbe}", "no Pod has the labels that it selects, app=wbe, and no workload makes one: is deployment/web meant, whose Pods have app=web?"},
		{"a wrong port", "targetPort: http", "targetPort: web", "port 80 leads to the target port web"},
		{"scaled to none", "spec:\n  selector: {match", "spec:\n  replicas: 0\n  selector: {match", ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			w := apitest.New(t)
			text := strings.Replace(strings.Replace(portsManifest, "TARGET", "http", 1), tt.from, tt.to, 1)
			out, err := w.Root.Apply(t.Context(), &skeinv1.ApplyRequest{Manifest: []byte(text)})
			if err != nil {
				t.Fatal(err)
			}
			told := strings.Join(out.GetWarnings(), "\n")
			if tt.why == "" && told != "" || !strings.Contains(told, tt.why) {
				t.Errorf("apply warns of %q, want %q", told, tt.why)
			}
			if got := statusLater(w); strings.Contains(got, "service default/web") != (tt.why != "") || !strings.Contains(got, tt.why) {
				t.Errorf("want %q in the status:\n%s", tt.why, got)
			}
		})
	}
}

// A Compose file starts its services one after the other; its Services are there first.
func TestAServiceWhosePodsAreStillToComeIsNotWarnedOf(t *testing.T) {
	t.Parallel()
	service, deployment, _ := strings.Cut(strings.Replace(portsManifest, "TARGET", "web", 1), "\n---\n")
	for more, want := range map[bool]string{true: "", false: "no workload makes one"} {
		w := apitest.Start(t)
		out, err := w.Root.Apply(t.Context(), &skeinv1.ApplyRequest{Manifest: []byte(service), MoreFollows: more})
		if err != nil {
			t.Fatal(err)
		}
		if told := strings.Join(out.GetWarnings(), "\n"); want == "" && told != "" || !strings.Contains(told, want) {
			t.Errorf("more follows: %t: apply warns of %q, want %q", more, told, want)
		}
		if out, err = w.Root.Apply(t.Context(), &skeinv1.ApplyRequest{Manifest: []byte(deployment)}); err != nil {
			t.Fatal(err)
		}
		if told := strings.Join(out.GetWarnings(), "\n"); !strings.Contains(told, "port 80 leads to the target port web") {
			t.Errorf("the last part says of its Service %q", told)
		}
	}
}

// What else runs in the namespace has Services of its own.
func TestStatusLeavesOutAServiceThatNothingIsMeantFor(t *testing.T) {
	w := apitest.New(t)
	w.MustApply(strings.Replace(portsManifest, "TARGET", "http", 1))
	w.MustApply("{apiVersion: v1, kind: Service, metadata: {name: removed}, spec: {selector: {app: something-else}, ports: [{port: 80}]}}")
	if got := statusLater(w); strings.Contains(got, "default/removed") {
		t.Errorf("the status is\n%s", got)
	}
}
