package volumedamage

import (
	"os/exec"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage/backup"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/storage/damage"
)

// newSituation has a damaged file, a cluster backup, and a container that mounts the claim at /srv.
func newSituation() *situation {
	pod := &corev1.Pod{}
	pod.Name = "web-1"
	source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}
	pod.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: source}}
	pod.Spec.Containers = []corev1.Container{{Name: "app", VolumeMounts: []corev1.VolumeMount{{Name: "v", MountPath: "/srv"}}}}
	pod.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "app", State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}}}

	return &situation{
		claim:   state.Key{Namespace: "shop", Name: "data"},
		report:  damage.Report{Files: []damage.File{{Path: "books/ledger", Changed: 100}}},
		backups: backup.Status{ClusterID: "c", ClusterLocation: backup.Location{Destination: "/backups", PassphraseFile: "/pass", ID: "c", Started: time.Unix(200, 0)}},
		pods:    []*corev1.Pod{pod},
		mayRead: true,
		admin:   true,
	}
}

func TestAdvise(t *testing.T) {
	t.Parallel()
	mount := func(s *situation) *corev1.VolumeMount { return &s.pods[0].Spec.Containers[0].VolumeMounts[0] }
	for name, tt := range map[string]struct {
		change        func(*situation)
		want, without string
	}{
		"restore": {
			change: func(*situation) {},
			want:   "skein backup restore /backups --passphrase-file /pass -n shop --path data:books/ledger --to ./intact-", without: "chown",
		},
		"no advice on the claim": {change: func(*situation) {}, want: "has not changed", without: "--replace"},
		"changed file":           {change: func(s *situation) { s.report.Files[0].Changed = 200 }, want: "-n shop --from c --replace", without: "skein cp"},
		"only damaged backups": {
			change: func(s *situation) { s.backups.ClusterLocation = backup.Location{Destination: "/backups"} },
			want:   "skein volume backups data -n shop", without: "--replace",
		},
		"snapshot first":      {change: func(*situation) {}, want: "&& skein volume snapshot data -n shop && skein cp ./intact-"},
		"owner":               {change: func(s *situation) { s.report.Files[0].UID = 33 }, want: "-- chown 33:0 /srv/books/ledger"},
		"mounted directory":   {change: func(s *situation) { mount(s).SubPath = "books" }, want: " web-1:/srv/ledger -c app -n shop"},
		"mounted file":        {change: func(s *situation) { mount(s).SubPath = "books/ledger" }, want: "no running container", without: "skein cp"},
		"read-only mount":     {change: func(s *situation) { mount(s).ReadOnly = true }, want: "no running container", without: "skein cp"},
		"crashed container":   {change: func(s *situation) { s.pods[0].Status.ContainerStatuses = nil }, want: "--path", without: "skein cp"},
		"unknown passphrase":  {change: func(s *situation) { s.backups.ClusterLocation.PassphraseFile = "" }, want: "fill in the FILE"},
		"unknown destination": {change: func(s *situation) { s.backups.ClusterLocation = backup.Location{} }, want: "restore SOURCE"},
		"control character":   {change: func(s *situation) { s.report.Files[0].Path = "a\x1bb" }, want: `"a\x1bb"`, without: "--path"},
		"editor":              {change: func(s *situation) { s.admin = false }, want: `"books/ledger"`, without: "/backups"},
		"viewer":              {change: func(s *situation) { s.mayRead = false }, want: "1 damaged file", without: "ledger"},
		"no backup":           {change: func(s *situation) { s.backups = backup.Status{} }, want: "replace or delete", without: ": skein"},
		"volume backup": {
			change: func(s *situation) { s.backups = backup.Status{ID: "new", DamagedData: true, IntactID: "old"} },
			want:   "skein volume restore data -n shop --from old --replace",
		},
		"metadata": {
			change: func(s *situation) { s.report = damage.Report{Metadata: true} },
			want:   "newer data aside: skein backup restore /backups --passphrase-file /pass -n shop --from c --replace",
		},
		"unused": {change: func(s *situation) { s.report = damage.Report{Unused: true} }, want: "are unused", without: "skein"},
	} {
		s := newSituation()
		tt.change(s)

		var got string
		for _, advice := range s.advise() {
			got += advice.GetText() + ": " + advice.GetCommand() + "\n"
		}
		hasUnwanted := tt.without != "" && strings.Contains(got, tt.without)
		if !strings.Contains(got, tt.want) || hasUnwanted {
			t.Errorf("%s: got\n%swant %q without %q", name, got, tt.want, tt.without)
		}
	}
}

func TestShellReadsCommandsUnchanged(t *testing.T) {
	t.Parallel()
	for _, word := range []string{"a b", "it's", `$(false) "x" \ ! * ~ #`, "`false`; false", "ü"} {
		got, err := exec.CommandContext(t.Context(), "sh", "-c", command("printf", "%s", word)).Output()
		if err != nil || string(got) != word {
			t.Errorf("got %q, %v; want %q", got, err, word)
		}
	}
}
