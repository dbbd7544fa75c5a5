package clusterbackup

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"io"
	"iter"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"filippo.io/age"
	"github.com/klauspost/compress/zstd"

	"github.com/skein-dev/skein/internal/backup/blocks"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const testBlock = 4 << 10

// failer is the part of testing.T that rapid.T also has.
type failer interface {
	Helper()
	Context() context.Context
	Fatalf(format string, args ...any)
}

// A chain backs up one changing volume.
type chain struct {
	t        failer
	mem      *memStore
	store    Store // mem, unless the test uses a real store
	identity *age.X25519Identity
	inc      *Incremental
	opt      Options
	random   *rand.ChaCha8
	volume   []byte
	saved    map[string][]byte // the tar of each backup that was attempted, by ID
	sent     int               // bytes of blocks that the last backup received
	fresh    bool
}

func newChain(t failer, size int) *chain {
	c := &chain{t: t, mem: newMemStore(), random: rand.NewChaCha8([32]byte{}), volume: make([]byte, size), saved: map[string][]byte{}}
	c.store = c.mem
	c.opt = Options{Time: c.mem.now, Schedule: "hourly", packSize: frameData}
	c.random.Read(c.volume)
	c.setKey("the secret of cluster 1", "first passphrase")
	return c
}

func (c *chain) setKey(secret, fingerprint string) {
	identity, _ := age.GenerateX25519Identity()
	c.identity = identity
	c.inc = &Incremental{Secret: []byte(secret), Fingerprint: []byte(fingerprint), NewKey: func() (Key, error) {
		return NewKey(func(w io.Writer) (io.WriteCloser, error) { return age.Encrypt(w, identity.Recipient()) })
	}}
}

// fork returns a copy of the chain with a copy of its store.
func (c *chain) fork() *chain {
	out := *c
	out.mem = c.mem.clone()
	out.saved = maps.Clone(c.saved)
	out.volume = slices.Clone(c.volume)
	out.store = out.mem
	return &out
}

// scatter changes a byte in n random blocks.
func (c *chain) scatter(n int) {
	for range n {
		c.volume[c.random.Uint64()%uint64(len(c.volume))]++
	}
}

// blockMessages returns an export with a volume, which omits the data of known blocks.
func blockMessages(key *blocks.Key, known iter.Seq[blocks.ID], tar []byte) (messages []*message, sent int) {
	has := map[blocks.ID]bool{}
	for id := range known {
		has[id] = true
	}
	messages = slices.Concat(
		[]*message{{Message: &skeinv1.ExportClusterResponse_Start{Start: &skeinv1.ExportStart{ClusterId: "c1"}}}},
		partMessages(&skeinv1.ExportPart{Kind: skeinv1.ExportPartKind_EXPORT_PART_KIND_OBJECTS}, []byte(testObjects)),
		[]*message{{Message: &skeinv1.ExportClusterResponse_Part{Part: &skeinv1.ExportPart{Kind: skeinv1.ExportPartKind_EXPORT_PART_KIND_VOLUMES}}}},
	)
	sum := sha256.New()
	for data := range slices.Chunk(tar, testBlock) {
		ref := blocks.Ref{ID: key.Sum(data), Size: len(data)}
		m := &skeinv1.ExportBlocks{Append: ref.AppendTo(nil)}
		if !has[ref.ID] {
			has[ref.ID] = true
			m.Put = m.GetAppend()
			m.Data = data
			sent += len(data)
		}
		sum.Write(m.GetAppend())
		messages = append(messages, &message{Message: &skeinv1.ExportClusterResponse_Blocks{Blocks: m}})
	}
	return append(messages,
		&message{Message: &skeinv1.ExportClusterResponse_PartEnd{PartEnd: &skeinv1.ExportPartEnd{Sha256: sum.Sum(nil), Namespace: "shop", Claims: []string{"ledger"}}}},
		&message{Message: &skeinv1.ExportClusterResponse_Done{Done: true}},
	), sent
}

func (c *chain) begin(store Store) (*Writer, error) {
	c.opt.Time = c.opt.Time.Add(time.Hour)
	c.mem.now = c.mem.now.Add(time.Hour)
	w, err := Begin(c.t.Context(), store, c.inc, c.opt)
	if err == nil {
		c.saved[w.files.record.ID] = buildTar("data/table", string(c.volume))
		c.fresh = w.Fresh()
	}
	return w, err
}

// export finishes a backup. edit may change the messages.
func (c *chain) export(w *Writer, edit func([]*message) []*message) (*Record, error) {
	r, _, err := w.Export(func(_ context.Context, key *blocks.Key, known iter.Seq[blocks.ID], send func(*message) error) error {
		var messages []*message
		messages, c.sent = blockMessages(key, known, c.saved[w.files.record.ID])
		if edit != nil {
			messages = edit(messages)
		}
		for _, m := range messages {
			if err := send(m); err != nil {
				return err
			}
		}
		return nil
	})
	return r, err
}

func (c *chain) try(store Store) (*Record, error) {
	w, err := c.begin(store)
	if err != nil {
		return nil, err
	}
	return c.export(w, nil)
}

func (c *chain) backUp() *Record {
	c.t.Helper()
	r, err := c.try(c.store)
	if err != nil {
		c.t.Fatalf("back up: %v", err)
	}
	return r
}

func (c *chain) open(r *Record) (*Backup, Part, error) {
	b, err := Open(c.t.Context(), c.store, r, []age.Identity{c.identity})
	if err != nil {
		return nil, Part{}, err
	}
	b.window = 4 * frameData
	return b, b.Contents.Of(Volumes)[0], nil
}

// restore reads a backup's volume, and fails the test if it gets wrong data without an error.
func (c *chain) restore(r *Record) error {
	c.t.Helper()
	b, part, err := c.open(r)
	if err != nil {
		return err
	}
	tar, err := b.ReadTar(c.t.Context(), part)
	if err != nil {
		return err
	}
	defer tar.Close()
	got, err := io.ReadAll(tar)
	if err == nil && !bytes.Equal(got, c.saved[r.ID]) {
		c.t.Fatalf("backup %s restored wrong data", r.ID)
	}
	return err
}

func (c *chain) list() []*Listed {
	c.t.Helper()
	all, err := List(c.t.Context(), c.store)
	if err != nil {
		c.t.Fatalf("List: %v", err)
	}
	return all
}

// restoreAll checks that no backup is damaged, restores the complete ones and returns their IDs.
func (c *chain) restoreAll() (ids []string) {
	c.t.Helper()
	for _, b := range c.list() {
		if errors.Is(b.Err, ErrUnfinished) {
			continue
		}
		err := b.Err
		if err == nil {
			err = c.restore(b.Record)
		}
		if err != nil {
			c.t.Fatalf("restore: %v", err)
		}
		ids = append(ids, b.ID)
	}
	return ids
}

func (c *chain) remove(store Store, ids ...string) error {
	_, err := Remove(c.t.Context(), store, ids, c.mem.now, func(*Listed) {})
	return err
}

func (c *chain) packsOf(r *Record) (paths []string) {
	c.t.Helper()
	packs, err := readPackList(c.t.Context(), c.store, r)
	if err != nil {
		c.t.Fatalf("%v", err)
	}
	for _, p := range packs {
		paths = append(paths, packPath(r.Packs.Set, p.name+packSuffix))
	}
	return paths
}

func TestIncrementalBackupStoresOnlyChanges(t *testing.T) {
	t.Parallel()
	c := newChain(t, 4<<20)
	c.opt.packSize = 1 << 20
	r := c.backUp()
	for range 19 {
		c.scatter(20)
		before := c.mem.size("")
		r = c.backUp()
		if added := c.mem.size("") - before; c.sent > 20*testBlock || added > int64(c.sent)+16<<10 || added < r.Added() || added > r.Added()+2<<10 {
			t.Fatalf("after changes to 20 blocks, the backup received %d bytes, added %d and reports %d", c.sent, added, r.Added())
		}
	}
	if ids := c.restoreAll(); len(ids) != 20 {
		t.Errorf("%d backups are listed, want 20", len(ids))
	}
	c.mem.read = 0
	c.mem.requests = 0
	if err := c.restore(r); err != nil || c.mem.read > r.Packs.Size*3/2 || c.mem.requests > 6*r.Packs.Count {
		t.Errorf("restore() = %v after %d requests for %d bytes; the backup has %+v", err, c.mem.requests, c.mem.read, r.Packs)
	}

	b, part, _ := c.open(r)
	compressed, err := b.ReadAll(t.Context(), part)
	if err := errors.Join(err, b.Verify(t.Context(), part), Check(t.Context(), c.store, r)); err != nil {
		t.Fatal(err)
	}
	z, _ := zstd.NewReader(nil)
	defer z.Close()
	if got, err := z.DecodeAll(compressed, nil); err != nil || !bytes.Equal(got, c.saved[r.ID]) {
		t.Errorf("Read() does not return the volume compressed with zstd: %v", err)
	}
}

func TestIncrementalBackupRevealsNothing(t *testing.T) {
	t.Parallel()
	c := newChain(t, 64<<10)
	w, _ := c.begin(c.store)
	id := w.BlockKey().Sum(c.saved[w.files.record.ID][:testBlock])
	if _, err := c.export(w, nil); err != nil {
		t.Fatal(err)
	}
	// The recipient would let a writer of the store forge a backup.
	for _, secret := range []string{"hunter2", "ledger", "AGE-SECRET-KEY", w.files.key.Recipient, string(c.volume[:32]), string(id[:])} {
		for name, f := range c.mem.files {
			if bytes.Contains(f.data, []byte(secret)) {
				t.Errorf("%s reveals %q", name, secret)
			}
		}
	}
}

// Releases up to 0.3.0 refuse a record with a format above 1, and ignore directories that are not
// named like a backup.
func TestOlderBuildsRefuseIncrementalBackups(t *testing.T) {
	t.Parallel()
	c := newChain(t, testBlock)
	r := c.backUp()
	var record struct{ Format int }
	if err := json.Unmarshal(c.mem.files[r.ID+"/"+recordFile].data, &record); err != nil || record.Format < 2 || IsID(packsDir) {
		t.Errorf("the record has format %d (%v)", record.Format, err)
	}
	c.mem.edit(r.ID+"/"+recordFile, func(b []byte) []byte { return bytes.Replace(b, []byte(`"format": 2`), []byte(`"format": 99`), 1) })
	c.scatter(1)
	packs := c.mem.names(packsDir, "")
	pruned, err := Prune(t.Context(), c.store, c.backUp().ID, Retention{})
	if len(pruned.Removed) > 0 || !errors.Is(err, errNewerFormat) || !errors.Is(c.remove(c.store, r.ID), errNewerFormat) {
		t.Errorf("Prune() beside a backup of a newer format = %v, %v", pruned, err)
	}
	for _, name := range packs {
		if _, ok := c.mem.files[name]; !ok {
			t.Errorf("%s was deleted", name)
		}
	}
}

func TestChangedKeyStartsFreshSet(t *testing.T) {
	t.Parallel()
	for name, key := range map[string][2]string{
		"passphrase": {"the secret of cluster 1", "second passphrase"},
		"cluster":    {"the secret of cluster 2", "first passphrase"},
	} {
		c := newChain(t, 64<<10)
		first := c.backUp()
		old := c.fork()
		c.setKey(key[0], key[1])
		if fresh, err := StartsFreshSet(t.Context(), c.store, c.inc); !fresh || err != nil || old.fresh {
			t.Errorf("%s: StartsFreshSet() = %v, %v; the first backup reported %v", name, fresh, err, old.fresh)
		}
		second := c.backUp()
		if !c.fresh || second.Packs.Set == first.Packs.Set || c.sent < len(c.volume) {
			t.Errorf("%s: the backup shares packs, or does not report a fresh set", name)
		}

		c.backUp()
		if c.fresh || c.sent > 0 {
			t.Errorf("%s: the next backup does not continue the set", name)
		}
		old.store = c.store
		if err := errors.Join(old.restore(first), c.restore(second)); err != nil || !errors.Is(old.restore(second), ErrWrongKey) {
			t.Errorf("%s: each backup must open with its own key only: %v", name, err)
		}
		if _, err := Prune(t.Context(), c.store, second.ID, Retention{}); err != nil || c.mem.size(packPath(first.Packs.Set, "")) > 0 {
			t.Errorf("%s: the old set remains after its last backup: %v", name, err)
		}
	}
}

func TestWriterTrustsOnlySealedFiles(t *testing.T) {
	t.Parallel()
	base := newChain(t, 300<<10)
	first := base.backUp()

	c := base.fork()
	other := newChain(t, testBlock)
	other.setKey("the secret of an intruder", "first passphrase")
	c.mem.files[packPath(first.Packs.Set, setFile)] = other.mem.files[packPath(other.backUp().Packs.Set, setFile)]
	if r := c.backUp(); r.Packs.Set == first.Packs.Set || len(c.restoreAll()) != 2 {
		t.Error("the backup uses a set file that was replaced")
	}

	c = base.fork()
	indexes := c.mem.names(packsDir, indexSuffix)
	c.mem.files[indexes[0]], c.mem.files[indexes[1]] = c.mem.files[indexes[1]], c.mem.files[indexes[0]]
	c.backUp()
	if c.sent == 0 || len(c.restoreAll()) != 2 {
		t.Error("the backup uses indexes that were swapped")
	}
}

func TestDamagedExportIsRefused(t *testing.T) {
	t.Parallel()
	c := newChain(t, 4*testBlock)
	const first = 6 // the first message with blocks
	edits := []func([]*message) []*message{
		func(m []*message) []*message { m[first].GetBlocks().Data = make([]byte, testBlock); return m },
		func(m []*message) []*message { m[first].GetBlocks().Data = nil; return m },
		func(m []*message) []*message { m[first].GetBlocks().Put = nil; return m },
		func(m []*message) []*message { m[first], m[first+1] = m[first+1], m[first]; return m },
		func(m []*message) []*message { return slices.Delete(m, first-1, first) },
	}
	for n := range first + 7 {
		edits = append(edits, func(m []*message) []*message { return m[:n] })
	}
	for i, edit := range edits {
		w, _ := c.begin(c.store)
		if _, err := c.export(w, edit); err == nil || len(c.list()) > 0 {
			t.Errorf("edit %d: Export() = %v and left %d backups", i, err, len(c.list()))
		}
	}
}

func TestDamagedPackAffectsOnlyItsBackups(t *testing.T) {
	t.Parallel()
	base := newChain(t, 400<<10)
	before := base.backUp()
	base.scatter(10)
	middle := base.backUp()
	base.scatter(1)
	last := base.backUp()
	pack := slices.DeleteFunc(base.packsOf(middle), func(p string) bool { return slices.Contains(base.packsOf(before), p) })[0]
	flip := func(b []byte) []byte { b[len(b)/2] ^= 1; return b }
	for name, damage := range map[string]func(*chain){
		"missing":   func(c *chain) { delete(c.mem.files, pack) },
		"truncated": func(c *chain) { c.mem.edit(pack, func(b []byte) []byte { return b[:len(b)-1] }) },
		"flipped":   func(c *chain) { c.mem.edit(pack, flip) },
	} {
		c := base.fork()
		damage(c)
		errs := []error{c.restore(middle), c.restore(last), Check(t.Context(), c.store, middle)}
		all := c.list()
		for _, err := range append(errs, all[0].Err, all[1].Err) {
			if !isDamaged(err) || !strings.Contains(err.Error(), pack) {
				t.Errorf("%s: got %v, want a DamagedError that names %s", name, err, pack)
			}
		}
		if err := errors.Join(all[2].Err, c.restore(before)); err != nil || all[0].Marked != (name == "flipped") {
			t.Errorf("%s: the earlier backup: %v; Marked = %v", name, err, all[0].Marked)
		}
		if err := c.restore(c.backUp()); err != nil || c.sent > 10*testBlock {
			t.Errorf("%s: the next backup received %d bytes: %v", name, c.sent, err)
		}
		c.mem.files[pack] = base.mem.files[pack]
		if err := Check(t.Context(), c.store, middle); err != nil || len(c.restoreAll()) != 4 {
			t.Errorf("%s: after a repair: %v", name, err)
		}
	}

	c := base.fork()
	c.store.Put(t.Context(), pack, bytes.NewReader(flip(slices.Clone(c.mem.files[pack].data))), 0)
	if err := c.restore(c.backUp()); err != nil {
		t.Errorf("a backup depends on a pack that was overwritten: %v", err)
	}

	c = base.fork()
	full := slices.DeleteFunc(c.packsOf(before), func(p string) bool { return len(c.mem.files[p].data) < frameData })
	c.mem.files[full[0]], c.mem.files[full[1]] = c.mem.files[full[1]], c.mem.files[full[0]]
	if err := c.restore(before); !isDamaged(err) {
		t.Errorf("restore() with swapped packs = %v, want a DamagedError", err)
	}

	c = base.fork()
	delete(c.mem.files, middle.ID+"/volumes-1.list.zst.age")
	for _, name := range slices.Concat(c.mem.names(packsDir, indexSuffix), c.mem.names(packsDir, setFile)) {
		delete(c.mem.files, name)
	}
	if err := errors.Join(c.restore(before), c.restore(last)); err != nil || !isDamaged(c.list()[1].Err) {
		t.Errorf("without the indexes and a part of the middle backup: %v", err)
	}
}

func TestFailingStoreIsNotDamage(t *testing.T) {
	t.Parallel()
	c := newChain(t, 300<<10)
	r := c.backUp()
	for at := 0; ; at++ {
		var reached func() bool
		c.store, reached = faulty(c.mem, failOnce, at)
		err := errors.Join(c.restore(r), Check(t.Context(), c.store, r))
		if !reached() {
			break
		}
		if !errors.Is(err, errFault) || isDamaged(err) || len(c.mem.names(packsDir, damagedSuffix)) > 0 {
			t.Fatalf("operation %d fails: %v", at, err)
		}
	}
}

func TestPackIsReadBack(t *testing.T) {
	t.Parallel()
	c := newChain(t, testBlock)
	_, err := c.try(hookedStore{c.mem, func(op, name string, run func() error) error {
		err := run()
		if op == "put" && strings.HasPrefix(name, packsDir) && strings.HasSuffix(name, packSuffix) {
			c.mem.edit(name, func(b []byte) []byte { b[300]++; return b })
		}
		return err
	}})
	if !isDamaged(err) || c.restore(c.backUp()) != nil {
		t.Errorf("a store that corrupts a pack: %v, want a DamagedError and then a good backup", err)
	}
}

func TestBackupResumesAfterFullDestination(t *testing.T) {
	t.Parallel()
	c := newChain(t, 1<<20)
	old := c.backUp()
	c.random.Read(c.volume)
	c.backUp()
	c.random.Read(c.volume)
	c.mem.capacity = c.mem.size("") + 700<<10
	if _, err := c.try(c.store); !errors.Is(err, syscall.ENOSPC) || len(c.restoreAll()) != 2 {
		t.Fatalf("backup to a full store: %v", err)
	}
	readOnly := hookedStore{c.mem, func(op, _ string, run func() error) error {
		if op == "put" {
			return syscall.ENOSPC
		}
		return run()
	}}
	if err := c.remove(readOnly, old.ID); err != nil {
		t.Fatal(err)
	}

	c.backUp()
	if c.sent > len(c.volume)/2 || len(c.restoreAll()) != 2 {
		t.Errorf("the resumed backup received %d of %d bytes", c.sent, len(c.volume))
	}
}

func TestSpaceStaysBounded(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*chain){
		"scattered": func(c *chain) { c.scatter(20) },
		"appended": func(c *chain) {
			c.volume = append(c.volume, make([]byte, testBlock)...)
			c.random.Read(c.volume[len(c.volume)-testBlock:])
		},
	} {
		c := newChain(t, 512<<10)
		for i := range 60 {
			change(c)
			r := c.backUp()
			if _, err := Prune(t.Context(), c.store, r.ID, Retention{}); err != nil {
				t.Fatal(err)
			}
			if size := c.mem.size(""); size > 3*int64(len(c.volume)) || r.Packs.Count > maxSmallPacks+10 {
				t.Fatalf("%s: backup %d of %d bytes takes %d bytes in %d packs", name, i, len(c.volume), size, r.Packs.Count)
			}
		}
		c.restoreAll()
	}
}

func TestLongBackupKeepsItsPacks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newChain(t, testBlock)
		r := c.backUp()
		w, _ := c.begin(c.store)
		for range 20 {
			synctest.Wait()
			c.mem.mu.Lock()
			c.mem.now = c.mem.now.Add(leaseRenewal)
			c.mem.mu.Unlock()
			time.Sleep(leaseRenewal)
		}
		synctest.Wait()
		if err := c.remove(c.store, r.ID); !errors.Is(err, ErrRunning) {
			t.Errorf("Remove() during a backup = %v, want ErrRunning", err)
		}
		if _, err := c.export(w, nil); err != nil || c.sent > 0 || len(c.restoreAll()) != 1 {
			t.Errorf("the backup received %d bytes: %v", c.sent, err)
		}
	})
}

func TestBackupWithoutObjects(t *testing.T) {
	t.Parallel()
	c := newChain(t, testBlock)
	c.opt.Labels = map[string]string{"claim": "ledger"}
	w, _ := c.begin(c.store)
	part := w.NewPart()
	unused := []byte("replaced before the volume was frozen")
	data := bytes.Repeat([]byte("x"), blocks.MaxSize)
	id := w.BlockKey().Sum(data)
	err := errors.Join(part.Put(w.BlockKey().Sum(unused), unused), part.Put(id, data), part.Append(id, len(data)), part.Append(id, len(data)))
	if err != nil || !part.Has(id) || part.Append(id, 1) == nil {
		t.Fatalf("Put and Append: %v", err)
	}
	part.End(Part{Kind: Volumes})
	if _, _, err := w.Commit(); err != nil {
		t.Fatal(err)
	}
	r := c.list()[0].Record
	c.saved[r.ID] = slices.Repeat(data, 2)
	if err := c.restore(r); err != nil || !r.DataOnly || r.Labels["claim"] != "ledger" {
		t.Errorf("restore(%+v) = %v", r, err)
	}
}
