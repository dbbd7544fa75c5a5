package volumesource

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/skein-dev/skein/cli/internal/volumearchive"
	"github.com/skein-dev/skein/runtime/volume/archive"
)

func readBytes(t testing.TB, data []byte, opt Options) imported {
	t.Helper()
	opt.Stdin = bytes.NewReader(data)
	return read(t, "-", opt)
}

// listing describes the files below dir in the notation of makeTar.
func listing(t *testing.T, dir string) string {
	t.Helper()
	var out []string
	filepath.WalkDir(dir, func(file string, e fs.DirEntry, err error) error {
		if err != nil {
			t.Fatal(err)
		}
		name := strings.TrimPrefix(file, dir+"/")
		if to, err := os.Readlink(file); err == nil {
			out = append(out, name+"->"+to)
		} else if text, err := os.ReadFile(file); err == nil {
			out = append(out, name+"="+string(text))
		}
		return nil
	})
	return strings.Join(out, " ")
}

func TestArchiveLayouts(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		entries              string
		strip                *int
		want, fails, warning string
	}{
		"contents":             {entries: "./ ./a=1 ./d/ ./d/b=2 ./c=>./a", want: "a=1 c=1 d/b=2"},
		"only a subdirectory":  {entries: "./ ./d/ ./d/b=2", want: "d/b=2"},
		"appended":             {entries: "./ a=1 b=>a a=2 a=>a", want: "a=2 b=1"},
		"linked symbolic link": {entries: "./ a=1 s->a t=>s", want: "a=1 s->a t->a"},
		"docker cp":            {entries: "data/ data/a=1", fails: "--strip-components 1 "},
		"absolute directory":   {entries: "var/lib/db/ var/lib/db/a=1", fails: "--strip-components 3 "},
		"stripped":             {entries: "var/ var/db/ var/db/a=1 var/db/b=>var/db/a", strip: new(2), want: "a=1 b=1"},
		"leading slash":        {entries: "/ /a=1 //d/ /d/b=2 /c=>/a", want: "a=1 c=1 d/b=2"},
		"absolute names":       {entries: "/backup/db/ /backup/db/a=1", fails: "--strip-components 2 "},
		"kept":                 {entries: "./ data/ data/a=1", strip: new(0), want: "data/a=1"},
		"strip drops a file":   {entries: "a=1 d/b=2", strip: new(1), fails: "does not fit"},
		"strip merges":         {entries: "c/a=1 d/a=2", strip: new(1), fails: "does not fit"},
		"volume backup":        {entries: "volume.json=1 data/ data/a=1 SHA256SUMS=1", fails: "skein volume restore"},
		"backup of a group":    {entries: "group.json=1 db/a=1", fails: "skein volume restore"},
		"no files":             {entries: "./", fails: "has no files"},
		"outside link":         {entries: "./ wal->/mnt/wal up->../x in->wal", want: "in->wal up->../x wal->/mnt/wal", warning: `"wal" -> "/mnt/wal" and 1 more`},
		"PostgreSQL":           {entries: "./ 18/docker/postmaster.pid=7", fails: "PostgreSQL is running"},
		"MongoDB, running":     {entries: "./ mongod.lock=7", fails: "MongoDB is running"},
		"MongoDB, stopped":     {entries: "./ mongod.lock=", want: "mongod.lock="},
		"SQLite":               {entries: "./ app.db-shm=1", want: "app.db-shm=1", warning: "SQLite"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			got := readBytes(t, makeTar(t, strings.Fields(tt.entries)...), Options{Strip: tt.strip})
			if tt.fails != "" {
				got.wantError(t, tt.fails)
				return
			}
			if files := listing(t, got.unpack(t)); files != tt.want {
				t.Errorf("got %q, want %q", files, tt.want)
			}
			if !strings.Contains(got.warnings, tt.warning) || tt.warning == "" && got.warnings != "" {
				t.Errorf("got warnings %q, want %q", got.warnings, tt.warning)
			}
		})
	}
	if got := readBytes(t, makeTar(t, "postmaster.pid=7"), Options{IgnoreLocks: true}); got.err != nil {
		t.Errorf("with IgnoreLocks: %v", got.err)
	}
}

func TestArchiveCannotLeadOutside(t *testing.T) {
	t.Parallel()
	for entries, want := range map[string]string{
		"../a=1":              "leads outside",
		"d/../../a=1":         "leads outside",
		"/../a=1":             "leads outside",
		"a=>../b":             "leads outside",
		"a=>/etc/shadow":      "not an earlier file",
		"/s->/etc /s/a=1":     "behind the symbolic link",
		"s->/etc s/a=1":       "behind the symbolic link",
		"s->.. s/d/e/a=1":     "behind the symbolic link",
		"s->/etc a=>s/shadow": "not an earlier file",
		"s->/etc s/":          "both a file and a directory",
		"d/ d->/etc d/a=1":    "both a file and a directory",
		".->/etc":             "both a file and a directory",
		"f=1 f/a=1":           "both a file and a directory",
		"d/ a=>d":             "not an earlier file",
	} {
		t.Run(entries, func(t *testing.T) {
			t.Parallel()
			readBytes(t, makeTar(t, strings.Fields(entries)...), Options{}).wantError(t, want)
		})
	}
}

func encodings(t testing.TB, plain []byte) map[string][]byte {
	var gz bytes.Buffer
	w := gzip.NewWriter(&gz)
	w.Write(plain)
	w.Close()
	z, err := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1))
	if err != nil {
		t.Fatal(err)
	}
	return map[string][]byte{"plain": plain, "gzip": gz.Bytes(), "zstd": z.EncodeAll(plain, nil)}
}

func TestTruncatedArchiveIsRejected(t *testing.T) {
	t.Parallel()
	for name, data := range encodings(t, makeTar(t, "./", "a=1", "b="+strings.Repeat("x", 512), "c=")) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			readBytes(t, data, Options{}).unpack(t)
			step := 7
			if name == "plain" {
				step = 128 // includes each boundary between entries
			}
			for n := step; n < len(data); n += step {
				readBytes(t, data[:n], Options{}).wantError(t, "truncated")
			}
			readBytes(t, data[:len(data)-1], Options{}).wantError(t, "truncated")
		})
	}
}

func TestDamagedArchiveIsRejected(t *testing.T) {
	t.Parallel()
	plain := makeTar(t, "./", "a=1")
	readBytes(t, nil, Options{}).wantError(t, "is empty")
	readBytes(t, bytes.Repeat([]byte("select 1;\n"), 100), Options{}).wantError(t, "not a tar archive")
	readBytes(t, slices.Concat(plain, plain), Options{}).wantError(t, "more data follows")
	gz := encodings(t, plain)["gzip"]
	gz[len(gz)-5] ^= 1
	readBytes(t, gz, Options{}).wantError(t, "checksum")
}

func TestArchiveOfChangingFilesWarns(t *testing.T) {
	t.Parallel()
	r, w := io.Pipe()
	go func() {
		out := tar.NewWriter(w)
		out.WriteHeader(&tar.Header{Name: "./", Typeflag: tar.TypeDir})
		out.WriteHeader(&tar.Header{Name: "future", ModTime: time.Now().Add(time.Hour)})
		out.WriteHeader(&tar.Header{Name: "log", ModTime: time.Now(), Format: tar.FormatPAX})
		w.CloseWithError(out.Close())
	}()
	if got := read(t, "-", Options{Stdin: r}); got.err != nil || !strings.HasSuffix(got.warnings, "after the import started: \"log\"\n") {
		t.Errorf("got warnings %q, %v; want one about log", got.warnings, got.err)
	}
}

// An archive that the CLI accepts must be valid for a node, which applies its own rules to names.
func FuzzArchive(f *testing.F) {
	for _, entries := range []string{"./ a=1 d/ d/b=2 c=>a s->d t=>s", "x/ x/a\\\r=1", "s->/ s/a=1", "../a=1"} {
		for _, data := range encodings(f, makeTar(f, strings.Split(entries, " ")...)) {
			f.Add(data, uint8(0))
			f.Add(data, uint8(1))
		}
	}
	errLarge := errors.New("too large for the test")
	f.Fuzz(func(t *testing.T, data []byte, strip uint8) {
		var buf bytes.Buffer
		w, err := volumearchive.NewWriter(&buf, volumearchive.About{})
		if err != nil {
			t.Fatal(err)
		}
		opt := &Options{Strip: new(int(strip % 3)), Warn: func(string) {}, Progress: func(int64, int64) {}}
		err = readArchive(bytes.NewReader(data), opt, func(name string, h *tar.Header, content io.Reader) error {
			if h.Size > 1<<20 {
				return errLarge
			}
			return w.Add(name, h, content)
		})
		if err != nil {
			return
		}
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
		if _, err := archive.Check(t.Context(), &buf); err != nil {
			t.Errorf("a node rejects the archive: %v", err)
		}
	})
}
