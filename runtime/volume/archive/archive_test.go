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

func noError(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

const noLimit = 1 << 40

func hexSum(b []byte) string { return fmt.Sprintf("%x", sum(hashOf(b))) }

func save(t *testing.T, dir, id string) ([]byte, *Result) {
	t.Helper()
	var out bytes.Buffer
	res, err := Pack(t.Context(), &out, dir, About{ID: id, Volume: "pvc-1", Claim: "default/data", Moment: time.Unix(1e9, 0).UTC()})
	noError(t, err)
	return out.Bytes(), res
}

// storedChain returns a full archive with the ID "one" and its changes, in the format of release 0.7.0.
func storedChain(t *testing.T, name string) (full, changes []byte) {
	t.Helper()
	full, fullErr := os.ReadFile(filepath.Join("testdata/chains", name, "full.tar.zst"))
	changes, changesErr := os.ReadFile(filepath.Join("testdata/chains", name, "changes.tar.zst"))
	noError(t, fullErr, changesErr)
	return full, changes
}

func TestDamagedArchiveIsRejected(t *testing.T) {
	dir := t.TempDir()
	noError(t, os.WriteFile(filepath.Join(dir, "f"), bytes.Repeat([]byte("skein"), 4000), 0o600))
	body, _ := save(t, dir, "one")
	for name, bad := range map[string][]byte{
		"empty": nil, "not an archive": []byte("PK\x03\x04 is a zip"), "half": body[:len(body)/2], "last byte missing": body[:len(body)-1],
		"one bit flipped": slices.Concat(body[:len(body)/2], []byte{body[len(body)/2] ^ 1}, body[len(body)/2+1:]),
	} {
		if _, err := Unpack(t.Context(), t.TempDir(), noLimit, bytes.NewReader(bad)); !errors.Is(err, ErrDamaged) {
			t.Errorf("%s: got %v, want ErrDamaged", name, err)
		}
	}
	if _, err := Unpack(t.Context(), t.TempDir(), 100, bytes.NewReader(body)); !errors.Is(err, ErrNoRoom) || errors.Is(err, ErrDamaged) {
		t.Errorf("Unpack over the limit = %v, want ErrNoRoom", err)
	}
}

// forge builds an archive from arbitrary entries.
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
		// Unpacking then needs no privileges.
		h.Uid = os.Getuid()
		h.Gid = os.Getgid()
		add(h, "")
	}
	add(&tar.Header{Name: sumsFile}, "")
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return compressed(t, plain.Bytes())
}

func TestUnpackCannotEscapeDirectory(t *testing.T) {
	outside := t.TempDir()
	for name, headers := range map[string][]*tar.Header{
		"dot-dot in a name":                {{Name: "data/../../x", Typeflag: tar.TypeReg}},
		"absolute name":                    {{Name: "/x", Typeflag: tar.TypeReg}},
		"file through a symlink":           {{Name: "data/l", Typeflag: tar.TypeSymlink, Linkname: outside}, {Name: "data/l/x", Typeflag: tar.TypeReg}},
		"directory mode through a symlink": {{Name: "data/l", Typeflag: tar.TypeSymlink, Linkname: outside}, {Name: "data/l/", Typeflag: tar.TypeDir, Mode: 0o777}},
		"hard link through a symlink":      {{Name: "data/l", Typeflag: tar.TypeSymlink, Linkname: "/etc"}, {Name: "data/x", Typeflag: tar.TypeLink, Linkname: "data/l/passwd"}},
	} {
		if _, err := Unpack(t.Context(), t.TempDir(), noLimit, bytes.NewReader(forge(t, headers...))); !errors.Is(err, ErrDamaged) {
			t.Errorf("%s: Unpack = %v, want ErrDamaged", name, err)
		}
	}
	if list, err := os.ReadDir(outside); err != nil || len(list) > 0 {
		t.Errorf("files outside the directory: %v, %v", list, err)
	}
}

func FuzzUnpack(f *testing.F) {
	f.Add(forge(f, &tar.Header{Name: "data/", Typeflag: tar.TypeDir}, &tar.Header{Name: "data/f", Typeflag: tar.TypeReg}))
	f.Add(forge(f, &tar.Header{Name: "data/l", Typeflag: tar.TypeSymlink, Linkname: ".."}, &tar.Header{Name: "data/l/f", Typeflag: tar.TypeReg}))
	f.Fuzz(func(t *testing.T, plain []byte) {
		parent := t.TempDir()
		in := filepath.Join(parent, "in")
		noError(t, os.Mkdir(in, 0o700))
		_, _ = Unpack(t.Context(), in, 1<<20, bytes.NewReader(compressed(t, plain)))
		if list, err := os.ReadDir(parent); err != nil || len(list) != 1 {
			t.Errorf("entries next to the target directory: %v, %v", list, err)
		}
	})
}

func FuzzNames(f *testing.F) {
	f.Add("a\nb\\n\r", "data/x\n")
	f.Fuzz(func(t *testing.T, name, list string) {
		if rel, err := dataPath(dataDir + "/" + name); err == nil && len(name) < 4096 {
			var got []string
			noError(t, readDeleted(strings.NewReader(nameLine("", dataDir+"/"+rel)), func(n string) error { got = append(got, n); return nil }))
			noError(t, readSums(strings.NewReader(nameLine(hexSum(nil)+"  ", dataDir+"/"+name)), func(n string, _ sum) error { got = append(got, n); return nil }))
			if len(got) != 2 || got[0] != rel || got[1] != rel {
				t.Errorf("%q was read as %q", name, got)
			}
		}
		local := func(n string) error {
			if !filepath.IsLocal(n) {
				t.Errorf("%q escapes the directory", n)
			}
			return nil
		}
		_ = readDeleted(strings.NewReader(list), local)
		_ = readSums(strings.NewReader(list), func(n string, _ sum) error { return local(n) })
	})
}

func TestEmptyFilesCountTowardLimit(t *testing.T) {
	dir := t.TempDir()
	for i := range 100 {
		noError(t, os.WriteFile(filepath.Join(dir, strconv.Itoa(i)), nil, 0o600))
	}
	var body bytes.Buffer
	_, err := Pack(t.Context(), &body, dir, About{ID: "full"})
	noError(t, err)
	if _, err := Unpack(t.Context(), t.TempDir(), 50*entrySize, bytes.NewReader(body.Bytes())); !errors.Is(err, ErrNoRoom) {
		t.Errorf("100 files with room for 50: got %v, want ErrNoRoom", err)
	}
}
