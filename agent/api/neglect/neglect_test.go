package neglect_test

import (
	"context"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/neglect"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const day = 24 * time.Hour

type hosts struct{ reports []*skeinv1.HostReport }

func (h hosts) ListHosts(context.Context, *skeinv1.ListHostsRequest) (*skeinv1.ListHostsResponse, error) {
	return &skeinv1.ListHostsResponse{Hosts: h.reports}, nil
}

func newWorld(t *testing.T, reports ...*skeinv1.HostReport) *apitest.World {
	t.Helper()
	w := apitest.New(t)
	w.Server.Neglect = neglect.New(w.Backend, hosts{reports}, func() ([]string, error) { return nil, nil })
	return w
}

// wantNote checks the line of "skein status" that has a topic. If text is empty, there must be none.
func wantNote(t *testing.T, w *apitest.World, topic neglect.Topic, text string) {
	t.Helper()
	resp, err := w.Root.Status(t.Context(), &skeinv1.StatusRequest{})
	if err != nil {
		t.Fatal(err)
	}

	_, notes, _ := strings.Cut(resp.GetText(), "Notes:")
	got := ""
	for line := range strings.Lines(notes) {
		if strings.Contains(line, "["+topic.Object()) {
			got += line
		}
	}
	if !strings.Contains(got, text) || (got == "") != (text == "") {
		t.Errorf("note %s = %q, want %q", topic, got, text)
	}
}

func silence(t *testing.T, w *apitest.World, ref *skeinv1.ObjectRef) error {
	t.Helper()
	ctx := backend.WithCaller(t.Context(), backend.RootCaller("n1", backend.RoleAdmin))
	_, err := w.Server.Notifications.SilenceNotifications(ctx, &skeinv1.SilenceNotificationsRequest{Object: ref, Seconds: 3600})
	return err
}

func putData(w *apitest.World) *corev1.PersistentVolume {
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "orders", UID: "c"}}
	volume := storage.ProvisionedVolume{Claim: claim, Node: "n1", UID: "v"}.Object()
	storage.SetOwnership(volume, storage.Ownership{Generation: 1})
	claim.Spec.VolumeName = volume.Name
	w.Put(claim)
	w.Put(volume)
	return volume
}

func TestBackups(t *testing.T) {
	w := newWorld(t)
	advance := w.StopClock()
	wantNote(t, w, neglect.Backup, "")

	putData(w)
	schedule := &cluster.BackupSchedule{
		ObjectMeta: metav1.ObjectMeta{Name: "nightly", UID: "s", CreationTimestamp: metav1.NewTime(w.Backend.Cfg.Now())},
		Spec:       cluster.BackupScheduleSpec{Schedule: "@daily", Namespace: "other"},
		Status:     cluster.BackupScheduleStatus{LastBackup: "b1"},
	}
	w.Put(schedule)
	wantNote(t, w, neglect.Backup, "default has data without a recent backup (orders)")

	schedule.Spec.Namespace = ""
	w.Put(schedule)
	advance(89 * day)
	wantNote(t, w, neglect.Backup, "")
	wantNote(t, w, neglect.Verify, "")

	advance(2 * day)
	wantNote(t, w, neglect.Verify, "nightly has been verified with its key for 91d")

	schedule.Status.Verified = metav1.NewTime(w.Backend.Cfg.Now())
	w.Put(schedule)
	wantNote(t, w, neglect.Verify, "")
}

func TestStaleVolumesOfDockersProjectNeedNoBackup(t *testing.T) {
	w := newWorld(t)
	putData(w)
	record := &cluster.DockerProject{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: cluster.DockerProjectName, UID: "record"}}

	record.Spec.Phase = dockerproject.Moved
	w.Put(record)
	wantNote(t, w, neglect.Backup, "orders")

	record.Spec.Phase = dockerproject.Returned
	w.Put(record)
	wantNote(t, w, neglect.Backup, "")
}

func TestSilences(t *testing.T) {
	w := newWorld(t)
	advance := w.StopClock()
	putData(w)

	if err := silence(t, w, &skeinv1.ObjectRef{Kind: "note", Name: "bakup"}); err == nil {
		t.Error("a misspelled note was silenced")
	}
	for _, other := range []*skeinv1.ObjectRef{nil, {Kind: "note", Name: "verify"}, {Kind: "note", Name: "backup", Namespace: "other"}} {
		if err := silence(t, w, other); err != nil {
			t.Fatal(err)
		}
	}
	wantNote(t, w, neglect.Backup, "[note/backup -n default]")

	if err := silence(t, w, &skeinv1.ObjectRef{Kind: "note", Name: "backup", Namespace: "default"}); err != nil {
		t.Fatal(err)
	}
	wantNote(t, w, neglect.Backup, "")

	advance(2 * time.Hour)
	wantNote(t, w, neglect.Backup, "orders")
}

func TestTokens(t *testing.T) {
	w := newWorld(t)
	advance := w.StopClock()
	create := func(role string, ttl time.Duration) *skeinv1.CreateTokenResponse {
		resp, err := w.Root.CreateToken(t.Context(), &skeinv1.CreateTokenRequest{Role: role, TtlMs: ttl.Milliseconds(), Description: "for\n" + role})
		if err != nil {
			t.Fatal(err)
		}
		return resp
	}
	create("view", 7*day)
	editor := create("edit", 365*day)
	viewer := create("view", 365*day)

	advance(6 * day)
	wantNote(t, w, neglect.Token, "")

	advance(340 * day)
	wantNote(t, w, neglect.Token, "token "+editor.GetId()+` ("for\nedit") expires in 1`)

	resp, err := w.Client(w.Server.ClientHandler(), viewer.GetToken()).Status(t.Context(), &skeinv1.StatusRequest{})
	if err != nil || !strings.Contains(resp.GetText(), viewer.GetId()) || strings.Contains(resp.GetText(), editor.GetId()) {
		t.Errorf("a viewer's status = %q, %v; want only its own token", resp.GetText(), err)
	}
}

func TestReboots(t *testing.T) {
	due := func(node string, d time.Duration) *skeinv1.HostReport {
		return &skeinv1.HostReport{Node: node, BootId: "first", RebootRequired: true, RebootDueSeconds: int64(d.Seconds())}
	}
	w := newWorld(t, due("n2", 15*day), due("n3", 13*day))
	boot := func(name, id string) {
		node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID(name)}}
		node.Status.NodeInfo.BootID = id
		w.Put(node)
	}

	boot("n2", "first")
	boot("n3", "first")
	wantNote(t, w, neglect.Reboot, "a reboot of n2 has been due")

	boot("n2", "second")
	wantNote(t, w, neglect.Reboot, "")
}

func TestNotificationTarget(t *testing.T) {
	w := newWorld(t)
	wantNote(t, w, neglect.Notifications, "")

	w.MustApply(`{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {selector: {matchLabels: {app: web}},
  template: {metadata: {labels: {app: web}}, spec: {containers: [{name: web, image: web}]}}}}`)
	wantNote(t, w, neglect.Notifications, "skein notify add")

	w.Put(&cluster.NotificationTarget{ObjectMeta: metav1.ObjectMeta{Name: "mail", UID: "t"}})
	wantNote(t, w, neglect.Notifications, "")
}

func TestFailover(t *testing.T) {
	w := newWorld(t)
	w.Placement.Risks = map[string]*skeinv1.CheckSurvivalResponse{"wiki": {Summary: "deployment/db would not survive", Fix: "mirror it"}}
	wantNote(t, w, neglect.Failover, "in wiki, deployment/db would not survive; mirror it [note/failover -n wiki]")
}

func TestOneCopyOnTwoNodes(t *testing.T) {
	w := newWorld(t)
	volume := &storage.VolumeState{ObjectMeta: metav1.ObjectMeta{Name: putData(w).Name, UID: "state"}, Mirror: &storage.MirrorState{}}
	volume.Mirror.Members = []mirrorstate.Member{{Node: "n1"}}
	w.Put(volume)
	wantNote(t, w, neglect.Failover, "")

	w.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n2", UID: "n2"}})
	wantNote(t, w, neglect.Failover, "default has volumes with one copy (orders)")
}
