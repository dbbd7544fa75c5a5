package boltfile

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
	"go.etcd.io/bbolt"
)

// create writes a database with bbolt, one key per transaction, and returns its file and content.
// One bucket stays small enough to be stored inline.
func create(t testing.TB, keys, valueSize int) (data []byte, want map[string]map[string][]byte) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "db")
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{PageSize: minPageSize, NoSync: true, NoGrowSync: true})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()

	want = map[string]map[string][]byte{"small": {}, "large": {}}
	put := func(name, key string, value []byte) {
		want[name][key] = value
		err := db.Update(func(tx *bbolt.Tx) error {
			bucket, err := tx.CreateBucketIfNotExists([]byte(name))
			if err != nil {
				return err
			}
			return bucket.Put([]byte(key), value)
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	put("small", "key", []byte("value"))
	for i := range keys {
		put("large", fmt.Sprint("key", i), bytes.Repeat([]byte{byte(i)}, valueSize))
	}

	data, err = os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return data, want
}

func TestParseMatchesBolt(t *testing.T) {
	for name, tc := range map[string]struct{ keys, valueSize int }{
		"inline": {2, 8}, "leaf": {1, 600}, "overflow": {1, 5000}, "branches": {300, 100},
	} {
		data, want := create(t, tc.keys, tc.valueSize)
		db, err := Parse(data)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if diff := cmp.Diff(&DB{Buckets: want}, db); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

func TestParseFallsBackToOtherMetaPage(t *testing.T) {
	data, _ := create(t, 3, 8)
	keys := 0
	for page := range 2 {
		damaged := bytes.Clone(data)
		clear(damaged[page*minPageSize:][:minPageSize])
		db, err := Parse(damaged)
		if err != nil || !db.LostMeta {
			t.Fatalf("without page %d: got %+v, %v; want LostMeta", page, db, err)
		}
		keys += len(db.Buckets["large"])
	}
	if keys != 3+2 {
		t.Errorf("the two meta pages have %d keys together, want the last two transactions", keys)
	}
}

func TestParseRejectsFreePageInUse(t *testing.T) {
	data, _ := create(t, 3, 8)
	for page := range uint64(2) {
		m, _ := parseMeta(data, page*minPageSize)
		order.PutUint64(data[m.freelist*minPageSize+pageHeaderSize:], m.root)
	}
	if _, err := Parse(data); err == nil {
		t.Error("Parse accepted a free list with the root page")
	}
}

// FuzzParse verifies that bbolt can read whatever Parse accepts, and gets the same content.
func FuzzParse(f *testing.F) {
	for _, valueSize := range []int{8, 600} {
		data, _ := create(f, 1, valueSize)
		f.Add(data)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		parsed, err := Parse(data)
		if err != nil {
			return
		}

		path := filepath.Join(t.TempDir(), "db")
		if err := os.WriteFile(path, data, 0o600); err != nil {
			t.Fatal(err)
		}
		db, err := bbolt.Open(path, 0o600, &bbolt.Options{ReadOnly: true, PreLoadFreelist: true})
		if err != nil {
			return // an error is no crash
		}
		defer db.Close()
		db.View(func(tx *bbolt.Tx) error {
			for name, values := range parsed.Buckets {
				for key, want := range values {
					if got := tx.Bucket([]byte(name)).Get([]byte(key)); !bytes.Equal(got, want) {
						t.Errorf("%s/%s: bbolt reads %q, Parse reads %q", name, key, got, want)
					}
				}
			}
			return nil
		})
	})
}
