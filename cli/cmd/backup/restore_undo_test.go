package backup

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/internal/text/bytesize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestUndoCommand(t *testing.T) {
	user := func(kind, namespace, name, claim string, replicas *int32) *skeinv1.ClaimUser {
		return &skeinv1.ClaimUser{Object: &skeinv1.ObjectRef{Kind: kind, Namespace: namespace, Name: name}, Claims: []string{claim}, Replicas: replicas}
	}
	claims := []setAside{{namespace: "shop", claim: "data-0", volume: "pvc-a"}, {namespace: "shop", claim: "data-1", volume: "pvc-b"}}
	command, manual := undoCommand(claims, []*skeinv1.ClaimUser{
		user("statefulset", "shop", "db", "data-1", new(int32(2))),
		user("deployment", "shop", "stopped", "data-0", new(int32(0))),
		user("deployment", "shop", "unrelated", "uploads", new(int32(1))),
		user("statefulset", "blog", "db", "data-0", new(int32(1))),
		user("cronjob", "shop", "dump", "data-0", nil),
	})

	want := []string{
		"skein scale statefulset/db --replicas 0 -n shop",
		"skein volume rm data-0 data-1 -n shop",
		"skein volume undelete data-0 --volume pvc-a -n shop",
		"skein volume undelete data-1 --volume pvc-b -n shop",
		"skein scale statefulset/db --replicas 2 --no-wait -n shop",
	}
	if diff := cmp.Diff(want, strings.Split(command, " && ")); diff != "" {
		t.Errorf("commands (-want +got):\n%s", diff)
	}
	if diff := cmp.Diff([]string{"cronjob/dump"}, manual); diff != "" {
		t.Errorf("workloads to stop first (-want +got):\n%s", diff)
	}
}

func TestDescribeNewerData(t *testing.T) {
	backup := time.Unix(1e9, 0)
	size := bytesize.BinaryWithUnit(1 << 30)
	for want, v := range map[string]*skeinv1.VolumeInfo{
		size + ", up to 5h newer than the backup":      {Measured: true, UsedBytes: 1 << 30},
		size + ", up to 4h newer than the backup":      {Measured: true, UsedBytes: 1 << 30, UnusedSince: backup.Add(4 * time.Hour).Unix()},
		"unknown size, not used since the backup":      {UnusedSince: backup.Unix() - 1},
		"unknown size, up to 5h newer than the backup": nil,
	} {
		if got := describeNewerData(v, backup, backup.Add(5*time.Hour)); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
