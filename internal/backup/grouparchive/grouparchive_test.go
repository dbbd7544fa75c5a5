package grouparchive

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/google/go-cmp/cmp"
	"github.com/klauspost/compress/zstd"
)

// testFile returns a file and the archives in it by claim name. The first claim is the main one.
func testFile(t testing.TB, dataSize int, claims ...string) ([]byte, map[string][]byte) {
	t.Helper()
	var members []Member
	for _, name := range claims {
		members = append(members, Member{Claim: "shop/" + name, Size: "1Gi"})
	}
	random := rand.NewChaCha8([32]byte{})
	archives := map[string][]byte{}
	var file bytes.Buffer
	err := Write(&file, Index{Main: members[0], Others: members[1:]}, func(m Member, w io.Writer) error {
		var archive bytes.Buffer
		about, _ := json.Marshal(m)
		data := make([]byte, dataSize)
		random.Read(data)
		err := writeFrame(&archive, func(t *tar.Writer) error {
			return errors.Join(writeEntry(t, volumeFile, about, m.Moment), writeEntry(t, "data/"+m.Name(), data, m.Moment), t.Close())
		})
		if err != nil {
			return err
		}
		archives[m.Name()] = archive.Bytes()
		_, err = io.CopyBuffer(w, struct{ io.Reader }{bytes.NewReader(archive.Bytes())}, make([]byte, 4096))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return file.Bytes(), archives
}

func readArchives(file io.Reader, names ...string) (map[string][]byte, error) {
	r, err := NewReader(file)
	if err != nil {
		return nil, err
	}
	out := map[string][]byte{}
	for _, name := range names {
		m, _ := r.Find(name)
		archive, err := r.Open(m)
		if err != nil {
			return nil, err
		}
		if out[name], err = io.ReadAll(archive); err != nil {
			return nil, err
		}
	}
	return out, nil
}

func TestRoundTrip(t *testing.T) {
	t.Parallel()
	file, want := testFile(t, partSize+1000, "data", "wal", "logs")
	for _, names := range [][]string{{"wal", "logs", "data"}, {"data"}, {"logs"}, {"wal", "data"}} {
		got, err := readArchives(bytes.NewReader(file), names...)
		if err != nil {
			t.Fatalf("read %v: %v", names, err)
		}
		for _, name := range names {
			if !bytes.Equal(got[name], want[name]) {
				t.Errorf("read %v: the archive of %s differs", names, name)
			}
		}
	}
	if _, err := readArchives(bytes.NewReader(file), "logs", "wal"); err == nil {
		t.Error("opening members out of order succeeded, want an error")
	}
}

func TestFileIsOneTarArchive(t *testing.T) {
	t.Parallel()
	file, archives := testFile(t, partSize+1000, "data", "wal")
	plain, _ := zstd.NewReader(bytes.NewReader(file))
	defer plain.Close()
	var names []string
	var wal bytes.Buffer
	for entries := tar.NewReader(plain); ; {
		h, err := entries.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}

		names = append(names, h.Name)
		if strings.HasPrefix(h.Name, "group/wal/") {
			io.Copy(&wal, entries)
		}
	}
	if diff := cmp.Diff([]string{"group.json", "group/wal/00000001", "group/wal/00000002", "volume.json", "data/data"}, names); diff != "" {
		t.Errorf("entries (-want +got):\n%s", diff)
	}
	if !bytes.Equal(wal.Bytes(), archives["wal"]) {
		t.Error("the joined parts differ from the archive")
	}
}

func TestOtherFilesPassThrough(t *testing.T) {
	t.Parallel()
	single, archives := testFile(t, 100, "data")
	if !bytes.Equal(single, archives["data"]) {
		t.Error("a single claim was wrapped")
	}
	for claim, file := range map[string][]byte{"shop/data": single, "": []byte("not an archive")} {
		r, err := NewReader(bytes.NewReader(file))
		if err != nil {
			t.Fatal(err)
		}
		archive, _ := r.Open(r.Main)
		if got, _ := io.ReadAll(archive); r.Main.Claim != claim || len(r.Others) > 0 || !bytes.Equal(got, file) {
			t.Errorf("claim %q: got index %+v and %d of %d bytes, want that claim alone and the whole file", claim, r.Index, len(got), len(file))
		}
	}
}

func TestReadErrors(t *testing.T) {
	t.Parallel()
	file, _ := testFile(t, 300<<10, "data", "wal")
	flipped := bytes.Clone(file)
	flipped[10000]++
	broken := errors.New("connection reset")
	for _, tt := range []struct {
		name, claim string
		file        io.Reader
		want        error
	}{
		{"truncated member", "wal", bytes.NewReader(file[:200<<10]), ErrDamaged},
		{"truncated skipped member", "data", bytes.NewReader(file[:200<<10]), ErrDamaged},
		{"changed byte", "wal", bytes.NewReader(flipped), ErrDamaged},
		{"failing source", "wal", io.MultiReader(bytes.NewReader(file[:200<<10]), iotest.ErrReader(broken)), broken},
	} {
		_, err := readArchives(tt.file, tt.claim)
		if !errors.Is(err, tt.want) || errors.Is(err, broken) && errors.Is(err, ErrDamaged) {
			t.Errorf("%s: got %v, want %v", tt.name, err, tt.want)
		}
	}
}

func TestInvalidIndex(t *testing.T) {
	t.Parallel()
	for _, body := range []string{
		`{"format":1,"main":{"claim":"a/data"},"others":[{"claim":"b/data"}]}`,
		`{"format":1,"main":{"claim":"a/data"},"others":[{"claim":"a/../wal"}]}`,
		`{"format":2,"main":{"claim":"a/data"}}`,
		`{"main":{"claim":"a/data"}}`,
	} {
		var file bytes.Buffer
		writeFrame(&file, func(t *tar.Writer) error { return writeEntry(t, indexFile, []byte(body), Member{}.Moment) })
		if _, err := NewReader(&file); err == nil {
			t.Errorf("NewReader accepted the index %s, want an error", body)
		}
	}
}

func FuzzReader(f *testing.F) {
	file, _ := testFile(f, 10, "data", "wal", "logs")
	f.Add(file)
	f.Add(file[:len(file)/2])
	f.Fuzz(func(t *testing.T, file []byte) {
		r, err := NewReader(bytes.NewReader(file))
		if err != nil {
			return
		}
		var main []byte
		for _, m := range r.Members() {
			archive, err := r.Open(m)
			if err != nil {
				return
			}
			if main, err = io.ReadAll(io.LimitReader(archive, int64(len(file))+1)); err != nil {
				return
			}
		}
		if !bytes.HasSuffix(file, main) {
			t.Error("the main archive is not the end of the file")
		}
	})
}
