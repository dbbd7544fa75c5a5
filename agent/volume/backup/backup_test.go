package backup

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"filippo.io/age"
	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"github.com/skein-dev/skein/internal/backup/backupsource"
	"github.com/skein-dev/skein/internal/backup/s3bucket"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume/archive"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// fakeVolumes implements Volumes with plain directories.
type fakeVolumes struct {
	dir     string
	at      time.Time
	room    int64 // for Fill
	freezes int
}

// Now and Since let fakeVolumes act as the S3 server's clock.
func (m *fakeVolumes) Now() time.Time                  { return m.at }
func (m *fakeVolumes) Since(t time.Time) time.Duration { return m.at.Sub(t) }

func (m *fakeVolumes) Snapshot(ctx context.Context, volumes []replication.Member, use func(context.Context, []Snapshot) error) error {
	m.freezes++
	var moments []Snapshot
	for _, v := range volumes {
		moments = append(moments, Snapshot{Dir: filepath.Join(m.dir, v.ID), At: m.at})
	}
	return use(ctx, moments)
}

func (m *fakeVolumes) Capture(context.Context, []replication.Member, []replication.Destination) (*replication.Capture, time.Time, error) {
	return nil, time.Time{}, errors.ErrUnsupported
}

func (m *fakeVolumes) Replicas(context.Context, []replication.Member, func(context.Context, []Snapshot) error) error {
	return errors.ErrUnsupported
}

func (m *fakeVolumes) Quarantined(ctx context.Context, id, name string, use func(context.Context, Snapshot) error) error {
	return use(ctx, Snapshot{Dir: filepath.Join(m.dir, id+"."+name), At: m.at})
}

func (m *fakeVolumes) Fill(id string, fill func(string, int64) error) error {
	dir := filepath.Join(m.dir, id)
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	err := fill(dir, m.room)
	if err != nil {
		err = errors.Join(err, os.RemoveAll(dir))
	}
	return err
}

func (m *fakeVolumes) write(t *testing.T, name, text string) {
	t.Helper()
	path := filepath.Join(m.dir, name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
		t.Fatal(err)
	}
}

func (m *fakeVolumes) read(t *testing.T, name string) string {
	t.Helper()
	body, err := os.ReadFile(filepath.Join(m.dir, name))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		t.Fatal(err)
	}
	return string(body)
}

// fixture combines fake volumes with an S3 server on loopback. A test can override the server's
// responses.
type fixture struct {
	*fakeVolumes
	backups   *Backups
	target    *skeinv1.BackupTarget
	intercept atomic.Value // an interceptor
	writes    atomic.Int32 // commits
	mirrors   *fakeMirrors
	// storeResolution is that of the modification times of a real server.
	storeResolution time.Duration
}

// interceptor handles a request in place of the S3 server. It may be nil.
type interceptor func(w http.ResponseWriter, r *http.Request, store http.Handler)

func newFixture(t *testing.T) *fixture {
	t.Helper()
	w := &fixture{fakeVolumes: &fakeVolumes{dir: t.TempDir(), at: time.Now(), room: 1 << 30}}
	memory := s3mem.New(s3mem.WithTimeSource(w.fakeVolumes))
	if err := memory.CreateBucket("kept"); err != nil {
		t.Fatal(err)
	}
	store := gofakes3.New(memory, gofakes3.WithLogger(gofakes3.DiscardLog())).Server()
	server := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPut && (strings.HasSuffix(r.URL.Path, manifestFile) || strings.HasSuffix(r.URL.Path, sumSuffix)) {
			w.writes.Add(1)
		}
		if other, _ := w.intercept.Load().(interceptor); other != nil {
			other(rw, r, store)
			return
		}
		store.ServeHTTP(rw, r)
	}))
	t.Cleanup(server.Close)
	w.backups = New(Config{Volumes: w, Now: w.Now, Transport: http.DefaultTransport, RetryFor: -1, Dir: filepath.Join(t.TempDir(), "state"), Logger: slog.New(slog.DiscardHandler)})
	w.target = &skeinv1.BackupTarget{Bucket: "kept", Prefix: "p/default/data/", Endpoint: server.URL, Region: "us-east-1", AccessKey: "key", SecretKey: "secret"}
	w.useMirrors()
	w.write(t, "v1/f", "one")
	w.write(t, "v1/large", strings.Repeat("0123456789abcdef", 1<<12))
	return w
}

// beforeUpgradeIsFinal makes the cluster one that can return to release 0.7.0.
func (w *fixture) beforeUpgradeIsFinal() {
	w.backups.cfg.Format = func() uint32 { return backupsource.PacksFormat - 1 }
}

func (w *fixture) store(ctx context.Context, id string, full bool) (*skeinv1.StoreVolumeResponse, error) {
	w.at = timeOf(id)
	return w.backups.Store(ctx, &skeinv1.StoreVolumeRequest{
		Source: &skeinv1.BackupSource{Volume: "v1", Claim: "default/data", Size: "1Gi"}, Target: w.target, Id: id, Full: full,
	})
}

const (
	first  = "2026-12-22T030000Z" // a Tuesday, so that all three are in one week
	second = "2026-12-23T030000Z"
	third  = "2026-12-24T030000Z"
)

func TestStoreAndRestore(t *testing.T) {
	t.Parallel()
	key, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	for name, seal := range map[string]func(*skeinv1.BackupTarget){
		"unencrypted": func(*skeinv1.BackupTarget) {},
		"recipients":  func(b *skeinv1.BackupTarget) { b.Recipients = []string{key.Recipient().String()} },
		"passphrase":  func(b *skeinv1.BackupTarget) { b.Passphrase = "correct horse" },
	} {
		t.Run(name, func(t *testing.T) {
			w := newFixture(t)
			w.addBulk(t, "v1")
			seal(w.target)
			if _, err := w.store(t.Context(), first, false); err != nil {
				t.Fatal(err)
			}
			w.write(t, "v1/f", "two")
			out, err := w.store(t.Context(), second, false)
			if err != nil {
				t.Fatal(err)
			}
			if b := out.GetBackup(); b.GetBase() != first || b.GetSize() > bulkSize/2 {
				t.Errorf("second backup = %v, want an incremental one", b)
			}
			if _, err := w.store(t.Context(), second, false); err != nil || w.writes.Load() != 2 {
				t.Errorf("got %d commits after a repeated request, want 2: %v", w.writes.Load(), err)
			}
			if len(w.target.GetRecipients()) > 0 {
				_, err := w.backups.Fill(t.Context(), &skeinv1.FillVolumeStart{Volume: "v2", Target: w.target, From: second}, nil)
				if !errors.Is(err, ErrKey) {
					t.Errorf("Fill without the key = %v, want ErrKey", err)
				}
				w.target.Identity = key.String()
			}
			for id, want := range map[string]string{first: "one", second: "two"} {
				got, err := w.backups.Fill(t.Context(), &skeinv1.FillVolumeStart{Volume: "v" + id, Target: w.target, From: id}, nil)
				if err != nil || got.GetSize() != "1Gi" {
					t.Fatalf("Fill() = %v, %v; want a volume of size 1Gi", got, err)
				}
				if text := w.read(t, "v"+id+"/f"); text != want {
					t.Errorf("%s has %q, want %q", id, text, want)
				}
			}
			list, err := w.backups.List(t.Context(), w.target)
			if err != nil || len(list) != 2 || list[0].GetId() != second {
				t.Errorf("List = %v, %v, want both backups, newest first", list, err)
			}
		})
	}
}

func TestRestoreWithWrongKey(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.target.Passphrase = "correct horse"
	if _, err := w.store(t.Context(), first, false); err != nil {
		t.Fatal(err)
	}
	w.target.Passphrase = "another horse"
	if _, err := w.backups.Fill(t.Context(), &skeinv1.FillVolumeStart{Volume: "v2", Target: w.target, From: first}, nil); !errors.Is(err, ErrKey) {
		t.Errorf("Fill with the wrong passphrase = %v, want ErrKey", err)
	}
	if _, err := os.Stat(filepath.Join(w.dir, "v2")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a volume was created despite the error: %v", err)
	}
}

func refuse(code string, status int) func(http.ResponseWriter, *http.Request, http.Handler) {
	return func(w http.ResponseWriter, r *http.Request, store http.Handler) {
		if r.Method != http.MethodPut && r.Method != http.MethodPost {
			store.ServeHTTP(w, r)
			return
		}
		_, _ = io.Copy(io.Discard, r.Body)
		w.Header().Set("Content-Type", "application/xml")
		w.WriteHeader(status)
		_, _ = io.WriteString(w, "<Error><Code>"+code+"</Code><Message>"+code+"</Message></Error>")
	}
}

// isData reports whether a request is for an archive or a pack.
func isData(r *http.Request) bool {
	isPack := strings.Contains(r.URL.Path, "/packs/") && strings.HasSuffix(r.URL.Path, encryptedExt)
	return isPack || strings.HasSuffix(r.URL.Path, archiveExt)
}

// inBothFormats runs a test with backups in packs, and with the archives that precede a final upgrade.
func inBothFormats(t *testing.T, test func(t *testing.T, newFixture func(*testing.T) *fixture)) {
	t.Run("packs", func(t *testing.T) { test(t, newFixture) })
	t.Run("archives", func(t *testing.T) {
		test(t, func(t *testing.T) *fixture {
			w := newFixture(t)
			w.beforeUpgradeIsFinal()
			return w
		})
	})
}

func TestStoreBucketFailures(t *testing.T) {
	t.Parallel()
	inBothFormats(t, testStoreBucketFailures)
}

func testStoreBucketFailures(t *testing.T, newFixture func(*testing.T) *fixture) {
	for name, tt := range map[string]struct {
		handler func(http.ResponseWriter, *http.Request, http.Handler)
		hint    string
	}{
		"refuses":        {refuse("AccessDenied", http.StatusForbidden), "access key"},
		"quota exceeded": {refuse("QuotaExceeded", http.StatusForbidden), "free up space"},
		"aborted upload": {handler: func(w http.ResponseWriter, r *http.Request, store http.Handler) {
			if isData(r) && r.Method != http.MethodGet {
				panic(http.ErrAbortHandler)
			}
			store.ServeHTTP(w, r)
		}},
		"aborted download": {handler: func(w http.ResponseWriter, r *http.Request, store http.Handler) {
			if isData(r) && r.Method == http.MethodGet {
				w.Header().Set("Content-Length", "1000")
				_, _ = io.WriteString(w, "half")
				panic(http.ErrAbortHandler)
			}
			store.ServeHTTP(w, r)
		}},
		"corrupted object": {handler: func(w http.ResponseWriter, r *http.Request, store http.Handler) {
			if !isData(r) || r.Method != http.MethodGet {
				store.ServeHTTP(w, r)
				return
			}
			rec := httptest.NewRecorder()
			store.ServeHTTP(rec, r)
			body := bytes.Clone(rec.Body.Bytes())
			body[len(body)/2] ^= 1
			for k, v := range rec.Header() {
				w.Header()[k] = v
			}
			w.WriteHeader(rec.Code)
			_, _ = w.Write(body)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			w := newFixture(t)
			w.intercept.Store(interceptor(tt.handler))
			_, err := w.store(t.Context(), first, false)
			hint := ""
			if storeErr := (*s3bucket.Error)(nil); errors.As(err, &storeErr) {
				hint = storeErr.Remedy()
			}
			if err == nil || !strings.Contains(hint, tt.hint) || !strings.Contains(err.Error(), "s3://kept/p/default/data") || strings.Contains(err.Error(), "secret") {
				t.Errorf("got error %v, want one with a hint and the bucket, and without the secret", err)
			}
			w.intercept.Store(interceptor(nil))
			if list, err := w.backups.List(t.Context(), w.target); err != nil || len(list) > 0 {
				t.Errorf("List after a failed backup = %v, %v, want none", list, err)
			}
			if _, err := w.store(t.Context(), first, false); err != nil {
				t.Errorf("retry: %v", err)
			}
			if _, err := w.backups.Fill(t.Context(), &skeinv1.FillVolumeStart{Volume: "v2", Target: w.target, From: first}, nil); err != nil || w.read(t, "v2/f") != "one" {
				t.Errorf(`restored content after the retry = %q, %v; want "one"`, w.read(t, "v2/f"), err)
			}
		})
	}
}

func TestArchiveAndFill(t *testing.T) {
	w := newFixture(t)
	var body bytes.Buffer
	saved, err := w.backups.Archive(t.Context(), &skeinv1.BackupSource{Volume: "v1", Claim: "default/data", Manifest: []byte(`{"spec":{}}`)}, &body)
	if err != nil || saved.GetFiles() != 2 {
		t.Fatalf("Archive() = %v, %v; want 2 files", saved, err)
	}
	if _, err := w.backups.Fill(t.Context(), &skeinv1.FillVolumeStart{Volume: "v2"}, []io.Reader{bytes.NewReader(body.Bytes()[:body.Len()/2])}); !errors.Is(err, archive.ErrDamaged) {
		t.Errorf("Fill from a truncated archive = %v, want ErrDamaged", err)
	}
	filled, err := w.backups.Fill(t.Context(), &skeinv1.FillVolumeStart{Volume: "v2"}, []io.Reader{&body})
	if err != nil || w.read(t, "v2/f") != "one" {
		t.Errorf(`restored content = %q, %v; want "one"`, w.read(t, "v2/f"), err)
	}
	if got := strings.Join(strings.Fields(string(filled.GetManifest())), ""); got != `{"spec":{}}` {
		t.Errorf("restored manifest = %q, want the one that was archived", got)
	}
}

func TestRetention(t *testing.T) {
	day := func(n int) time.Time { return time.Unix(0, 0).AddDate(0, 0, n) }
	backup := func(volume string, at, base int, committed bool) *storedBackup {
		s := &storedBackup{id: formatID(day(at)), volume: volume, modified: day(at), files: map[string]time.Time{archiveSuffix: day(at)}}
		if committed {
			s.files[sumSuffix] = day(at)
		}
		if base >= 0 {
			s.base = formatID(day(base))
		}
		s.key = volume + "/" + fileName{id: s.id, base: s.base}.String()
		return s
	}
	list := []*storedBackup{
		backup("old", 1, -1, true), backup("old", 2, -1, true), // a former volume of the claim
		backup("v", 10, -1, true), backup("v", 11, 10, true),
		backup("v", 20, -1, true), backup("v", 21, 20, true), backup("v", 29, 20, true), // an expired full backup with a recent incremental one
		backup("v", 30, -1, false), backup("v", 31, -1, true), backup("v", 32, -1, false), // uncommitted: abandoned, or possibly in progress
	}
	var expiredIDs []string
	for _, s := range expiredInGroup([][]*storedBackup{list}, 7*24*time.Hour) {
		expiredIDs = append(expiredIDs, s.volume+s.id[5:10])
	}
	want := "old01-02 v01-11 v01-12 v01-31" // the backup of 01-22 is one of the newest three
	if got := strings.Join(expiredIDs, " "); got != want {
		t.Errorf("expired: %s\nwant:    %s", got, want)
	}
}

func TestRetentionAfterLongPause(t *testing.T) {
	var list []*storedBackup
	for _, day := range []int{1, 2, 3, 4, 400} {
		at := time.Unix(0, 0).AddDate(0, 0, day)
		list = append(list, &storedBackup{id: formatID(at), volume: "v", modified: at, files: map[string]time.Time{archiveSuffix: at, sumSuffix: at}})
	}
	got := expiredInGroup([][]*storedBackup{list}, 7*24*time.Hour)
	if len(got) != 2 || got[0] != list[0] || got[1] != list[1] {
		t.Errorf("expired: %v, want the two oldest backups", got)
	}
}

func FuzzParseName(f *testing.F) {
	f.Add(first + "-full.tar.zst")
	f.Add(second + "-changes-of-" + first + ".tar.zst.age")
	f.Fuzz(func(t *testing.T, text string) {
		if n, ok := parseName(text); ok && n.String() != text {
			t.Errorf("parseName(%q) = %+v, which does not round-trip", text, n)
		}
	})
}
