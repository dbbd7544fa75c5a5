package clusterbackup

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
	"github.com/google/go-cmp/cmp"
	"github.com/klauspost/compress/zstd"

	"github.com/skein-dev/skein/internal/backup/blocks"
	"github.com/skein-dev/skein/internal/backup/clusterbackup/fulltest"
	"github.com/skein-dev/skein/internal/backup/s3bucket"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

type message = skeinv1.ExportClusterResponse

const testObjects = `{"items":[{"kind":"Secret","password":"hunter2"}]}`

func buildTar(name, content string) []byte {
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	w.WriteHeader(&tar.Header{Name: name, Size: int64(len(content))})
	io.WriteString(w, content)
	w.Close()
	return out.Bytes()
}

func partMessages(part *skeinv1.ExportPart, data []byte, claims ...string) []*message {
	sum := sha256.Sum256(data)
	return []*message{
		{Message: &skeinv1.ExportClusterResponse_Part{Part: part}},
		{Message: &skeinv1.ExportClusterResponse_Chunk{Chunk: data[:len(data)/2]}},
		{Message: &skeinv1.ExportClusterResponse_Chunk{Chunk: data[len(data)/2:]}},
		{Message: &skeinv1.ExportClusterResponse_PartEnd{PartEnd: &skeinv1.ExportPartEnd{Sha256: sum[:], Namespace: "shop", Claims: claims}}},
	}
}

// export returns the messages for a cluster with one group of volumes and an image with one blob.
func export(cluster, blob string) []*message {
	var volume bytes.Buffer
	z, _ := zstd.NewWriter(&volume, zstd.WithEncoderConcurrency(1), zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithWindowSize(1<<16))
	z.Write(buildTar("data/file", "rows"))
	z.Close()
	return slices.Concat(
		[]*message{{Message: &skeinv1.ExportClusterResponse_Start{Start: &skeinv1.ExportStart{ClusterId: cluster}}}},
		partMessages(&skeinv1.ExportPart{Kind: skeinv1.ExportPartKind_EXPORT_PART_KIND_OBJECTS}, []byte(testObjects)),
		partMessages(&skeinv1.ExportPart{Kind: skeinv1.ExportPartKind_EXPORT_PART_KIND_VOLUMES}, volume.Bytes(), "ledger", "wal"),
		partMessages(&skeinv1.ExportPart{Kind: skeinv1.ExportPartKind_EXPORT_PART_KIND_IMAGE, Image: "storefront:1"},
			buildTar(fmt.Sprintf("blobs/sha256/%x", sha256.Sum256([]byte("layer"))), blob)),
		[]*message{{Message: &skeinv1.ExportClusterResponse_Done{Done: true}}},
	)
}

// interruptedSource sends the first n messages of an export with a volume, and then returns end.
func interruptedSource(n int, end error) BlockSource {
	return func(_ context.Context, key *blocks.Key, known iter.Seq[blocks.ID], send func(*message) error) error {
		messages, _ := blockMessages(key, known, buildTar("data/file", "rows"))
		for _, m := range messages[:min(n, len(messages))] {
			if err := send(m); err != nil {
				return err
			}
		}
		return end
	}
}

type fixture struct {
	*testing.T
	dir      Dir
	identity *age.X25519Identity
	key      Key
	opt      Options
}

func newFixture(t *testing.T) *fixture {
	t.Parallel()
	f := &fixture{T: t, dir: Dir(t.TempDir())}
	f.identity, _ = age.GenerateX25519Identity()
	key, err := NewKey(func(w io.Writer) (io.WriteCloser, error) { return age.Encrypt(w, f.identity.Recipient()) })
	if err == nil {
		err = key.Validate()
	}
	if err != nil {
		t.Fatal(err)
	}
	f.key = key
	f.opt = Options{Time: time.Date(2026, 12, 20, 3, 0, 0, 0, time.UTC)}
	return f
}

// create writes a full backup.
func (f *fixture) create(messages []*message) *Record {
	f.Helper()
	id, err := fulltest.Backup{
		ID: newID(f.key, f.opt), Time: f.opt.Time, Namespace: f.opt.Namespace, Schedule: f.opt.Schedule,
		Recipient: f.key.Recipient, EncryptedKey: f.key.Encrypted, Export: messages,
	}.Write(f.Context(), f.dir)
	if err != nil {
		f.Fatal(err)
	}

	data, err := os.ReadFile(f.dir.path(id + "/" + recordFile))
	if err != nil {
		f.Fatal(err)
	}
	r, err := parseRecord(id, data)
	if err != nil {
		f.Fatal(err)
	}
	return r
}

// write writes a backup to a store.
func (f *fixture) write(store Store, source BlockSource) error {
	inc := &Incremental{Secret: []byte("the secret of cluster 1"), Fingerprint: []byte("passphrase"), NewKey: func() (Key, error) { return f.key, nil }}
	opt := f.opt
	opt.packSize = frameData
	w, err := Begin(f.Context(), store, inc, opt)
	if err == nil {
		_, _, err = w.Export(source)
	}
	return err
}

// good returns the IDs of the backups that are listed without an error.
func (f *fixture) good() (ids []string) {
	f.Helper()
	all, err := List(f.Context(), f.dir)
	if err != nil {
		f.Fatal(err)
	}
	for _, b := range all {
		if b.Err == nil {
			ids = append(ids, b.ID)
		}
	}
	return ids
}

func (f *fixture) verify(r *Record) error {
	b, err := Open(f.Context(), f.dir, r, []age.Identity{f.identity})
	if err != nil {
		return err
	}
	for _, p := range b.Contents.Parts {
		if err := b.Verify(f.Context(), p); err != nil {
			return err
		}
	}
	return nil
}

func isDamaged(err error) bool { return errors.As(err, new(*DamagedError)) }

func TestBackupIsEncryptedAndOpensWithAge(t *testing.T) {
	f := newFixture(t)
	r := f.create(export("c1", "layer"))
	if err := errors.Join(Check(t.Context(), f.dir, r), f.verify(r)); err != nil {
		t.Fatal(err)
	}
	entries, _ := f.dir.List(t.Context())
	for _, e := range entries {
		data, _ := os.ReadFile(f.dir.path(e.Name))
		for _, word := range []string{"hunter2", "ledger", "storefront", "AGE-SECRET-KEY"} {
			if bytes.Contains(data, []byte(word)) || strings.Contains(e.Name, word) {
				t.Errorf("%s reveals %q", e.Name, word)
			}
		}
	}
	decrypt := func(name string, keys ...age.Identity) io.Reader {
		data, _ := os.ReadFile(f.dir.path(r.ID + "/" + name))
		plain, err := age.Decrypt(bytes.NewReader(data), keys...)
		if err != nil {
			t.Fatal(err)
		}
		return plain
	}
	key, err := age.ParseIdentities(decrypt("key.txt.age", f.identity))
	if err != nil {
		t.Fatal(err)
	}
	if got, _ := io.ReadAll(decrypt("objects.json.age", key...)); string(got) != testObjects {
		t.Errorf("objects = %q, want %q", got, testObjects)
	}
	other, _ := age.GenerateX25519Identity()
	if _, err := Open(t.Context(), f.dir, r, []age.Identity{other}); !errors.Is(err, ErrWrongKey) {
		t.Errorf("Open with another key: %v, want ErrWrongKey", err)
	}
}

// noRemove leaves the files of a failed backup behind, as a crash does.
type noRemove struct{ Store }

func (noRemove) Remove(context.Context, string) error { return nil }

func TestInterruptedBackupIsNeverListed(t *testing.T) {
	f := newFixture(t)
	messages, _ := blockMessages(&blocks.Key{}, slices.Values([]blocks.ID(nil)), buildTar("data/file", "rows"))
	for n := range messages {
		for _, end := range []error{nil, io.EOF} {
			if err := f.write(noRemove{f.dir}, interruptedSource(n, end)); err == nil {
				t.Fatalf("the backup succeeded after %d messages and %v", n, end)
			}
		}
	}
	if ids := f.good(); len(ids) > 0 {
		t.Errorf("List() reports %v as complete, want none", ids)
	}
}

// corrupting changes the last byte of one file when it is stored.
type corrupting struct {
	Store
	file string
}

func (c corrupting) Put(ctx context.Context, name string, r io.Reader, size int64) error {
	data, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	if strings.HasSuffix(name, c.file) {
		data[len(data)-1]++
	}
	return c.Store.Put(ctx, name, bytes.NewReader(data), size)
}

func TestBackupIsReadBack(t *testing.T) {
	f := newFixture(t)
	for _, file := range []string{keyFile, "volumes-1.list.zst.age", contentsFile, recordFile} {
		if err := f.write(corrupting{f.dir, file}, interruptedSource(math.MaxInt, nil)); !isDamaged(err) {
			t.Errorf("store corrupts %s: %v, want a DamagedError", file, err)
		}
		if left, _ := filepath.Glob(f.dir.path("2026-*")); len(left) > 0 {
			t.Errorf("the failed backup left %v", left)
		}
	}
}

func TestDamageIsFound(t *testing.T) {
	f := newFixture(t)
	r := f.create(export("c1", "layer"))
	for _, file := range r.Files {
		path := f.dir.path(r.ID + "/" + file.Name)
		data, _ := os.ReadFile(path)
		for _, at := range []int{30, len(data) - 1} {
			flipped := slices.Clone(data)
			flipped[at] ^= 1
			os.WriteFile(path, flipped, 0o600)
			if err := Check(t.Context(), f.dir, r); !isDamaged(err) {
				t.Errorf("Check() with byte %d of %s flipped = %v, want a DamagedError", at, file.Name, err)
			}
			if err := f.verify(r); !isDamaged(err) {
				t.Errorf("Verify() with byte %d of %s flipped = %v, want a DamagedError", at, file.Name, err)
			}
		}
		os.WriteFile(path, data[:len(data)-1], 0o600)
		truncated := f.good()
		os.Remove(path)
		if missing := f.good(); len(truncated)+len(missing) > 0 {
			t.Errorf("listed as good with %s truncated (%v) or missing (%v)", file.Name, truncated, missing)
		}
		os.WriteFile(path, data, 0o600)
	}
	if err := f.verify(f.create(export("c1", "LAYER"))); !isDamaged(err) {
		t.Errorf("Verify() of a blob with the wrong digest = %v, want a DamagedError", err)
	}
}

// A part that was moved from one backup into another must be detected. The backups of a schedule
// share their key, and anyone who can write to the store can edit a record.
func TestPartOfAnotherBackupIsRefused(t *testing.T) {
	f := newFixture(t)
	first, second := f.create(export("c1", "layer")), f.create(export("c1", "other"))
	const name = "image-1.tar.age"
	if err := os.Rename(f.dir.path(first.ID+"/"+name), f.dir.path(second.ID+"/"+name)); err != nil {
		t.Fatal(err)
	}
	i := slices.IndexFunc(second.Files, func(f File) bool { return f.Name == name })
	second.Files[i] = first.Files[i]
	if err := f.verify(second); !isDamaged(err) {
		t.Errorf("Verify() = %v, want a DamagedError", err)
	}
}

func TestPrune(t *testing.T) {
	const day = 24 * time.Hour
	f := newFixture(t)
	now := f.opt.Time
	add := func(age time.Duration, cluster, schedule string, remove ...string) string {
		f.opt.Time = now.Add(-age)
		f.opt.Schedule = schedule
		id := f.create(export(cluster, "layer")).ID
		for _, name := range remove {
			os.Remove(f.dir.path(id + "/" + name))
		}
		files, _ := os.ReadDir(f.dir.path(id))
		for _, file := range files {
			os.Chtimes(f.dir.path(id+"/"+file.Name()), f.opt.Time, f.opt.Time)
		}
		return id
	}
	broken := add(-day, "c1", "nightly", "objects.json.age")
	latest := add(0, "c1", "nightly")
	add(day, "c1", "nightly", recordFile) // may still be running
	keep := []string{latest, add(29*day, "c1", "nightly"), add(40*day, "c1", ""), add(41*day, "c1", "weekly"), add(42*day, "c2", "nightly")}
	expired := []string{add(8*day, "c1", "nightly", recordFile), add(31*day, "c1", "nightly")}

	if pruned, err := Prune(t.Context(), f.dir, broken, Retention{Keep: time.Second}); !isDamaged(err) || pruned != nil {
		t.Fatalf("Prune() with a damaged latest backup = %v, %v, want nothing removed and a DamagedError", pruned, err)
	}
	pruned, err := Prune(t.Context(), f.dir, latest, Retention{Keep: 30 * day})
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([][]string{expired, keep}, [][]string{pruned.Removed, f.good()}); diff != "" {
		t.Errorf("removed and kept (-want +got):\n%s", diff)
	}
	if _, err := Prune(t.Context(), f.dir, latest, Retention{}); err != nil || !slices.Contains(f.good(), latest) {
		t.Errorf("Prune() with keep = 0 returned %v and left %v, want the latest backup to remain", err, f.good())
	}
}

func TestOpenBucket(t *testing.T) {
	t.Parallel()
	for location, want := range map[string]string{
		"s3://b": "s3://b", "s3://b/": "s3://b", "s3://b//x/y/": "s3://b/x/y",
		"s3://": "", "s3://host:9000/b": "", "s3://key:secret@b/x": "", "s3://b/x?y": "", "https://b/x": "",
	} {
		got := ""
		if b, err := OpenBucket(location, s3bucket.Config{Endpoint: "http://127.0.0.1:1"}); err == nil {
			got = b.String()
		}
		if got != want {
			t.Errorf("OpenBucket(%q) = %q, want %q", location, got, want)
		}
	}
}

func FuzzParseRecord(f *testing.F) {
	const id = "2026-12-20T030000Z-0a1b2c"
	sum := strings.Repeat("0", 64)
	for _, name := range []string{"objects.json.age", "../../etc/passwd"} {
		seed, _ := json.Marshal(Record{Format: 1, ID: id, Files: []File{{keyFile, 1, sum}, {contentsFile, 1, sum}, {name, 1, sum}}})
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		r, err := parseRecord(id, data)
		if err != nil {
			return
		}
		for _, file := range r.Files {
			if strings.ContainsAny(file.Name, `/\:`) || strings.HasPrefix(file.Name, ".") {
				t.Errorf("accepted the file name %q", file.Name)
			}
		}
	})
}
