package backup

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"net/http"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

const bulkSize = 64 << 10

// addBulk replaces a file that cannot be compressed.
func (w *fixture) addBulk(t *testing.T, volume string) {
	w.write(t, volume+"/bulk", string(randomBytes(bulkSize)))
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

// keys returns the keys of the objects in the claim's directory that match a regular expression.
func (w *fixture) keys(t *testing.T, pattern string) (keys []string) {
	t.Helper()
	for _, object := range must(must(w.backups.open(w.target)).client.List(t.Context(), w.target.GetPrefix())) {
		if regexp.MustCompile(pattern).MatchString(object.Key) {
			keys = append(keys, object.Key)
		}
	}
	return keys
}

const packPattern = `/packs/.*\.age$`

// rewrite replaces the only object that matches a pattern. If change returns nil, the object is deleted.
func (w *fixture) rewrite(t *testing.T, pattern string, change func([]byte) []byte) {
	t.Helper()
	keys := w.keys(t, pattern)
	if len(keys) != 1 {
		t.Fatalf("%s matches %q, want one object", pattern, keys)
	}

	client := must(w.backups.open(w.target)).client
	r := must(client.Get(t.Context(), keys[0]))
	defer r.Close()

	var err error
	if data := change(must(io.ReadAll(r))); data == nil {
		err = client.Remove(t.Context(), keys[0])
	} else {
		err = client.Put(t.Context(), keys[0], bytes.NewReader(data), 0)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// restore restores a backup, and returns the name of the new volume.
func (w *fixture) restore(t *testing.T, id string) string {
	t.Helper()
	volume := "restored-" + rand.Text()
	if _, err := w.backups.Fill(t.Context(), &skeinv1.FillVolumeStart{Volume: volume, Target: w.target, From: id}, nil); err != nil {
		t.Fatalf("restore %s: %v", id, err)
	}
	return volume
}

func deleted([]byte) []byte     { return nil }
func truncated(b []byte) []byte { return b[:len(b)/2] }
func flipped(b []byte) []byte   { b[len(b)/2] ^= 1; return b }

type damageCase struct {
	change func([]byte) []byte
	silent bool // only a verification detects the damage
}

var damages = map[string]damageCase{
	"missing":   {deleted, false},
	"truncated": {truncated, false},
	"flipped":   {flipped, true},
}

func testDamagedPack(t *testing.T, w *fixture, tt damageCase) {
	w.addBulk(t, "v1")
	w.mustStore(t, first)
	pack := w.keys(t, packPattern)[0]
	if base := w.mustStore(t, second).GetBackup().GetBase(); base != first {
		t.Fatalf("the second backup continues %q, want the first", base)
	}

	w.rewrite(t, pack, tt.change)
	if !tt.silent && len(w.good(t, w.target)) > 0 {
		t.Errorf("%q are listed as good without their pack", w.good(t, w.target))
	}
	if out := w.verify(t, second); !strings.Contains(out.GetProblem(), path.Base(pack)) {
		t.Errorf("Verify() = %v, want a problem that names the pack", out)
	}

	w.write(t, "v1/f", "three")
	if out := w.mustStore(t, third); out.GetBackup().GetBase() != "" || !strings.Contains(out.GetDamage(), second) {
		t.Errorf("the next backup is %v, want a full one that reports the damage", out)
	}
	if diff := cmp.Diff([]string{third}, w.good(t, w.target)); diff != "" {
		t.Errorf("good backups (-want +got):\n%s", diff)
	}
	if out := w.verify(t, third); out.GetProblem() != "" || out.GetNotRestored() != "" || out.GetFiles() != 3 {
		t.Errorf("Verify() of the new backup = %v, want 3 restored files and no problem", out)
	}
}

func TestDamagedPackIsNotReused(t *testing.T) {
	t.Parallel()
	for name, tt := range damages {
		t.Run(name, func(t *testing.T) { testDamagedPack(t, newFixture(t), tt) })
	}
}

func TestOverwrittenObjectIsHashed(t *testing.T) {
	t.Parallel()
	for _, object := range []string{packPattern, "/volumes-1.list"} {
		w := newFixture(t)
		w.mustStore(t, first)
		w.at = w.at.Add(time.Minute)
		w.rewrite(t, object, func(b []byte) []byte { return b })
		if len(w.good(t, w.target)) != 1 {
			t.Errorf("%s: an intact copy is not listed as good", object)
		}

		w.rewrite(t, object, flipped)
		if good, marks := w.good(t, w.target), w.keys(t, "damaged$"); len(good)+len(marks) > 0 {
			t.Errorf("%s: the listing has the good backups %q, and wrote %q", object, good, marks)
		}
		if out := w.mustStore(t, second); out.GetDamage() == "" {
			t.Errorf("%s: the next backup is %v, want one that reports the damage", object, out)
		}
		w.restore(t, second)
	}
}

func TestEveryDamagedFileIsReported(t *testing.T) {
	t.Parallel()
	for _, file := range []string{manifestFile, identityFile, "key.txt.age", "contents.json.age", "packs.txt", "volumes-1.list.zst.age"} {
		for name, tt := range damages {
			if file == manifestFile && name != "truncated" {
				continue // it is then no backup, or may differ only in a label
			}
			t.Run(file+"/"+name, func(t *testing.T) {
				w := newFixture(t)
				w.mustStore(t, first)
				w.rewrite(t, "/"+file+"$", tt.change)

				if out := w.verify(t, first); !strings.Contains(out.GetProblem(), file) || len(w.good(t, w.target)) > 0 {
					t.Errorf("Verify() = %v, and %q are listed as good; want a problem with the file", out, w.good(t, w.target))
				}
				w.mustStore(t, second)
				w.restore(t, second)
			})
		}
	}
}

func TestNewSetOfPacks(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		id     string
		full   bool
		change func(*fixture)
		isNew  bool
	}{
		"in the same week": {id: "2026-12-27T235959Z"},
		"in the next week": {id: "2026-12-28T000000Z", isNew: true},
		"on request":       {id: second, full: true, isNew: true},
		"on another node":  {id: second, change: func(w *fixture) { w.backups.cfg.Dir += "-other" }, isNew: true},
	} {
		t.Run(name, func(t *testing.T) {
			w := newFixture(t)
			w.addBulk(t, "v1")
			w.mustStore(t, first)
			older := w.keys(t, packPattern)[0]
			if tt.change != nil {
				tt.change(w)
			}

			b := must(w.store(t.Context(), tt.id, tt.full)).GetBackup()
			w.rewrite(t, older, deleted) // as a lifecycle rule does
			isIntact := w.verify(t, tt.id).GetProblem() == ""
			if isIntact != tt.isNew || (b.GetBase() == "") != tt.isNew {
				t.Errorf("got the backup %v, intact without the older pack: %v; want a new set: %v", b, isIntact, tt.isNew)
			}
		})
	}
}

func TestIdentityIsStoredOnlyWithoutAKey(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.mustStore(t, first)
	client := must(w.backups.open(w.target)).client
	published := must(io.ReadAll(must(client.Get(t.Context(), w.keys(t, identityFile)[0]))))

	w.target.Recipients = []string{must(age.GenerateX25519Identity()).Recipient().String()}
	w.mustStore(t, second)
	if keys := w.keys(t, second+".*"+identityFile); len(keys) > 0 {
		t.Errorf("an encrypted backup has %q", keys)
	}

	w.target.Identity = string(published)
	_, err := w.backups.Fill(t.Context(), &skeinv1.FillVolumeStart{Volume: "v2", Target: w.target, From: second}, nil)
	if !errors.Is(err, ErrKey) {
		t.Errorf("Fill() with the identity of the earlier backup = %v, want ErrKey", err)
	}
	w.restore(t, first)
}

func TestNewKeyStartsNewSet(t *testing.T) {
	t.Parallel()
	a, b := must(age.GenerateX25519Identity()), must(age.GenerateX25519Identity())
	w := newFixture(t)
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

func TestIDIsTimeOfBackup(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	req := &skeinv1.StoreVolumeRequest{Source: testSource, Target: w.target, Id: first}
	delayed := timeOf(second).Add(999 * time.Millisecond)
	for _, now := range []time.Time{delayed, timeOf(third)} { // the second request is a retry
		w.at = now
		b := must(w.backups.Store(t.Context(), req)).GetBackup()
		if b.GetId() != second || b.GetMomentUnixMs() != delayed.UnixMilli() || w.writes.Load() != 1 {
			t.Errorf("Store() = %v after %d commits, want the actual time as the ID after 1 commit", b, w.writes.Load())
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
	t.Run("packs", func(t *testing.T) {
		testVerify(t, second, func(t *testing.T, w *fixture) []string {
			w.addBulk(t, "v1")
			w.mustStore(t, first)
			w.mustStore(t, second)
			return w.keys(t, packPattern)
		})
	})
	t.Run("chain", func(t *testing.T) {
		testVerify(t, chainChanges, func(t *testing.T, w *fixture) []string {
			w.loadChain(t, "recipient")
			return w.keys(t, `\.age$`)
		})
	})
}

// testVerify verifies last, after prepare has stored two backups and returned the objects with their data.
func testVerify(t *testing.T, last string, prepare func(*testing.T, *fixture) []string) {
	key := chainIdentity(t)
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
			w := newFixture(t)
			w.target.Recipients = []string{key.Recipient().String()}
			w.target.Identity = tt.identity
			w.room = tt.room
			for _, object := range prepare(t, w) {
				w.rewrite(t, object+"$", flipped)
				if out := w.verify(t, last); !strings.Contains(out.GetProblem(), " does not match its checksum") {
					t.Errorf("Verify() with %s damaged = %v, want a checksum mismatch", object, out)
				}
				w.rewrite(t, object+"$", flipped)
				if good := w.good(t, w.target); slices.Contains(good, last) {
					t.Errorf("%q are listed as good after a failed verification", good)
				}
				if out := w.verify(t, last); out.GetProblem() != "" || (out.GetNotRestored() == "") != tt.restored {
					t.Errorf("Verify() with %s repaired = %v, want no problem, and a restore if there are a key and room", object, out)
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
	inBothFormats(t, testUnreachableStoreIsNotDamage)
}

func testUnreachableStoreIsNotDamage(t *testing.T, newFixture func(*testing.T) *fixture) {
	w := newFixture(t)
	w.mustStore(t, first)
	w.intercept.Store(interceptor(func(rw http.ResponseWriter, r *http.Request, store http.Handler) {
		if !isData(r) {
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
	inBothFormats(t, testGroupCommitsWhenAllAreStored)
}

func testGroupCommitsWhenAllAreStored(t *testing.T, newFixture func(*testing.T) *fixture) {
	// One step of the second member fails once.
	for step, fails := range map[string]func(*http.Request) bool{
		"upload": isData,
		"commit": func(r *http.Request) bool {
			return strings.HasSuffix(r.URL.Path, manifestFile) || strings.HasSuffix(r.URL.Path, sumSuffix)
		},
	} {
		t.Run(step, func(t *testing.T) {
			w := newFixture(t)
			w.write(t, "v2/log", "entry")
			w.intercept.Store(interceptor(func(rw http.ResponseWriter, r *http.Request, store http.Handler) {
				if strings.Contains(r.URL.Path, "/wal/") && fails(r) {
					refuse("AccessDenied", http.StatusForbidden)(rw, r, store)
					return
				}
				store.ServeHTTP(rw, r)
			}))
			req := w.groupRequest(first)
			if _, err := w.backups.Store(t.Context(), req); err == nil {
				t.Fatal("the backup succeeded without one member")
			}
			if left := must(must(w.backups.open(w.target)).list(t.Context())); len(left) > 0 {
				t.Errorf("the first member has backups %v after the failure, want none", left)
			}
			w.intercept.Store(interceptor(nil))
			w.at = timeOf(second)
			out := must(w.backups.Store(t.Context(), req))
			data := out.GetBackup()
			wal := out.GetOthers()[0].GetBackup()
			if data.GetId() != second || wal.GetId() != second || data.GetGroup()[0] != "wal" || wal.GetGroup()[0] != "data" {
				t.Errorf("Store() = %v, want one ID for both members", out)
			}
			for _, target := range []*skeinv1.BackupTarget{w.target, req.GetOthers()[0].GetTarget()} {
				if diff := cmp.Diff([]string{second}, w.good(t, target)); diff != "" {
					t.Errorf("%s (-want +got):\n%s", target.GetPrefix(), diff)
				}
			}
		})
	}
}

func TestMembersHaveTheirOwnKeys(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.write(t, "v2/log", "entry")
	req := w.groupRequest(first)
	wal := req.GetOthers()[0].GetTarget()
	wal.Recipients = []string{chainIdentity(t).Recipient().String()}
	must(w.backups.Store(t.Context(), req))

	if volume := w.restore(t, first); w.read(t, volume+"/f") != "one" || w.read(t, volume+"/log") != "" {
		t.Error("the backup of data has other files than those of its volume")
	}
	start := &skeinv1.FillVolumeStart{Volume: "v3", Target: wal, From: first}
	if _, err := w.backups.Fill(t.Context(), start, nil); !errors.Is(err, ErrKey) {
		t.Errorf("Fill() of wal without its key = %v, want ErrKey", err)
	}
	wal.Identity = chainIdentity(t).String()
	if _, err := w.backups.Fill(t.Context(), start, nil); err != nil || w.read(t, "v3/log") != "entry" {
		t.Errorf("Fill() of wal with its key = %v, and restored %q", err, w.read(t, "v3/log"))
	}
}

func TestGroupExpiresTogether(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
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
	if len(ids) != 3 {
		t.Errorf("kept %q, want those of the retention period", ids)
	}
	for _, id := range ids {
		w.restore(t, id)
	}

	sets := map[string]bool{}
	for _, key := range w.keys(t, "/packs/") {
		sets[path.Dir(key)] = true
	}
	if len(sets) != 1 {
		t.Errorf("the bucket has the sets %v, want only that of the last week", sets)
	}
}

func TestLastBackupOfEarlierVolumeIsKept(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.write(t, "v2/f", "replaced")
	var ids []string
	for day, volume := range []string{"v1", "v1", "v2", "v2", "v2", "v2"} {
		w.at = timeOf(first).AddDate(0, 0, day)
		ids = append(ids, formatID(w.at))
		source := &skeinv1.BackupSource{Volume: volume, Claim: "default/data"}
		must(w.backups.Store(t.Context(), &skeinv1.StoreVolumeRequest{Source: source, Target: w.target, Id: ids[day], KeepMs: 1}))
	}

	if diff := cmp.Diff([]string{ids[1], ids[3], ids[4], ids[5]}, w.good(t, w.target)); diff != "" {
		t.Errorf("kept backups (-want +got):\n%s", diff)
	}
	if got := w.read(t, w.restore(t, ids[1])+"/f"); got != "one" {
		t.Errorf("restored %q from the earlier volume", got)
	}
}

func TestPacksOfAbandonedVolumeExpire(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.mustStore(t, first)
	for _, key := range w.keys(t, first) { // as after a failure of the volume's only backup
		w.rewrite(t, key+"$", deleted)
	}

	w.write(t, "v2/f", "replaced")
	w.at = w.at.AddDate(0, 0, 8)
	source := &skeinv1.BackupSource{Volume: "v2", Claim: "default/data"}
	must(w.backups.Store(t.Context(), &skeinv1.StoreVolumeRequest{Source: source, Target: w.target, Id: formatID(w.at), KeepMs: 1}))
	if left := w.keys(t, "/v1/"); len(left) > 0 {
		t.Errorf("%q remain", left)
	}
}

func TestStoreAbortsLeftoverUploads(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	for _, file := range []string{"v1/" + first + "-full.tar.zst", "v1/packs/0123456789abcdef/a.age", "v1/unrelated"} {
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
