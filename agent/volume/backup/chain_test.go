package backup

import (
	"bytes"
	"crypto/rand"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const third = "2026-12-22T030000Z"

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// newChainFixture returns a fixture whose volume is large enough for small changes to be stored
// incrementally.
func newChainFixture(t *testing.T) *fixture {
	w := newFixture(t)
	w.addBulk(t, "v1")
	return w
}

func (w *fixture) addBulk(t *testing.T, volume string) {
	data := make([]byte, 32<<10)
	rand.Read(data)
	w.write(t, volume+"/bulk", string(data))
}

func (w *fixture) mustStore(t *testing.T, id string) *skeinv1.StoreVolumeResponse {
	t.Helper()
	out, err := w.store(t.Context(), id, false)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func (w *fixture) verify(t *testing.T, id string) *skeinv1.VerifyBackupResponse {
	t.Helper()
	out, err := w.backups.Verify(t.Context(), &skeinv1.VerifyStoredRequest{Target: w.target, Id: id})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// good returns the IDs that are listed without a problem, oldest first.
func (w *fixture) good(t *testing.T, target *skeinv1.BackupTarget) (ids []string) {
	t.Helper()
	for _, b := range slices.Backward(must(w.backups.List(t.Context(), target))) {
		if b.GetProblem() == "" && !b.GetUnchecked() {
			ids = append(ids, b.GetId())
		}
	}
	return ids
}

// rewrite replaces an object of a backup. If change returns nil, the object is deleted.
func (w *fixture) rewrite(t *testing.T, id, suffix string, change func([]byte) []byte) {
	t.Helper()
	dir := must(w.backups.open(w.target))
	key := find(must(dir.list(t.Context())), id).key + suffix
	r := must(dir.client.Get(t.Context(), key))
	defer r.Close()
	var err error
	if data := change(must(io.ReadAll(r))); data == nil {
		err = dir.client.Remove(t.Context(), key)
	} else {
		err = dir.client.Put(t.Context(), key, bytes.NewReader(data), 0)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func deleted([]byte) []byte     { return nil }
func truncated(b []byte) []byte { return b[:len(b)/2] }
func flipped(b []byte) []byte   { b[len(b)/2] ^= 1; return b }

type damageCase struct {
	suffix string
	change func([]byte) []byte
	silent bool // List is not required to detect the damage
}

var damages = map[string]damageCase{
	"missing":     {archiveSuffix, deleted, false},
	"uncommitted": {sumSuffix, deleted, false},
	"truncated":   {archiveSuffix, truncated, false},
	"flipped":     {archiveSuffix, flipped, true},
}

func testDamagedBase(t *testing.T, w *fixture, tt damageCase) {
	w.addBulk(t, "v1")
	w.mustStore(t, first)
	if base := w.mustStore(t, second).GetBackup().GetBase(); base != first {
		t.Fatalf("the base of an intact chain is %q, want the first backup", base)
	}
	w.rewrite(t, first, tt.suffix, tt.change)
	if good := w.good(t, w.target); len(good) > 0 && !tt.silent {
		t.Errorf("%q are listed as good after their base was damaged, want none", good)
	}
	w.write(t, "v1/f", "three")
	if out := w.mustStore(t, third); out.GetBackup().GetBase() != "" || !strings.Contains(out.GetDamage(), first) {
		t.Errorf("the next backup is %v, want a full one that reports the damage", out)
	}
	if diff := cmp.Diff([]string{third}, w.good(t, w.target)); diff != "" {
		t.Errorf("good backups (-want +got):\n%s", diff)
	}
	if out := w.verify(t, second); !strings.Contains(out.GetProblem(), first) {
		t.Errorf("Verify() of the damaged chain = %v, want a problem that names the first backup", out)
	}
	if out := w.verify(t, third); out.GetProblem() != "" || out.GetNotRestored() != "" || out.GetFiles() != 3 {
		t.Errorf("Verify() of the new chain = %v, want 3 restored files and no problem", out)
	}
}

func TestDamagedBaseIsNotExtended(t *testing.T) {
	t.Parallel()
	for name, tt := range damages {
		t.Run(name, func(t *testing.T) { testDamagedBase(t, newFixture(t), tt) })
	}
}

func TestNewKeyStartsNewChain(t *testing.T) {
	t.Parallel()
	a, b := must(age.GenerateX25519Identity()), must(age.GenerateX25519Identity())
	w := newChainFixture(t)
	for i, step := range []struct {
		passphrase string
		keys       []*age.X25519Identity
		full       bool
	}{
		{full: true},
		{passphrase: "old", full: true},
		{passphrase: "old"},
		{passphrase: "new", full: true},
		{keys: []*age.X25519Identity{a}, full: true},
		{keys: []*age.X25519Identity{a, b}, full: true},
		{keys: []*age.X25519Identity{b, a}},
		{full: true},
		{},
	} {
		w.target.Passphrase = step.passphrase
		w.target.Recipients = nil
		w.target.Identity = ""
		for _, key := range step.keys {
			w.target.Recipients = append(w.target.Recipients, key.Recipient().String())
			w.target.Identity = key.String()
		}
		id := formatID(timeOf(first).Add(time.Duration(i) * time.Hour))
		if out := w.mustStore(t, id); (out.GetBackup().GetBase() == "") != step.full || out.GetDamage() != "" {
			t.Errorf("step %d: %v, want full = %v", i, out, step.full)
		}
		if step.passphrase != "" {
			continue // scrypt is slow
		}
		if out := w.verify(t, id); out.GetProblem() != "" || out.GetNoKey() {
			t.Errorf("step %d: Verify() = %v, want no problem and a usable key", i, out)
		}
	}
}

// Released builds write only the archive and its checksum, without a record.
func TestChainWithoutRecords(t *testing.T) {
	t.Parallel()
	w := newChainFixture(t)
	for _, id := range []string{first, second} {
		w.mustStore(t, id)
	}
	for _, id := range []string{first, second} {
		w.rewrite(t, id, recordSuffix, deleted)
	}
	if good, out := w.good(t, w.target), w.verify(t, second); len(good) != 2 || out.GetProblem() != "" {
		t.Errorf("good backups = %q, Verify() = %v; want two good backups and no problem", good, out)
	}
	if out := w.mustStore(t, second); out.GetBackup().GetId() != second || w.writes.Load() != 2 {
		t.Errorf("a repeated request returned %v after %d uploads, want the second backup after 2 uploads", out, w.writes.Load())
	}
	if out := w.mustStore(t, third); out.GetBackup().GetBase() != "" {
		t.Errorf("a chain with an unknown key was extended: %v", out)
	}
	w.rewrite(t, first, archiveSuffix, truncated)
	if diff := cmp.Diff([]string{third}, w.good(t, w.target)); diff != "" {
		t.Errorf("good backups (-want +got):\n%s", diff)
	}
}

func TestIDIsSnapshotTime(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	req := &skeinv1.StoreVolumeRequest{Source: &skeinv1.BackupSource{Volume: "v1"}, Target: w.target, Id: first}
	delayed := timeOf(second).Add(999 * time.Millisecond)
	for _, now := range []time.Time{delayed, timeOf(third)} { // the second request is a retry
		w.at = now
		b := must(w.backups.Store(t.Context(), req)).GetBackup()
		if b.GetId() != second || b.GetMomentUnixMs() != delayed.UnixMilli() || w.writes.Load() != 1 {
			t.Errorf("Store() = %v after %d uploads, want the snapshot time as the ID after 1 upload", b, w.writes.Load())
		}
	}
	w.at = delayed
	req.OnDemand = true
	if b := must(w.backups.Store(t.Context(), req)).GetBackup(); b.GetId() <= second || len(w.good(t, w.target)) != 2 {
		t.Errorf("on-demand backup within the same second = %v, want a new backup with a later ID", b)
	}
}

func TestVerify(t *testing.T) {
	t.Parallel()
	key := must(age.GenerateX25519Identity())
	for name, tt := range map[string]struct {
		identity string
		room     int64
		restored bool
	}{
		"with the key":    {key.String(), 1 << 30, true},
		"without the key": {"", 1 << 30, false},
		"another key":     {must(age.GenerateX25519Identity()).String(), 1 << 30, false},
		"without room":    {key.String(), 8 << 10, false},
	} {
		t.Run(name, func(t *testing.T) {
			w := newChainFixture(t)
			w.target.Recipients = []string{key.Recipient().String()}
			w.target.Identity = tt.identity
			w.room = tt.room
			w.mustStore(t, first)
			w.mustStore(t, second)
			for _, id := range []string{first, second} {
				w.rewrite(t, id, archiveSuffix, flipped)
				if out := w.verify(t, second); !strings.Contains(out.GetProblem(), id+" does not match its checksum") {
					t.Errorf("Verify() with %s damaged = %v, want a checksum mismatch", id, out)
				}
				w.rewrite(t, id, archiveSuffix, flipped)
				if good := w.good(t, w.target); slices.Contains(good, second) {
					t.Errorf("%q are listed as good after a failed verification", good)
				}
				if out := w.verify(t, second); out.GetProblem() != "" || (out.GetNotRestored() == "") != tt.restored {
					t.Errorf("Verify() with %s repaired = %v, want no problem, and a restore if there are a key and room", id, out)
				}
				if good := w.good(t, w.target); len(good) != 2 {
					t.Errorf("only %q are listed as good after the repair", good)
				}
			}
			if left := must(os.ReadDir(w.dir)); len(left) != 1 {
				t.Errorf("scratch space was not removed: %v", left)
			}
		})
	}
}

func TestUnreachableStoreIsNotDamage(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.mustStore(t, first)
	w.intercept.Store(interceptor(func(rw http.ResponseWriter, r *http.Request, store http.Handler) {
		if !strings.HasSuffix(r.URL.Path, archiveExt) {
			store.ServeHTTP(rw, r)
			return
		}
		if r.Header.Get("Range") != "" { // the download cannot resume
			rw.WriteHeader(http.StatusForbidden)
			return
		}
		rw.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
		rw.Header().Set("Content-Length", "1000")
		io.WriteString(rw, "half")
	}))
	if out, err := w.backups.Verify(t.Context(), &skeinv1.VerifyStoredRequest{Target: w.target, Id: first}); !isStoreError(err) {
		t.Errorf("Verify() = %v, %v; want the store's error", out, err)
	}

	w.intercept.Store(interceptor(nil))
	if len(w.good(t, w.target)) != 1 {
		t.Error("the backup was marked as damaged")
	}
}

// groupRequest backs up v1 and v2 as the claims data and wal.
func (w *fixture) groupRequest(id string) *skeinv1.StoreVolumeRequest {
	wal := proto.CloneOf(w.target)
	wal.Prefix = "p/default/wal/"
	w.at = timeOf(id)
	return &skeinv1.StoreVolumeRequest{
		Source: &skeinv1.BackupSource{Volume: "v1", Claim: "default/data"}, Target: w.target, Id: id,
		Others: []*skeinv1.StoreVolumeRequest{{Source: &skeinv1.BackupSource{Volume: "v2", Claim: "default/wal"}, Target: wal}},
	}
}

func TestGroupCommitsWhenAllAreStored(t *testing.T) {
	t.Parallel()
	// The second member's upload of the object with this suffix fails once.
	for suffix, resumes := range map[string]bool{archiveExt: false, recordSuffix: false, sumSuffix: true} {
		t.Run(suffix, func(t *testing.T) {
			w := newFixture(t)
			w.write(t, "v2/log", "entry")
			w.intercept.Store(interceptor(func(rw http.ResponseWriter, r *http.Request, store http.Handler) {
				if strings.Contains(r.URL.Path, "/wal/") && strings.HasSuffix(r.URL.Path, suffix) {
					refuse("AccessDenied", http.StatusForbidden)(rw, r, store)
					return
				}
				store.ServeHTTP(rw, r)
			}))
			req := w.groupRequest(first)
			if _, err := w.backups.Store(t.Context(), req); err == nil {
				t.Fatal("the backup succeeded without one member")
			}
			if left := must(must(w.backups.open(w.target)).list(t.Context())); len(left) > 0 && !resumes {
				t.Errorf("the first member has backups %v after the failure, want none", left)
			}
			w.intercept.Store(interceptor(nil))
			w.at = timeOf(second)
			w.freezes = 0
			out := must(w.backups.Store(t.Context(), req))
			want := second
			freezes := 1
			if resumes {
				want = first
				freezes = 0
			}
			data := out.GetBackup()
			wal := out.GetOthers()[0].GetBackup()
			if w.freezes != freezes || data.GetId() != want || wal.GetId() != want || data.GetGroup()[0] != "wal" || wal.GetGroup()[0] != "data" {
				t.Errorf("Store() = %v with %d freezes, want one ID for both members, and a new freeze only if the "+
					"backup was not resumed", out, w.freezes)
			}
			for _, target := range []*skeinv1.BackupTarget{w.target, req.GetOthers()[0].GetTarget()} {
				if diff := cmp.Diff([]string{want}, w.good(t, target)); diff != "" {
					t.Errorf("%s (-want +got):\n%s", target.GetPrefix(), diff)
				}
			}
		})
	}
}

// The members start new chains on different days. Both must keep the same backup IDs, and old
// backups must still expire.
func TestGroupExpiresTogether(t *testing.T) {
	t.Parallel()
	w := newChainFixture(t)
	w.addBulk(t, "v2")
	var ids []string
	for day := range 16 {
		if day%2 == 1 {
			w.addBulk(t, []string{"v1", "v2"}[day/2%2])
		}
		req := w.groupRequest(formatID(timeOf(first).AddDate(0, 0, day)))
		req.KeepMs = (2 * 24 * time.Hour).Milliseconds()
		if out := must(w.backups.Store(t.Context(), req)); len(out.GetNotices()) > 0 {
			t.Fatal(out.GetNotices())
		}
		ids = w.good(t, w.target)
		if diff := cmp.Diff(ids, w.good(t, req.GetOthers()[0].GetTarget())); diff != "" || len(ids) < min(day+1, 3) {
			t.Fatalf("day %d: kept %q (-data +wal):\n%s", day, ids, diff)
		}
	}
	if oldest := timeOf(ids[0]); w.at.Sub(oldest) > fullEvery+2*24*time.Hour {
		t.Errorf("kept %q, want none older than one chain plus the retention period", ids)
	}
}

func TestStoreAbortsLeftoverUploads(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	for _, file := range []string{"v1/" + first + "-full.tar.zst", "v1/unrelated"} {
		must(http.Post(w.target.GetEndpoint()+"/kept/"+w.target.GetPrefix()+file+"?uploads", "", nil)).Body.Close()
	}
	w.mustStore(t, second)
	var left []string
	if err := must(w.backups.open(w.target)).client.AbortUploads(t.Context(), "", func(key string, _ time.Time) bool {
		left = append(left, key)
		return false
	}); err != nil || len(left) != 1 || !strings.HasSuffix(left[0], "unrelated") {
		t.Errorf("unfinished uploads = %q, %v; want only the unrelated one", left, err)
	}
}
