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

	"github.com/skein-dev/skein/internal/s3bucket"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume/archive"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// A machine has volumes in a folder.
type machine struct {
	dir     string
	at      time.Time
	room    int64 // for Fill
	freezes int
}

// Now and Since make the machine the clock of the store.
func (m *machine) Now() time.Time                  { return m.at }
func (m *machine) Since(t time.Time) time.Duration { return m.at.Sub(t) }

func (m *machine) Moment(ctx context.Context, volumes []replication.Member, use func(context.Context, []Moment) error) error {
	m.freezes++
	var moments []Moment
	for _, v := range volumes {
		moments = append(moments, Moment{Dir: filepath.Join(m.dir, v.ID), At: m.at})
	}
	return use(ctx, moments)
}

func (m *machine) Aside(ctx context.Context, id, name string, use func(context.Context, Moment) error) error {
	return use(ctx, Moment{Dir: filepath.Join(m.dir, id+"."+name), At: m.at})
}

func (m *machine) Fill(id string, fill func(string, int64) error) error {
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

func (m *machine) write(t *testing.T, name, text string) {
	t.Helper()
	path := filepath.Join(m.dir, name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
		t.Fatal(err)
	}
}

func (m *machine) read(t *testing.T, name string) string {
	t.Helper()
	body, err := os.ReadFile(filepath.Join(m.dir, name))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		t.Fatal(err)
	}
	return string(body)
}

// A world is a machine and a store of buckets on loopback, whose answers a test may change.
type world struct {
	*machine
	backups *Backups
	target  *skeinv1.BackupTarget
	answer  atomic.Value // an answer
	writes  atomic.Int32 // of archives
}

// An answer stands between a client and the store; nil: nothing does.
type answer func(w http.ResponseWriter, r *http.Request, store http.Handler)

func newWorld(t *testing.T) *world {
	t.Helper()
	w := &world{machine: &machine{dir: t.TempDir(), at: time.Now(), room: 1 << 30}}
	memory := s3mem.New(s3mem.WithTimeSource(w.machine))
	if err := memory.CreateBucket("kept"); err != nil {
		t.Fatal(err)
	}
	store := gofakes3.New(memory, gofakes3.WithLogger(gofakes3.DiscardLog())).Server()
	server := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPut && strings.HasSuffix(strings.TrimSuffix(r.URL.Path, encrypted), packed) {
			w.writes.Add(1)
		}
		if other, _ := w.answer.Load().(answer); other != nil {
			other(rw, r, store)
			return
		}
		store.ServeHTTP(rw, r)
	}))
	t.Cleanup(server.Close)
	w.backups = New(Config{Volumes: w, Now: w.Now, Transport: http.DefaultTransport, Dir: filepath.Join(t.TempDir(), "state"), Logger: slog.New(slog.DiscardHandler)})
	w.target = &skeinv1.BackupTarget{Bucket: "kept", Prefix: "p/default/data/", Endpoint: server.URL, Region: "us-east-1", AccessKey: "key", SecretKey: "secret"}
	w.write(t, "v1/f", "one")
	w.write(t, "v1/large", strings.Repeat("0123456789abcdef", 1<<12))
	return w
}

func (w *world) store(ctx context.Context, id string, full bool) (*skeinv1.StoreVolumeResponse, error) {
	w.at = timeOf(id)
	return w.backups.Store(ctx, &skeinv1.StoreVolumeRequest{
		Source: &skeinv1.BackupSource{Volume: "v1", Claim: "default/data", Size: "1Gi"}, Target: w.target, Id: id, Full: full,
	})
}

const (
	first  = "2026-12-20T030000Z"
	second = "2026-12-21T030000Z"
)

func TestABackupComesBackOutOfItsBucket(t *testing.T) {
	t.Parallel()
	key, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	for name, seal := range map[string]func(*skeinv1.BackupTarget){
		"in clear":       func(*skeinv1.BackupTarget) {},
		"for recipients": func(b *skeinv1.BackupTarget) { b.Recipients = []string{key.Recipient().String()} },
		"by passphrase":  func(b *skeinv1.BackupTarget) { b.Passphrase = "correct horse" },
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			seal(w.target)
			if _, err := w.store(t.Context(), first, false); err != nil {
				t.Fatal(err)
			}
			w.write(t, "v1/f", "two")
			out, err := w.store(t.Context(), second, false)
			if err != nil {
				t.Fatal(err)
			}
			if b := out.GetBackup(); b.GetBase() != first || b.GetSize() > 2000 {
				t.Errorf("the second backup is %v, want the changes alone", b)
			}
			if _, err := w.store(t.Context(), second, false); err != nil || w.writes.Load() != 2 {
				t.Errorf("%d archives were written when the last was asked for again: %v", w.writes.Load(), err)
			}
			if len(w.target.GetRecipients()) > 0 {
				_, err := w.backups.Fill(t.Context(), &skeinv1.FillVolumeStart{Volume: "v2", Target: w.target, From: second}, nil)
				if !errors.Is(err, ErrKey) {
					t.Errorf("without the key: %v", err)
				}
				w.target.Identity = key.String()
			}
			for id, want := range map[string]string{first: "one", second: "two"} {
				got, err := w.backups.Fill(t.Context(), &skeinv1.FillVolumeStart{Volume: "v" + id, Target: w.target, From: id}, nil)
				if err != nil || got.GetSize() != "1Gi" {
					t.Fatalf("%v, %v", got, err)
				}
				if text := w.read(t, "v"+id+"/f"); text != want {
					t.Errorf("%s has %q, want %q", id, text, want)
				}
			}
			list, err := w.backups.List(t.Context(), w.target)
			if err != nil || len(list) != 2 || list[0].GetId() != second {
				t.Errorf("the list is %v, %v", list, err)
			}
		})
	}
}

func TestAWrongKeyOpensNothing(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.target.Passphrase = "correct horse"
	if _, err := w.store(t.Context(), first, false); err != nil {
		t.Fatal(err)
	}
	w.target.Passphrase = "another horse"
	if _, err := w.backups.Fill(t.Context(), &skeinv1.FillVolumeStart{Volume: "v2", Target: w.target, From: first}, nil); !errors.Is(err, ErrKey) {
		t.Errorf("with another passphrase: %v", err)
	}
	if _, err := os.Stat(filepath.Join(w.dir, "v2")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a volume was made all the same: %v", err)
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

func TestABucketThatFailsIsToldAndTriedAgain(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		answer func(http.ResponseWriter, *http.Request, http.Handler)
		hint   string
	}{
		"refuses": {refuse("AccessDenied", http.StatusForbidden), "access key"},
		"is full": {refuse("QuotaExceeded", http.StatusForbidden), "make room"},
		"breaks off when it is written": {answer: func(w http.ResponseWriter, r *http.Request, store http.Handler) {
			if strings.HasSuffix(r.URL.Path, packed) && r.Method != http.MethodGet {
				panic(http.ErrAbortHandler)
			}
			store.ServeHTTP(w, r)
		}},
		"breaks off when it is read": {answer: func(w http.ResponseWriter, r *http.Request, store http.Handler) {
			if strings.HasSuffix(r.URL.Path, packed) && r.Method == http.MethodGet {
				w.Header().Set("Content-Length", "1000")
				_, _ = io.WriteString(w, "half")
				panic(http.ErrAbortHandler)
			}
			store.ServeHTTP(w, r)
		}},
		"damages what it keeps": {answer: func(w http.ResponseWriter, r *http.Request, store http.Handler) {
			if !strings.HasSuffix(r.URL.Path, packed) || r.Method != http.MethodGet {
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
			w := newWorld(t)
			w.answer.Store(answer(tt.answer))
			_, err := w.store(t.Context(), first, false)
			hint := ""
			if storeErr := (*s3bucket.Error)(nil); errors.As(err, &storeErr) {
				hint = storeErr.Remedy()
			}
			if err == nil || !strings.Contains(hint, tt.hint) || !strings.Contains(err.Error(), "s3://kept/p/default/data") || strings.Contains(err.Error(), "secret") {
				t.Errorf("told as %v", err)
			}
			w.answer.Store(answer(nil))
			if list, err := w.backups.List(t.Context(), w.target); err != nil || len(list) > 0 {
				t.Errorf("it counts as a backup: %v, %v", list, err)
			}
			if _, err := w.store(t.Context(), first, false); err != nil {
				t.Errorf("tried again: %v", err)
			}
			if _, err := w.backups.Fill(t.Context(), &skeinv1.FillVolumeStart{Volume: "v2", Target: w.target, From: first}, nil); err != nil || w.read(t, "v2/f") != "one" {
				t.Errorf("what was stored then comes back as %q, %v", w.read(t, "v2/f"), err)
			}
		})
	}
}

func TestAnArchiveForAPersonFillsAVolume(t *testing.T) {
	w := newWorld(t)
	var body bytes.Buffer
	saved, err := w.backups.Archive(t.Context(), &skeinv1.BackupSource{Volume: "v1", Claim: "default/data", Manifest: []byte(`{"spec":{}}`)}, &body)
	if err != nil || saved.GetFiles() != 3 {
		t.Fatalf("%v, %v", saved, err)
	}
	if _, err := w.backups.Fill(t.Context(), &skeinv1.FillVolumeStart{Volume: "v2"}, []io.Reader{bytes.NewReader(body.Bytes()[:body.Len()/2])}); !errors.Is(err, archive.ErrDamaged) {
		t.Errorf("half of it: %v", err)
	}
	filled, err := w.backups.Fill(t.Context(), &skeinv1.FillVolumeStart{Volume: "v2"}, []io.Reader{&body})
	if err != nil || w.read(t, "v2/f") != "one" {
		t.Errorf("the volume has %q, %v", w.read(t, "v2/f"), err)
	}
	if got := strings.Join(strings.Fields(string(filled.GetManifest())), ""); got != `{"spec":{}}` {
		t.Errorf("the claim comes back as %q", got)
	}
}

func TestRetentionKeepsWhatIsNeeded(t *testing.T) {
	day := func(n int) time.Time { return time.Unix(0, 0).AddDate(0, 0, n) }
	one := func(volume string, at, of int, checked bool) *stored {
		s := &stored{name: name{id: nameOf(day(at))}, volume: volume, at: day(at), files: map[string]time.Time{archiveSuffix: day(at)}}
		if checked {
			s.files[sumSuffix] = day(at)
		}
		if of >= 0 {
			s.base = nameOf(day(of))
		}
		s.key = volume + "/" + s.String()
		return s
	}
	list := []*stored{
		one("old", 1, -1, true), one("old", 2, -1, true), // of a volume that the claim has no longer
		one("v", 10, -1, true), one("v", 11, 10, true),
		one("v", 20, -1, true), one("v", 21, 20, true), one("v", 29, 20, true), // the full one is older than its changes
		one("v", 30, -1, false), one("v", 31, -1, true), one("v", 32, -1, false), // not read back: broken off, and perhaps being written
	}
	var gone []string
	for _, s := range expiredInGroup([][]*stored{list}, 7*24*time.Hour) {
		gone = append(gone, s.volume+s.id[5:10])
	}
	want := "old01-02 v01-11 v01-12 v01-22 v01-31"
	if got := strings.Join(gone, " "); got != want {
		t.Errorf("gone is %s\nwant    %s", got, want)
	}
}

func FuzzParseName(f *testing.F) {
	f.Add(first + "-full.tar.zst")
	f.Add(second + "-changes-of-" + first + ".tar.zst.age")
	f.Fuzz(func(t *testing.T, text string) {
		if n, ok := parseName(text); ok && n.String() != text {
			t.Errorf("%q is read as %+v", text, n)
		}
	})
}
