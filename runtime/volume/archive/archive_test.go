package archive

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

func do(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

const plenty = 1 << 40

func sumOf(b []byte) string { return fmt.Sprintf("%x", sum(hashOf(b))) }

func save(t *testing.T, dir, id string, base *Index) ([]byte, *Index, *Result) {
	t.Helper()
	var out bytes.Buffer
	res, index, err := Write(t.Context(), &out, dir, About{ID: id, Volume: "pvc-1", Claim: "default/data", Moment: time.Unix(1e9, 0).UTC()}, base)
	do(t, err)
	return out.Bytes(), index, res
}

func TestADamagedArchiveIsRefused(t *testing.T) {
	dir := t.TempDir()
	do(t, os.WriteFile(filepath.Join(dir, "f"), bytes.Repeat([]byte("skein"), 4000), 0o600))
	body, _, _ := save(t, dir, "one", nil)
	for name, bad := range map[string][]byte{
		"empty": nil, "no archive": []byte("PK\x03\x04 is a zip"), "half": body[:len(body)/2], "all but the end": body[:len(body)-1],
		"one byte": slices.Concat(body[:len(body)/2], []byte{body[len(body)/2] ^ 1}, body[len(body)/2+1:]),
	} {
		if _, err := Unpack(t.Context(), t.TempDir(), plenty, bytes.NewReader(bad)); !errors.Is(err, ErrDamaged) {
			t.Errorf("%s: %v, want that it is damaged", name, err)
		}
	}
	if _, err := Unpack(t.Context(), t.TempDir(), 100, bytes.NewReader(body)); !errors.Is(err, ErrNoRoom) || errors.Is(err, ErrDamaged) {
		t.Errorf("more data than there is room for: %v", err)
	}
}

// forge makes an archive of any entries.
func forge(t testing.TB, headers ...*tar.Header) []byte {
	t.Helper()
	var plain bytes.Buffer
	w := tar.NewWriter(&plain)
	add := func(h *tar.Header, body string) {
		h.Size = int64(len(body))
		if err := w.WriteHeader(h); err != nil {
			t.Fatal(err)
		}
		if _, err := io.WriteString(w, body); err != nil {
			t.Fatal(err)
		}
	}
	add(&tar.Header{Name: aboutFile}, `{"format":1,"id":"x"}`)
	for _, h := range headers {
		h.Uid, h.Gid = os.Getuid(), os.Getgid() // so that unpacking needs no privileges
		add(h, "")
	}
	add(&tar.Header{Name: sumsFile}, "")
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return compressed(t, plain.Bytes())
}

func TestNothingInAnArchiveLeadsOutOfItsFolder(t *testing.T) {
	outside := t.TempDir()
	for name, headers := range map[string][]*tar.Header{
		"a name":           {{Name: "data/../../x", Typeflag: tar.TypeReg}},
		"an absolute name": {{Name: "/x", Typeflag: tar.TypeReg}},
		"through a link":   {{Name: "data/l", Typeflag: tar.TypeSymlink, Linkname: outside}, {Name: "data/l/x", Typeflag: tar.TypeReg}},
		"a folder's mode":  {{Name: "data/l", Typeflag: tar.TypeSymlink, Linkname: outside}, {Name: "data/l/", Typeflag: tar.TypeDir, Mode: 0o777}},
		"a hard link":      {{Name: "data/l", Typeflag: tar.TypeSymlink, Linkname: "/etc"}, {Name: "data/x", Typeflag: tar.TypeLink, Linkname: "data/l/passwd"}},
	} {
		if _, err := Unpack(t.Context(), t.TempDir(), plenty, bytes.NewReader(forge(t, headers...))); !errors.Is(err, ErrDamaged) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if list, err := os.ReadDir(outside); err != nil || len(list) > 0 {
		t.Errorf("outside there is %v, %v", list, err)
	}
}

func FuzzUnpack(f *testing.F) {
	f.Add(forge(f, &tar.Header{Name: "data/", Typeflag: tar.TypeDir}, &tar.Header{Name: "data/f", Typeflag: tar.TypeReg}))
	f.Add(forge(f, &tar.Header{Name: "data/l", Typeflag: tar.TypeSymlink, Linkname: ".."}, &tar.Header{Name: "data/l/f", Typeflag: tar.TypeReg}))
	f.Fuzz(func(t *testing.T, plain []byte) {
		around := t.TempDir()
		in := filepath.Join(around, "in")
		do(t, os.Mkdir(in, 0o700))
		_, _ = Unpack(t.Context(), in, 1<<20, bytes.NewReader(compressed(t, plain)))
		if list, err := os.ReadDir(around); err != nil || len(list) != 1 {
			t.Errorf("beside the folder there is %v, %v", list, err)
		}
	})
}

func FuzzNames(f *testing.F) {
	f.Add("a\nb\\n\r", "data/x\n")
	f.Fuzz(func(t *testing.T, name, list string) {
		if below, err := inData(dataDir + "/" + name); err == nil && len(name) < 4096 {
			var got []string
			do(t, readDeleted(strings.NewReader(deletedLine(below)), func(n string) error { got = append(got, n); return nil }))
			do(t, readSums(strings.NewReader(nameLine(sumOf(nil)+"  ", dataDir+"/"+name)), func(n string, _ sum) error { got = append(got, n); return nil }))
			if len(got) != 2 || got[0] != below || got[1] != below {
				t.Errorf("%q was read as %q", name, got)
			}
		}
		local := func(n string) error {
			if !filepath.IsLocal(n) {
				t.Errorf("%q leads out", n)
			}
			return nil
		}
		_ = readDeleted(strings.NewReader(list), local)
		_ = readSums(strings.NewReader(list), func(n string, _ sum) error { return local(n) })
	})
}

func FuzzReadIndex(f *testing.F) {
	var good bytes.Buffer
	x := &Index{ID: "one", entries: map[string]entry{"f": {kind: tar.TypeReg, data: sum{1}}}}
	if err := x.Write(&good); err != nil {
		f.Fatal(err)
	}
	f.Add(good.Bytes())
	f.Fuzz(func(t *testing.T, body []byte) {
		if got, err := ReadIndex(bytes.NewReader(body)); err == nil && got.ID == "" {
			t.Error("an index without an ID")
		}
	})
}

func TestManyEmptyFilesTakeRoom(t *testing.T) {
	dir := t.TempDir()
	for i := range 100 {
		do(t, os.WriteFile(filepath.Join(dir, strconv.Itoa(i)), nil, 0o600))
	}
	var body bytes.Buffer
	_, _, err := Write(t.Context(), &body, dir, About{ID: "full"}, nil)
	do(t, err)
	if _, err := Unpack(t.Context(), t.TempDir(), 50*entrySize, bytes.NewReader(body.Bytes())); !errors.Is(err, ErrNoRoom) {
		t.Errorf("a hundred files where there is room for fifty: %v", err)
	}
}
