package audit

import (
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/auth/authz"
)

func TestLogIsBounded(t *testing.T) {
	t.Parallel()
	const fileSize, total = 4 << 10, 200
	dir := t.TempDir() + "/audit"
	log := New(dir, fileSize)
	for i := range total {
		if err := log.Append(Entry{Name: strconv.Itoa(i), User: strings.Repeat("x\n", 10_000)}); err != nil {
			t.Fatal(err)
		}
	}
	files, err := os.ReadDir(dir)
	if err != nil || len(files) != 2 {
		t.Fatalf("files = %v, %v; want two", files, err)
	}
	for _, file := range files {
		if info, err := file.Info(); err != nil || info.Size() > fileSize {
			t.Errorf("%s: %+v, %v; want at most %d bytes", file.Name(), info, err, fileSize)
		}
	}
	const limit = 7 // more than one file holds
	got, err := New(dir, fileSize).Read(limit, func(*Entry) bool { return true })
	if err != nil || len(got) != limit {
		t.Fatalf("Read() = %d entries, %v; want %d", len(got), err, limit)
	}
	for i := range got {
		if want := strconv.Itoa(total - limit + i); got[i].Name != want {
			t.Errorf("entry %d is %s, want %s", i, got[i].Name, want)
		}
	}
}

func TestRecords(t *testing.T) {
	t.Parallel()
	for a, want := range map[authz.Attributes]bool{
		authz.Action("patch", "apps", "deployments"):                           true,
		authz.Action("watch", "", "secrets"):                                   true,
		authz.Action("get", "", "pods/exec"):                                   true,
		authz.Action("get", authz.APIGroup, authz.ResourceClusterBackups):      true,
		authz.Action("get", "", "secrets/metadata"):                            false,
		authz.Action("list", "", "pods"):                                       false,
		authz.Action("create", "", "events"):                                   false,
		authz.Action("update", "coordination.k8s.io", "leases"):                false,
		authz.Action("create", "authorization.k8s.io", "subjectaccessreviews"): false,
	} {
		if got := Records(a); got != want {
			t.Errorf("Records(%s) = %t, want %t", a, got, want)
		}
	}
}

func TestFloodDisplacesOnlyItsOwnEntries(t *testing.T) {
	t.Parallel()
	for name, flood := range map[string]func(i int) Entry{
		"user":          func(int) Entry { return Entry{User: "bob"} },
		"accounts":      func(i int) Entry { return Entry{User: authz.AccountUser("shop", strconv.Itoa(i)).Name} },
		"impersonation": func(i int) Entry { return Entry{User: strconv.Itoa(i), Impersonator: "bob"} },
	} {
		log := New(t.TempDir(), 4<<10)
		for i := range 300 {
			e := flood(i)
			if i < 5 {
				e = Entry{User: "alice"}
			}
			if err := log.Append(e); err != nil {
				t.Fatal(err)
			}
		}
		if got, err := log.Read(10, func(e *Entry) bool { return e.User == "alice" }); err != nil || len(got) != 5 {
			t.Errorf("%s: Read() = %d entries of the other user, %v; want 5", name, len(got), err)
		}
	}
}
