package consensus

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skein-dev/skein/consensus/state"
)

// salvageFixture is the disk of a single voter. Entry N of its log, from 3 on, creates the row "thing-N".
type salvageFixture struct {
	dir, copyPath string
}

const salvageEntries = 40

func thingAt(index uint64) string { return fmt.Sprint("thing-", index) }

// newSalvageFixture writes the log, a snapshot and a state copy. An index of 0 omits that file.
func newSalvageFixture(t *testing.T, snapshotAt, copyAt uint64) salvageFixture {
	t.Helper()
	root := t.TempDir()
	f := salvageFixture{dir: filepath.Join(root, "raft"), copyPath: filepath.Join(root, "state-copy")}
	stores := openAt(t, f.dir)
	defer stores.Close()

	config := raft.Configuration{Servers: []raft.Server{{ID: "n1", Address: "n1"}}}
	machine := &fsm{store: state.New(), codec: newCodec()}
	for index := uint64(1); index <= salvageEntries; index++ {
		entry := &raft.Log{Index: index, Term: 1, Type: raft.LogCommand, AppendedAt: time.Unix(int64(index), 0)}
		switch index {
		case 1:
			entry.Type = raft.LogConfiguration
			entry.Data = raft.EncodeConfiguration(config)
		case 2:
			entry.Data = machine.codec.encode(storeIDEntry("ID"))
		default:
			p, err := newProposal(putTxn(thingAt(index), "body"))
			if err != nil {
				t.Fatal(err)
			}
			entry.Data = machine.codec.encode(txnEntry([]*proposal{p}))
		}
		if err := stores.Log.StoreLog(entry); err != nil {
			t.Fatal(err)
		}
		machine.Apply(entry)

		if index == snapshotAt {
			writeTestSnapshot(t, stores, config, machine.store)
		}
		if index == copyAt {
			header := CopyHeader{StoreID: "ID", Index: index, Term: 1, Written: entry.AppendedAt, Members: membersOf(config)}
			if err := writeStateCopy(f.copyPath, header, machine.store.Snapshot()); err != nil {
				t.Fatal(err)
			}
		}
	}
	return f
}

func writeTestSnapshot(t *testing.T, stores *Stores, config raft.Configuration, store *state.Store) {
	t.Helper()
	_, transport := raft.NewInmemTransport("n1")
	sink, err := stores.Snapshots.Create(1, store.Index(), 1, config, 1, transport)
	if err != nil {
		t.Fatal(err)
	}
	if err := (&fsmSnapshot{rows: store.Snapshot()}).Persist(sink); err != nil {
		t.Fatal(err)
	}
	if err := sink.Close(); err != nil {
		t.Fatal(err)
	}
}

// rewrite changes the only file that matches a pattern.
func rewrite(t *testing.T, pattern string, change func([]byte) []byte) {
	t.Helper()
	paths, _ := filepath.Glob(pattern)
	if len(paths) != 1 {
		t.Fatalf("%s matches %v, want one file", pattern, paths)
	}
	data, err := os.ReadFile(paths[0])
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(paths[0], change(data), 0o600); err != nil {
		t.Fatal(err)
	}
}

func (f salvageFixture) damageEntry(t *testing.T, index uint64) {
	t.Helper()
	rewrite(t, filepath.Join(f.dir, "log", "*.wal"), func(data []byte) []byte {
		data[bytes.Index(data, []byte(thingAt(index)))] ^= 1
		return data
	})
}

func flipLastByte(data []byte) []byte {
	data[len(data)-1] ^= 1
	return data
}

func TestSalvageUsesNewestVerifiedState(t *testing.T) {
	for _, tt := range []struct {
		name               string
		snapshotAt, copyAt uint64
		damage             func(*testing.T, salvageFixture)
		wantIndex          uint64 // 0 if nothing is readable
		wantBase           string
		wantDamage         bool
	}{
		{name: "intact", damage: func(*testing.T, salvageFixture) {}, wantIndex: 40},
		{
			name: "metadata is gone", wantIndex: 40,
			damage: func(t *testing.T, f salvageFixture) {
				rewrite(t, filepath.Join(f.dir, "log", "wal-meta.db"), func([]byte) []byte { return nil })
			},
		},
		{
			name: "the log ends at the damage", snapshotAt: 10, copyAt: 15, wantIndex: 19, wantBase: "state-copy", wantDamage: true,
			damage: func(t *testing.T, f salvageFixture) { f.damageEntry(t, 20) },
		},
		{
			name: "the copy bridges the damage", snapshotAt: 10, copyAt: 30, wantIndex: 40, wantBase: "state-copy", wantDamage: true,
			damage: func(t *testing.T, f salvageFixture) { f.damageEntry(t, 20) },
		},
		{
			name: "the copy is damaged too", snapshotAt: 10, copyAt: 30, wantIndex: 19, wantBase: "state.bin", wantDamage: true,
			damage: func(t *testing.T, f salvageFixture) {
				f.damageEntry(t, 20)
				rewrite(t, f.copyPath, flipLastByte)
			},
		},
		{
			name: "the snapshot is damaged too", snapshotAt: 30, wantIndex: 19, wantDamage: true,
			damage: func(t *testing.T, f salvageFixture) {
				f.damageEntry(t, 20)
				rewrite(t, filepath.Join(f.dir, "snapshots", "*", "state.bin"), flipLastByte)
			},
		},
		{
			name: "the snapshot has lost its metadata", snapshotAt: 30, wantIndex: 40, wantBase: "state.bin", wantDamage: true,
			damage: func(t *testing.T, f salvageFixture) {
				f.damageEntry(t, 20)
				rewrite(t, filepath.Join(f.dir, "snapshots", "*", "meta.json"), func([]byte) []byte { return nil })
			},
		},
		{
			name: "the directory is gone", copyAt: 30, wantIndex: 30, wantBase: "state-copy", wantDamage: true,
			damage: func(_ *testing.T, f salvageFixture) { _ = os.RemoveAll(f.dir) },
		},
		{name: "everything is gone", damage: func(_ *testing.T, f salvageFixture) { _ = os.RemoveAll(f.dir) }},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			f := newSalvageFixture(t, tt.snapshotAt, tt.copyAt)
			tt.damage(t, f)

			s, err := ReadSalvage(f.dir, f.copyPath, 0)
			if err != nil {
				t.Fatal(err)
			}
			if got := len(s.Damage) > 0; got != tt.wantDamage {
				t.Errorf("Damage = %q, want any: %v", s.Damage, tt.wantDamage)
			}
			if s.Copy == nil {
				if tt.wantIndex != 0 {
					t.Errorf("no state is readable, want entry %d", tt.wantIndex)
				}
				return
			}

			rows := len(s.Copy.Store.List("Thing", "", ""))
			if s.Copy.LastIndex != tt.wantIndex || rows != int(tt.wantIndex)-2 || s.Copy.Written.Unix() != int64(tt.wantIndex) {
				t.Errorf("got entry %d from %v with %d rows, want all rows up to entry %d", s.Copy.LastIndex, s.Copy.Written, rows, tt.wantIndex)
			}
			if !strings.HasSuffix(s.Base, tt.wantBase) || (s.Base == "") != (tt.wantBase == "") {
				t.Errorf("Base = %q, want %q", s.Base, tt.wantBase)
			}
			if len(s.Copy.Members) != 1 {
				t.Errorf("Members = %v, want n1", s.Copy.Members)
			}
		})
	}
}

func TestSalvageIgnoresCopyOfOtherGeneration(t *testing.T) {
	f := newSalvageFixture(t, 0, 30)
	if err := os.RemoveAll(f.dir); err != nil {
		t.Fatal(err)
	}
	if s, err := ReadSalvage(f.dir, f.copyPath, 1); err != nil || s.Copy != nil || len(s.Damage) > 0 {
		t.Errorf("got %+v, %v, want neither a state nor damage", s, err)
	}
}

func testStateCopy(t testing.TB) []byte {
	t.Helper()
	store := state.New()
	if err := store.Apply(7, putTxn("a", "1")); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "state-copy")
	if err := writeStateCopy(path, CopyHeader{StoreID: "ID", Index: 7}, store.Snapshot()); err != nil {
		t.Fatal(err)
	}
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// checkStateCopy fails unless data is refused, or has the content of testStateCopy.
func checkStateCopy(t *testing.T, data []byte) {
	t.Helper()
	store := state.New()
	header, err := decodeStateCopy(bytes.NewReader(data), store)
	if err != nil {
		return
	}
	row, _ := store.Get(state.Key{Kind: "Thing", Name: "a"})
	if header.StoreID != "ID" || header.Index != 7 || row == nil || string(row.Body) != "1" {
		t.Errorf("%q was read as %+v with the row %v", data, header, row)
	}
}

func TestStateCopyDetectsEveryFlipAndTruncation(t *testing.T) {
	data := testStateCopy(t)
	for i := range data {
		if _, err := decodeStateCopy(bytes.NewReader(data[:i]), state.New()); err == nil {
			t.Errorf("the first %d of %d bytes were accepted", i, len(data))
		}

		flipped := bytes.Clone(data)
		flipped[i] ^= 1 << (i % 8)
		checkStateCopy(t, flipped)
	}
}

func FuzzStateCopy(f *testing.F) {
	f.Add(testStateCopy(f))
	f.Add([]byte("\n"))
	f.Fuzz(checkStateCopy)
}
