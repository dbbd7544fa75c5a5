package volumename

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

func run(service, digest string, second int64) Run {
	return Run{Service: service, Workload: service, Image: "app:1", Digest: digest, At: time.Unix(second, 0).UTC()}
}

var ledger = Name{Project: "shop", Claim: "ledger", Source: "dir:a&b", Size: "1Gi", Ran: Runs{run("db", "sha256:a", 1)}, Origin: Origin{Cluster: "c1"}}

func TestNameIsPlainJSON(t *testing.T) {
	dir := t.TempDir()
	if err := Write(dir, ledger); err != nil {
		t.Fatal(err)
	}

	got, err := Read(dir)
	if diff := cmp.Diff(ledger, got); err != nil || diff != "" {
		t.Errorf("Read returned %v and a difference (-want +got):\n%s", err, diff)
	}
	body, _ := os.ReadFile(filepath.Join(dir, File))
	if !json.Valid(body) || !bytes.Contains(body, []byte(`"source": "dir:a&b"`)) {
		t.Errorf("the file is not readable JSON:\n%s", body)
	}
}

func TestWriteDoesNotReviveRemovedVolume(t *testing.T) {
	if err := Write(filepath.Join(t.TempDir(), "removed"), ledger); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("got %v, want fs.ErrNotExist", err)
	}
}

func TestEveryDamageIsNoticed(t *testing.T) {
	body, err := encode(ledger)
	if err != nil {
		t.Fatal(err)
	}

	for i := range body {
		flipped := bytes.Clone(body)
		flipped[i] ^= 1
		if decode(flipped, new(Name)) == nil || decode(body[:i], new(Name)) == nil {
			t.Errorf("a flipped bit or a truncation at byte %d was not noticed", i)
		}
	}
}

func FuzzDecode(f *testing.F) {
	body, _ := encode(ledger)
	f.Add(body)
	f.Fuzz(func(t *testing.T, body []byte) {
		if decode(body, new(Name)) == nil && !json.Valid(body) {
			t.Errorf("accepted %q", body)
		}
	})
}

func TestDamagedProjectDoesNotHideOthers(t *testing.T) {
	dir := t.TempDir()
	shop := Project{Project: "shop", Ran: ledger.Ran}
	for _, project := range []Project{{Project: "blog"}, shop} {
		if err := WriteProject(dir, project); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Truncate(filepath.Join(dir, ProjectsDir, "blog.json"), 10); err != nil {
		t.Fatal(err)
	}

	got, err := ReadProjects(dir)
	if diff := cmp.Diff([]Project{shop}, got); !errors.Is(err, ErrDamaged) || diff != "" {
		t.Errorf("ReadProjects returned %v and a difference (-want +got):\n%s", err, diff)
	}
	if WriteProject(dir, Project{Project: "../shop"}) == nil {
		t.Error("a project was written outside its directory")
	}
}

func TestMergeKeepsLaterRuns(t *testing.T) {
	a := Runs{run("db", "old", 1), run("web", "newest", 5)}
	b := Runs{run("db", "new", 2), run("web", "old", 3)}

	want := Runs{b[0], a[1]}
	if !a.Merge(b).Equal(want) || !b.Merge(a).Equal(want) {
		t.Errorf("got %v and %v, want %v", a.Merge(b), b.Merge(a), want)
	}
	if got := want.Digests()["app:1"]; got != "newest" {
		t.Errorf("the digest of the shared reference is %q, want the newest", got)
	}
}
