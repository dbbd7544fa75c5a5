package connect_test

import (
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/api/apitest"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// statusLater returns the status text as of an hour from now.
func statusLater(w *apitest.World) string {
	w.T.Helper()
	w.Server.Cfg.Now = func() time.Time { return time.Now().Add(time.Hour) }
	out, err := w.Root.Status(w.T.Context(), &skeinv1.StatusRequest{})
	if err != nil {
		w.T.Fatal(err)
	}
	return out.GetText()
}

func TestServiceWithoutEndpointsIsReported(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, from, to, want string
	}{
		{"valid", "", "", ""},
		{"wrong selector", "selector: {app: web}", "selector: {app: wbe}", "no Pod or workload matches its selector app=wbe; did you mean deployment/web, whose Pods have app=web?"},
		{"wrong port", "targetPort: http", "targetPort: web", "port 80 targets port web"},
		{"scaled to zero", "spec:\n  selector: {match", "spec:\n  replicas: 0\n  selector: {match", ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			w := apitest.New(t)
			text := strings.Replace(strings.Replace(portsManifest, "TARGET", "http", 1), tt.from, tt.to, 1)
			out, err := w.Root.Apply(t.Context(), &skeinv1.ApplyRequest{Manifest: []byte(text)})
			if err != nil {
				t.Fatal(err)
			}
			warnings := strings.Join(out.GetWarnings(), "\n")
			if tt.want == "" && warnings != "" || !strings.Contains(warnings, tt.want) {
				t.Errorf("got warnings %q, want %q", warnings, tt.want)
			}
			if got := statusLater(w); strings.Contains(got, "service default/web") != (tt.want != "") || !strings.Contains(got, tt.want) {
				t.Errorf("want %q in the status:\n%s", tt.want, got)
			}
		})
	}
}

// A Compose file starts its services one at a time, after their Services have been created.
func TestNoServiceWarningIfMoreFollows(t *testing.T) {
	t.Parallel()
	service, deployment, _ := strings.Cut(strings.Replace(portsManifest, "TARGET", "web", 1), "\n---\n")
	for more, want := range map[bool]string{true: "", false: "no Pod or workload matches"} {
		w := apitest.Start(t)
		out, err := w.Root.Apply(t.Context(), &skeinv1.ApplyRequest{Manifest: []byte(service), MoreFollows: more})
		if err != nil {
			t.Fatal(err)
		}
		if warnings := strings.Join(out.GetWarnings(), "\n"); want == "" && warnings != "" || !strings.Contains(warnings, want) {
			t.Errorf("MoreFollows = %t: got warnings %q, want %q", more, warnings, want)
		}
		if out, err = w.Root.Apply(t.Context(), &skeinv1.ApplyRequest{Manifest: []byte(deployment)}); err != nil {
			t.Fatal(err)
		}
		if warnings := strings.Join(out.GetWarnings(), "\n"); !strings.Contains(warnings, "port 80 targets port web") {
			t.Errorf("last apply: got warnings %q, want one about the Service's port", warnings)
		}
	}
}

// All workloads in the namespace have their own Services, so the selector is unlikely to be a typo.
func TestStatusOmitsUnusedService(t *testing.T) {
	w := apitest.New(t)
	w.MustApply(strings.Replace(portsManifest, "TARGET", "http", 1))
	w.MustApply("{apiVersion: v1, kind: Service, metadata: {name: removed}, spec: {selector: {app: something-else}, ports: [{port: 80}]}}")
	if got := statusLater(w); strings.Contains(got, "default/removed") {
		t.Errorf("want status not to mention default/removed:\n%s", got)
	}
}
