package notifications_test

import (
	"bytes"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/diagnose"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

func TestTargets(t *testing.T) {
	w := apitest.New(t)
	ctx := t.Context()
	client := skeinv1connect.NewNotificationServiceClient(w.Dial(w.Server.SocketHandler(), ""))
	paths := make(chan string, 1)
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { paths <- r.URL.Path }))
	defer server.Close()
	w.Backend.Cfg.DialOutward = (&net.Dialer{}).DialContext
	add := &skeinv1.AddNotificationTargetRequest{Name: "ops", Type: "slack", Url: server.URL + "/hunter1"}

	token, err := w.Root.CreateToken(ctx, &skeinv1.CreateTokenRequest{Role: "edit"})
	if err != nil {
		t.Fatal(err)
	}
	editor := skeinv1connect.NewNotificationServiceClient(w.Dial(w.Server.ClientHandler(), token.GetToken()))
	if _, err := editor.AddNotificationTarget(ctx, add); connect.CodeOf(err) != connect.CodePermissionDenied {
		t.Errorf("adding with the edit role: %v, want a denial", err)
	}

	if _, err := client.AddNotificationTarget(ctx, add); err != nil {
		t.Fatal(err)
	}
	apitest.WantError(t, apitest.ErrorOf(client.AddNotificationTarget(ctx, add)), connect.CodeAlreadyExists, backend.ExitFailed)
	add.Url = server.URL + "/hunter2"
	add.Replace = true
	if out, err := client.AddNotificationTarget(ctx, add); err != nil || !out.GetReplaced() {
		t.Fatalf("replacing: %v, %v", out, err)
	}
	storedTarget := func() *cluster.NotificationTarget {
		target, err := object.Decode[cluster.NotificationTarget](w.Consensus.Store().List(cluster.KindNotificationTarget, "", "")[0])
		if err != nil {
			t.Fatal(err)
		}
		return target
	}
	failing := storedTarget()
	failing.Status.Error = "status 500"
	w.Put(failing)
	if _, err := client.TestNotificationTarget(ctx, &skeinv1.TestNotificationTargetRequest{Name: "ops"}); err != nil {
		t.Fatal(err)
	}
	if got := storedTarget().Status.Error; got != "" {
		t.Errorf("after a test message, the target has the error %q", got)
	}
	if got := <-paths; got != "/hunter2" {
		t.Errorf("the test message went to %s, want /hunter2", got)
	}
	var stored bytes.Buffer
	if err := w.Consensus.Store().WriteSnapshot(&stored); err != nil {
		t.Fatal(err)
	}
	list, err := client.ListNotifications(ctx, &skeinv1.ListNotificationsRequest{})
	if err != nil || len(list.GetTargets()) != 1 || strings.Contains(list.String()+stored.String(), "hunter") {
		t.Errorf("ListNotifications() = %v, %v; want one target, and its URL neither listed nor stored in plaintext", list, err)
	}
	if _, err := client.RemoveNotificationTarget(ctx, &skeinv1.RemoveNotificationTargetRequest{Name: "ops"}); err != nil {
		t.Fatal(err)
	}
	if _, ok := w.Consensus.Store().Get(state.Key{Kind: object.KindSecret, Namespace: "skein-system", Name: "skein-notify-ops"}); ok {
		t.Error("the Secret outlived its target")
	}
}

func TestSilences(t *testing.T) {
	w := apitest.New(t)
	client := skeinv1connect.NewNotificationServiceClient(w.Dial(w.Server.SocketHandler(), ""))
	for _, tt := range []struct {
		kind, name string
		seconds    int64
		scope      string // empty if the call fails
		active     int
	}{
		{"no", "n1", 60, "|node/n1", 1},
		{"node", "n1", 120, "|node/n1", 1},
		{"ns", "default", 60, "default|", 2},
		{"node", "typo", 60, "", 2},
		{"node", "n1", -1, "", 2},
		{"node", "n1", 0, "|node/n1", 1},
		{"node", "n1", 0, "", 1},
	} {
		out, err := client.SilenceNotifications(t.Context(), &skeinv1.SilenceNotificationsRequest{
			Object: &skeinv1.ObjectRef{Kind: tt.kind, Namespace: "default", Name: tt.name}, Seconds: tt.seconds,
		})
		got := ""
		if err == nil {
			got = out.GetSilence().GetNamespace() + "|" + out.GetSilence().GetObject()
		}
		list, _ := client.ListNotifications(t.Context(), &skeinv1.ListNotificationsRequest{})
		if got != tt.scope || len(list.GetSilences()) != tt.active {
			t.Errorf("%+v: got scope %q (%v) and %d silences", tt, got, err, len(list.GetSilences()))
		}
	}
}

// The notifier reports a problem only if it is a root cause and is not transient.
func TestFailedScheduleAndCertificateAreRootCauses(t *testing.T) {
	w := apitest.New(t)
	schedule := &cluster.BackupSchedule{ObjectMeta: metav1.ObjectMeta{Name: "daily", UID: "a"}}
	schedule.Spec.Schedule = "@daily"
	schedule.Status.Error = "the bucket is full"
	certificate := &ingress.TLSCertificate{ObjectMeta: metav1.ObjectMeta{Name: "site.test", UID: "b"}}
	certificate.Spec.Host = "site.test"
	certificate.Status.Error = "the challenge failed"
	w.Put(schedule)
	w.Put(certificate)
	o, err := w.Server.Diagnoser.Overview(backend.WithCaller(t.Context(), backend.RootCaller("n1", backend.RoleAdmin)))
	if err != nil {
		t.Fatal(err)
	}
	for _, text := range []string{schedule.Status.Error, certificate.Status.Error} {
		if !slices.ContainsFunc(o.Problems, func(p diagnose.Problem) bool {
			return strings.Contains(p.Summary, text) && p.Cause == "" && !p.Transient && p.Remedy != ""
		}) {
			t.Errorf("no root cause with a remedy reports %q: %+v", text, o.Problems)
		}
	}
}

func TestReplacedTargetKeepsOmittedSettings(t *testing.T) {
	w := apitest.New(t)
	client := skeinv1connect.NewNotificationServiceClient(w.Dial(w.Server.SocketHandler(), ""))
	for _, step := range []struct {
		req      *skeinv1.AddNotificationTargetRequest
		password string
	}{
		{&skeinv1.AddNotificationTargetRequest{Url: "https://a.test/1", Label: "prod", AfterSeconds: 600, Password: "hunter2"}, "hunter2"},
		{&skeinv1.AddNotificationTargetRequest{Url: "https://a.test/2", Replace: true}, "hunter2"},
		{&skeinv1.AddNotificationTargetRequest{Url: "https://b.test/2", Replace: true}, ""},
	} {
		step.req.Name = "ops"
		step.req.Type = "webhook"
		if _, err := client.AddNotificationTarget(t.Context(), step.req); err != nil {
			t.Fatal(err)
		}

		rows := w.Consensus.Store()
		target, err := object.Decode[cluster.NotificationTarget](rows.List(cluster.KindNotificationTarget, "", "")[0])
		if err != nil {
			t.Fatal(err)
		}
		row, _ := rows.Get(state.Key{Kind: object.KindSecret, Namespace: ingress.SystemNamespace, Name: target.Spec.Secret})
		secret, err := object.OpenSecret(row, w.Backend.Cfg.Sealer)
		if err != nil {
			t.Fatal(err)
		}
		if got := string(secret.Data["password"]); got != step.password || target.Spec.Label != "prod" || target.Spec.After.Seconds() != 600 {
			t.Errorf("%s: stored %+v with the password %q", step.req.GetUrl(), target.Spec, got)
		}
	}
}
